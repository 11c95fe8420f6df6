package bucket

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// ParseKeys returns the keys of a key file, in order. Each line has one key of 32 bytes in hex or base64, and #
// starts a comment. A file without keys is an error. Errors never contain any of the text, and never advise another key,
// which could not open existing data.
func ParseKeys(text []byte) ([][]byte, error) {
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
			return nil, fmt.Errorf("line %d is not a key of %d bytes in hex or base64: it has %d characters, and a key has 64 hex digits or "+
				"about 44 characters of base64; correct the line, and put each key on a line of its own", i+1, keyBytes, utf8.RuneCountInString(line))
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, errors.New("the key file has no key: it must list the data's keys in hex or base64, one on each line")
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
