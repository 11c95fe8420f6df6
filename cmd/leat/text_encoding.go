package main

import (
	"bufio"
	"fmt"
	"io"

	"golang.org/x/text/encoding"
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
