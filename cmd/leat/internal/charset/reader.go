package charset

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/leatlog/leat/internal/base/textfile"
)

// Values of --encoding in addition to the WHATWG encoding names, such as latin1.
const (
	Auto   = "auto"   // UTF-8, or as the byte-order mark indicates
	Binary = "binary" // raw bytes
)

// Reader reads text as UTF-8, without its byte-order mark. Bytes that are invalid in the text's encoding become
// invalid UTF-8, so that the caller can name their line.
type Reader struct {
	buffered *bufio.Reader
	// name is the encoding. A byte-order mark replaces it at the first read, except that the mark of UTF-8 leaves Auto.
	name    string
	decoded io.Reader // nil before the first read
}

// NewReader returns a reader for Auto or the name of an encoding.
func NewReader(r io.Reader, name string) (*Reader, error) {
	e, err := findEncoding(name)
	if err != nil && name != Auto {
		return nil, fmt.Errorf("%q must be %s, %s, or the name of an encoding, such as latin1, windows-1252, utf-16le or shift_jis", name, Auto, Binary)
	}
	if e == encoding.Replacement {
		return nil, fmt.Errorf("%q is not supported", name)
	}
	return &Reader{buffered: bufio.NewReaderSize(r, 64<<10), name: name}, nil
}

// findEncoding returns the encoding with a WHATWG name. That standard reads ASCII as windows-1252, which accepts every byte.
func findEncoding(name string) (encoding.Encoding, error) {
	switch strings.ToLower(strings.TrimSpace(name)) {
	case "ascii", "us-ascii", "ansi_x3.4-1968":
		return ianaindex.IANA.Encoding("us-ascii")
	}
	return htmlindex.Get(name)
}

// Encoding returns the name of the encoding in use, which a byte-order mark may have chosen at the first read.
func (t *Reader) Encoding() string { return t.name }

// Read implements io.Reader.
func (t *Reader) Read(b []byte) (int, error) {
	if t.decoded == nil {
		switch {
		case t.skip("\xff\xfe"):
			t.name = "utf-16le"
		case t.skip("\xfe\xff"):
			t.name = "utf-16be"
		case t.skip(textfile.ByteOrderMark) && t.name != Auto:
			t.name = "utf-8"
		}
		t.decoded = t.buffered
		if e, err := findEncoding(t.name); err == nil && e != unicode.UTF8 {
			t.decoded = transform.NewReader(t.buffered, newStrictDecoder(e))
		}
	}
	return t.decoded.Read(b)
}

// skip consumes a mark at the start of the input, and reports whether there was one. It compares byte by byte, so that
// it does not block for more input from a terminal.
func (t *Reader) skip(mark string) bool {
	for n := range len(mark) {
		start, err := t.buffered.Peek(n + 1)
		if err != nil || !strings.HasPrefix(mark, string(start)) { // the next Read returns any error again
			return false
		}
	}
	_, _ = t.buffered.Discard(len(mark)) // these bytes are buffered
	return true
}

const replacementCharacter = string(utf8.RuneError)

// strictDecoder writes invalid UTF-8 for invalid input. The decoders of x/text write U+FFFD, which valid input may contain too.
type strictDecoder struct {
	transform.Transformer
	genuine []byte // U+FFFD in the encoding, or nil if it has no such character
}

func newStrictDecoder(e encoding.Encoding) strictDecoder {
	genuine, _ := e.NewEncoder().Bytes([]byte(replacementCharacter)) // nil after an error
	return strictDecoder{e.NewDecoder(), genuine}
}

// Transform decodes into windows of the size of U+FFFD. Each U+FFFD then comes from a call of its own, which shows its source.
func (d strictDecoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	for window := len(replacementCharacter); nDst+window <= len(dst); {
		out := dst[nDst : nDst+window]
		written, read, err := d.Transformer.Transform(out, src[nSrc:], atEOF)
		nDst += written
		nSrc += read
		isGenuine := d.genuine != nil && bytes.HasSuffix(src[:nSrc], d.genuine)
		if string(out[:written]) == replacementCharacter && !isGenuine {
			out[0] = 0xc0 // which UTF-8 never uses
		}
		switch {
		case err != transform.ErrShortDst:
			return nDst, nSrc, err
		case written == 0: // the next character is longer
			window++
		default:
			window = len(replacementCharacter)
		}
	}
	return nDst, nSrc, transform.ErrShortDst
}
