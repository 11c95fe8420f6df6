package cryptfs

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"
)

// ErrKey means that the user's keys do not fit a directory.
var ErrKey = errors.New("wrong or missing encryption key")

const (
	keysMagic  = "leatkey1"
	keyBytes   = 32
	keyIDBytes = 8
	sealedAt   = len(keysMagic) + keyIDBytes
)

// Keys are the user's keys. The first seals the data keys, and all unseal them. nil means no encryption.
type Keys [][]byte

// NewKeys validates and copies keys. Its errors match ErrKey.
func NewKeys(keys [][]byte) (all Keys, err error) {
	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: the list of keys is empty", ErrKey)
	}
	for i, key := range keys {
		if len(key) != keyBytes {
			return nil, fmt.Errorf("%w: key %d has %d bytes instead of %d", ErrKey, i+1, len(key), keyBytes)
		}
		all = append(all, bytes.Clone(key))
	}
	return all, nil
}

// LoadKeys returns the keys of a leat.KeySource, or nil for a nil source. Its errors match ErrKey.
func LoadKeys(ctx context.Context, source func(context.Context) ([][]byte, error)) (Keys, error) {
	if source == nil {
		return nil, nil
	}
	given, err := source(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		err = errors.New(err.Error()) // a missing key file must not pass for a missing directory
	}
	if err != nil {
		return nil, fmt.Errorf("leat: %w: getting the keys: %w", ErrKey, err)
	}
	keys, err := NewKeys(given)
	if err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	return keys, nil
}

// sealed is the contents of a key file.
type sealed []byte

func seal(userKey, dataKeys []byte) sealed {
	head := append([]byte(keysMagic), keyID(userKey)...)
	return withCRC(sealer(userKey).Seal(slices.Clone(head), nil, dataKeys, head))
}

func withCRC(b []byte) sealed {
	return binary.BigEndian.AppendUint32(slices.Clip(b), crc32.ChecksumIEEE(b))
}

// isIntact must be true for the other methods.
func (s sealed) isIntact() bool {
	end := len(s) - crc32.Size
	return end >= sealedAt && binary.BigEndian.Uint32(s[end:]) == crc32.ChecksumIEEE(s[:end])
}

func (s sealed) keyID() []byte { return s[len(keysMagic):sealedAt] }

// unseal returns the data keys, concatenated.
func (s sealed) unseal(userKeys Keys) ([]byte, error) {
	if !bytes.HasPrefix(s, []byte(keysMagic)) {
		return nil, fmt.Errorf("%w: a newer version of leat has encrypted the directory", ErrKey)
	}
	var ids [][]byte
	for _, key := range userKeys {
		dataKeys, err := sealer(key).Open(nil, nil, s[sealedAt:len(s)-crc32.Size], s[:sealedAt])
		if err == nil {
			return dataKeys, nil
		}
		ids = append(ids, keyID(key))
	}
	if ids == nil {
		return nil, fmt.Errorf("%w: the directory is encrypted and needs the key with id %x, but no key is configured", ErrKey, s.keyID())
	}
	return nil, fmt.Errorf("%w: the directory needs the key with id %x, but the configured keys have the ids %x", ErrKey, s.keyID(), ids)
}

func keyID(userKey []byte) []byte { return derive(userKey, nil, "leat key id", keyIDBytes) }

// sealer chooses a random nonce for each Seal, and prepends it to the result.
func sealer(userKey []byte) cipher.AEAD {
	block := must(aes.NewCipher(derive(userKey, nil, "leat directory keys", keyBytes)))
	return must(cipher.NewGCMWithRandomNonce(block))
}

func derive(key, salt []byte, purpose string, n int) []byte {
	return must(hkdf.Key(sha256.New, key, salt, purpose, n))
}

func random(n int) []byte {
	b := make([]byte, n)
	rand.Read(b) // it never returns an error
	return b
}

// must is for calls that fail only for a wrong length, which NewKeys and the constants exclude.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
