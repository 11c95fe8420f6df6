// Package textfile decodes the text files that people give to leat: config files, passwords, PEM
// files and key sets. Editors and shells on Windows save them with a byte-order mark or in UTF-16.
package textfile

import (
	"bytes"
	"encoding/binary"
	"os"
	"unicode/utf16"
	"unicode/utf8"
)

const byteOrderMark = "\ufeff"

// Read is os.ReadFile followed by Decode.
func Read(name string) ([]byte, error) {
	text, err := os.ReadFile(name)
	return Decode(text), err
}

// Decode converts text that begins with a UTF-16 byte-order mark to UTF-8. It removes a mark from the
// start of every line, because concatenated files keep theirs. All other bytes are unchanged.
func Decode(text []byte) []byte {
	switch {
	case bytes.HasPrefix(text, []byte{0xff, 0xfe}):
		text = fromUTF16(text, binary.LittleEndian)
	case bytes.HasPrefix(text, []byte{0xfe, 0xff}):
		text = fromUTF16(text, binary.BigEndian)
	}
	out := make([]byte, 0, len(text))
	for line := range bytes.Lines(text) {
		out = append(out, bytes.TrimLeft(line, byteOrderMark)...)
	}
	return out
}

func fromUTF16(text []byte, order binary.ByteOrder) []byte {
	units := make([]uint16, 0, len(text)/2+1)
	for ; len(text) >= 2; text = text[2:] {
		units = append(units, order.Uint16(text))
	}
	if len(text) > 0 {
		units = append(units, utf8.RuneError)
	}
	return []byte(string(utf16.Decode(units)))
}
