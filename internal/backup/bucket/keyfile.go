package bucket

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// ParseKeys returns the keys of a key file, in order. Each line has one key of 32 bytes in hex or base64, and #
// starts a comment. A file without keys is an error. Errors never contain any of the text.
func ParseKeys(text []byte) ([][]byte, error) {
	const remedy = "generate one with `openssl rand -hex 32`"
	if bytes.HasPrefix(text, []byte{0xff, 0xfe}) || bytes.HasPrefix(text, []byte{0xfe, 0xff}) {
		return nil, errors.New("the key file is in UTF-16: save it as UTF-8")
	}
	var keys [][]byte
	for i, line := range strings.Split(strings.TrimPrefix(string(text), "\ufeff"), "\n") {
		line, _, _ = strings.Cut(line, "#")
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		key := decodeKey(line)
		if key == nil {
			return nil, fmt.Errorf("line %d is not a key of %d bytes in hex or base64: %s", i+1, keyBytes, remedy)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("the key file has no key: " + remedy)
	}
	return keys, nil
}

func decodeKey(text string) []byte {
	for _, decode := range []func(string) ([]byte, error){
		hex.DecodeString,
		base64.StdEncoding.DecodeString, base64.RawStdEncoding.DecodeString,
		base64.URLEncoding.DecodeString, base64.RawURLEncoding.DecodeString,
	} {
		if key, err := decode(text); err == nil && len(key) == keyBytes {
			return key
		}
	}
	return nil
}
