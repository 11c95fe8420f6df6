package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Values of --encoding in addition to the WHATWG encoding names, such as latin1.
const (
	encodingAuto   = "auto"   // UTF-8, or as the byte-order mark indicates
	encodingBinary = "binary" // raw bytes
)

// decodeInput returns r as UTF-8, without a byte-order mark.
func decodeInput(r io.Reader, name string) (io.Reader, error) {
	switch name {
	case encodingBinary:
		return r, nil
	case encodingAuto:
		return &markedReader{buffered: bufio.NewReaderSize(r, 64<<10)}, nil
	}
	e, err := htmlindex.Get(name)
	if err != nil {
		return nil, fmt.Errorf("%q must be %s, %s, or the name of an encoding, such as latin1, windows-1252, utf-16le or shift_jis", name, encodingAuto, encodingBinary)
	}
	if e == encoding.Replacement {
		return nil, fmt.Errorf("%q is not supported", name)
	}
	return transform.NewReader(r, unicode.BOMOverride(e.NewDecoder())), nil
}

// markedReader reads text that may begin with a byte-order mark. It looks for a mark only if the
// first byte could start one, so that it does not block for more input from a terminal.
type markedReader struct {
	buffered *bufio.Reader
	decoded  io.Reader // nil before the first read
}

func (m *markedReader) Read(b []byte) (int, error) {
	if m.decoded == nil {
		m.decoded = m.buffered
		if first, _ := m.buffered.Peek(1); len(first) == 1 && first[0] >= 0xef { // the next Read returns any error again
			m.decoded = transform.NewReader(m.buffered, unicode.BOMOverride(transform.Nop))
		}
	}
	return m.decoded.Read(b)
}

// decodeText is decodeInput for a config file. Invalid UTF-8 is decoded as Latin-1 if latin1 is
// set; otherwise it is an error that begins with the line number.
func decodeText(text []byte, latin1 bool) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	if err != nil || utf8.Valid(text) {
		return text, err
	}
	if latin1 {
		return charmap.ISO8859_1.NewDecoder().Bytes(text)
	}
	line := 1
	for l := range bytes.Lines(text) {
		if !utf8.Valid(l) {
			break
		}
		line++
	}
	return nil, fmt.Errorf("%d: %w", line, errNotUTF8)
}

var errNotUTF8 = errors.New("is not UTF-8: save the file as UTF-8")
