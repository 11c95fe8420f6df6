package tlsfile

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"hash"
	"unicode/utf16"
)

// iterationsMax bounds the work of deriving a key from a password.
const iterationsMax = 10_000_000

// Object identifiers of PKCS #5 (RFC 8018) and PKCS #12 (RFC 7292).
const (
	oidPBES2         = "1.2.840.113549.1.5.13"
	oidPBKDF2        = "1.2.840.113549.1.5.12"
	oidSHA1TripleDES = "1.2.840.113549.1.12.1.3"
)

var pbkdf2Hashes = map[string]func() hash.Hash{
	"":                    sha1.New, // the default
	"1.2.840.113549.2.7":  sha1.New,
	"1.2.840.113549.2.9":  sha256.New,
	"1.2.840.113549.2.10": sha512.New384,
	"1.2.840.113549.2.11": sha512.New,
}

// pbes2Ciphers are used in CBC mode.
var pbes2Ciphers = map[string]struct {
	keyBytes int
	new      func(key []byte) (cipher.Block, error)
}{
	"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher},
	"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher},
	"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
	"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher},
}

// derivation holds the parameters of PBKDF2. PKCS #12 uses only the first two.
type derivation struct {
	Salt       []byte
	Iterations int
	KeyBytes   int                      `asn1:"optional"`
	Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
}

var errWrongPassword = errors.New("wrong password for the encrypted private key")

// decryptKey decrypts the encrypted PKCS #8 key in PEM text. It returns text unchanged if there is
// no such key.
func decryptKey(text []byte, password string) ([]byte, error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "ENCRYPTED PRIVATE KEY" {
			continue
		}
		if password == "" {
			return nil, errors.New("the private key is encrypted, and no password is set")
		}
		der, err := decryptPKCS8(block.Bytes, password)
		return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
	}
	return text, nil
}

func decryptPKCS8(der []byte, password string) ([]byte, error) {
	var info struct {
		Scheme pkix.AlgorithmIdentifier
		Data   []byte
	}
	var block cipher.Block
	var iv []byte
	_, err := asn1.Unmarshal(der, &info)
	if err == nil {
		block, iv, err = schemeCipher(info.Scheme, password)
	}
	if err != nil {
		return nil, fmt.Errorf("encrypted private key: %w", err)
	}
	if size := block.BlockSize(); len(iv) != size || len(info.Data) == 0 || len(info.Data)%size != 0 {
		return nil, errors.New("encrypted private key: data or IV do not fit the cipher's block size")
	}
	plain := make([]byte, len(info.Data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, info.Data)
	plain = plain[:max(len(plain)-int(plain[len(plain)-1]), 0)] // strip the padding
	if _, err := x509.ParsePKCS8PrivateKey(plain); err != nil {
		return nil, errWrongPassword
	}
	return plain, nil
}

// schemeCipher returns the cipher and IV that an encryption scheme derives from a password.
func schemeCipher(scheme pkix.AlgorithmIdentifier, password string) (block cipher.Block, iv []byte, err error) {
	if scheme.Algorithm.String() == oidSHA1TripleDES {
		d, err := parseDerivation(scheme)
		if err != nil {
			return nil, nil, err
		}
		block, err = des.NewTripleDESCipher(d.pkcs12(password, 1, 24))
		return block, d.pkcs12(password, 2, des.BlockSize), err
	}
	if scheme.Algorithm.String() != oidPBES2 {
		return nil, nil, unsupported(scheme)
	}
	var pbes2 struct{ Derivation, Cipher pkix.AlgorithmIdentifier }
	if _, err := asn1.Unmarshal(scheme.Parameters.FullBytes, &pbes2); err != nil {
		return nil, nil, err
	}
	if pbes2.Derivation.Algorithm.String() != oidPBKDF2 {
		return nil, nil, unsupported(pbes2.Derivation)
	}
	d, err := parseDerivation(pbes2.Derivation)
	if err != nil {
		return nil, nil, err
	}
	h, c := pbkdf2Hashes[d.Hash.Algorithm.String()], pbes2Ciphers[pbes2.Cipher.Algorithm.String()]
	switch {
	case h == nil:
		return nil, nil, unsupported(d.Hash)
	case c.new == nil:
		return nil, nil, unsupported(pbes2.Cipher)
	}
	key, err := pbkdf2.Key(h, password, d.Salt, d.Iterations, c.keyBytes)
	if err != nil {
		return nil, nil, err
	}
	block, err = c.new(key)
	return block, pbes2.Cipher.Parameters.Bytes, err
}

func unsupported(a pkix.AlgorithmIdentifier) error {
	return fmt.Errorf("algorithm %s is not supported; convert the key with \"openssl pkcs8 -topk8 -v2 aes256\"", a.Algorithm)
}

func parseDerivation(a pkix.AlgorithmIdentifier) (d derivation, err error) {
	if _, err = asn1.Unmarshal(a.Parameters.FullBytes, &d); err == nil && (d.Iterations < 1 || d.Iterations > iterationsMax) {
		err = fmt.Errorf("%d iterations, must be 1 to %d", d.Iterations, iterationsMax)
	}
	return d, err
}

// pkcs12 derives size bytes for a purpose, 1 for a key and 2 for an IV (RFC 7292, appendix B.2).
func (d *derivation) pkcs12(password string, purpose byte, size int) (out []byte) {
	const v = sha1.BlockSize
	fill := func(b []byte) []byte { return bytes.Repeat(b, v)[:(len(b)+v-1)/v*v] } // to whole blocks
	var bmp []byte
	for _, unit := range utf16.Encode([]rune(password + "\x00")) {
		bmp = binary.BigEndian.AppendUint16(bmp, unit)
	}
	input := append(fill(d.Salt), fill(bmp)...)
	for len(out) < size {
		sum := sha1.Sum(append(fill([]byte{purpose}), input...))
		for range d.Iterations - 1 {
			sum = sha1.Sum(sum[:])
		}
		out = append(out, sum[:]...)
		for at := 0; at < len(input); at += v { // add the repeated sum, plus 1, to each block
			carry := 1
			for i := v - 1; i >= 0; i-- {
				carry += int(input[at+i]) + int(sum[i%len(sum)])
				input[at+i], carry = byte(carry), carry>>8
			}
		}
	}
	return out[:size]
}
