package tlsfile

import (
	"bytes"
	"encoding/pem"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

const testPassword = "pässword"

func encryptedKeys(t testing.TB) (plain *pem.Block, encrypted []*pem.Block) {
	text, err := os.ReadFile("testdata/encrypted_keys.txt")
	require.NoError(t, err)
	plain, text = pem.Decode(text)
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		encrypted = append(encrypted, block)
	}
	require.Len(t, encrypted, 5)
	return plain, encrypted
}

func TestDecryptKeyOfOpenSSL(t *testing.T) {
	plain, encrypted := encryptedKeys(t)
	for i, block := range encrypted {
		text := pem.EncodeToMemory(block)
		got, err := decryptKey(text, testPassword)
		require.NoError(t, err, i)
		require.Equal(t, pem.EncodeToMemory(plain), got, i)
		_, err = decryptKey(text, "other")
		require.ErrorIs(t, err, errWrongPassword, i)
		_, err = decryptKey(text, "")
		require.ErrorContains(t, err, "no password is set", i)
	}
}

func FuzzDecryptPKCS8(f *testing.F) {
	_, encrypted := encryptedKeys(f)
	for _, block := range encrypted {
		f.Add(block.Bytes)
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		before := bytes.Clone(der)
		key, err := decryptPKCS8(der, testPassword)
		require.Equal(t, err == nil, len(key) > 0)
		require.Equal(t, before, der)
	})
}
