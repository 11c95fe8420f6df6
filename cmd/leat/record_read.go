package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/charset"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/base/textfile"
)

// recordReader reads delimited records. It is not safe for concurrent use.
type recordReader struct {
	scanner   *bufio.Scanner
	bytesMax  int
	json      bool
	lines     bool            // split at \n or \r\n
	text      *charset.Reader // the source of scanner; nil if the input is binary, in which byte-order marks are data
	separator []byte          // between key and value; nil if there is no key
	emptyNull bool            // an empty value is null
	unit      string          // "line" or "record", for messages
	partial   bool            // the last item has no delimiter
	read      int64           // items read so far
	warning   string          // warning about the first suspicious item

	shapes adminclient.Shapes // convert the keys and values
	// ahead has the items that were read but not returned: blank ones, and then the one that shows that they are not the last.
	ahead      [][]byte
	firstBlank int64 // position of the first blank item that became a record; 0 if none
}

// blankBytesMax bounds the blank items that a reader holds back. Those of a longer run are records.
const blankBytesMax = 64 << 10

// newRecordReader returns a reader that splits r at delimiter. An empty delimiter means \n or \r\n.
func newRecordReader(r io.Reader, delimiter string, bytesMax int) *recordReader {
	unit, lines := "record", delimiter == ""
	if lines || delimiter == "\n" {
		unit, delimiter = "line", "\n"
	}
	s := bufio.NewScanner(r)
	s.Buffer(nil, len(textfile.ByteOrderMark)+bytesMax+len("\r")+len(delimiter))
	end := func(piece []byte) []byte {
		if lines {
			return bytes.TrimSuffix(piece, []byte("\r"))
		}
		return piece
	}
	rr := &recordReader{scanner: s, bytesMax: bytesMax, unit: unit, lines: lines}
	s.Split(func(data []byte, atEOF bool) (advance int, token []byte, err error) {
		if i := bytes.Index(data, []byte(delimiter)); i >= 0 {
			return i + len(delimiter), end(data[:i]), nil
		}
		if atEOF && len(data) > 0 {
			rr.partial = true
			return len(data), end(data), nil
		}
		return 0, nil, nil
	})
	return rr
}

// position describes the nth item of the input, counted from 1.
func (r *recordReader) position(n int64) string { return fmt.Sprintf("%s %d of the input", r.unit, n) }

// next returns the next record and its input position, or io.EOF. The caller owns the record's
// bytes. The partition is -1 unless the input specifies one.
func (r *recordReader) next() (rec *kgo.Record, at int64, err error) {
	if len(r.ahead) == 0 {
		if err := r.readAhead(); err != nil {
			return nil, r.read, err
		}
	}
	piece := r.ahead[0]
	if len(r.ahead) == 1 {
		r.ahead = r.ahead[:0] // keeps the capacity
	} else {
		r.ahead = r.ahead[1:]
	}
	if len(piece) > r.bytesMax {
		return nil, r.read, r.tooLong()
	}
	r.read++
	rec, err = r.parse(piece)
	if err != nil {
		return nil, r.read, fmt.Errorf("%s %w", r.position(r.read), err)
	}
	if r.firstBlank == 0 && r.isBlank(piece) && !r.emptyNull {
		r.firstBlank = r.read
	}
	return rec, r.read, nil
}

// readAhead reads up to the next item that is not blank. It drops the blank items at the end of the input, and those that
// cannot be records.
func (r *recordReader) readAhead() error {
	for held := 0; r.scanner.Scan(); {
		piece := bytes.Clone(r.scanner.Bytes())
		if r.text != nil { // each of several concatenated files can begin with a mark
			piece = bytes.TrimLeft(piece, textfile.ByteOrderMark)
		}
		blank := r.isBlank(piece)
		if blank && (r.json || r.separator != nil) {
			r.read++
			continue
		}
		isTombstone := r.emptyNull && r.read == 0 && len(r.scanner.Bytes()) == 0 // as from "echo | leat produce --empty-is-null"
		r.ahead, held = append(r.ahead, piece), held+len(piece)+1
		if !blank || isTombstone || held > blankBytesMax {
			return nil
		}
	}
	r.read, r.ahead = r.read+int64(len(r.ahead)), nil
	switch err := r.scanner.Err(); {
	case err == nil:
		if r.warning == "" && r.firstBlank > 0 {
			r.warning = r.position(r.firstBlank) + " is blank, and was stored as a record"
		}
		return io.EOF
	case errors.Is(err, bufio.ErrTooLong):
		return r.tooLong()
	default:
		return fmt.Errorf("reading the input: %w", err)
	}
}

// isBlank reports whether an item is empty or, unless it is binary data, white space.
func (r *recordReader) isBlank(piece []byte) bool {
	return len(piece) == 0 || (r.text != nil || r.json) && len(bytes.TrimSpace(piece)) == 0
}

func (r *recordReader) tooLong() error {
	return cli.Hintf(fmt.Errorf("%s is longer than %d bytes", r.position(r.read+1), r.bytesMax),
		"raise --max-record-bytes, or set --delimiter")
}

func (r *recordReader) parse(piece []byte) (*kgo.Record, error) {
	if r.text != nil {
		if err := r.checkEncoding(piece); err != nil {
			return nil, err
		}
	}
	if r.json {
		return recordjson.ParseRow(piece, r.shapes.Key, r.shapes.Value)
	}
	if piece == nil {
		piece = []byte{}
	}
	rec := &kgo.Record{Partition: -1, Value: piece}
	if r.separator != nil {
		key, value, ok := bytes.Cut(piece, r.separator)
		if !ok {
			return nil, fmt.Errorf("has no key separator %q", r.separator)
		}
		rec.Key, rec.Value = key, value
		if r.shapes.Key.Restricts() {
			encoded, err := adminclient.ParseKey(r.shapes.Key, string(key))
			if err != nil {
				return nil, fmt.Errorf("has the key %q, which %w", key, err)
			}
			rec.Key = encoded
		}
	}
	if r.emptyNull && len(rec.Value) == 0 {
		rec.Value = nil
	}
	binary := r.text == nil
	if rec.Value != nil && !binary && r.shapes.Value.Converts() {
		encoded, err := r.shapes.Value.Key(string(rec.Value))
		if err != nil {
			return nil, fmt.Errorf("has the value %.100q, which %w", rec.Value, err)
		}
		rec.Value = encoded
	}
	return rec, nil
}

// checkEncoding returns an error if piece is clearly in the wrong encoding, and records a warning
// if it may be.
func (r *recordReader) checkEncoding(piece []byte) error {
	if bytes.IndexByte(piece, 0) >= 0 {
		r.warn("contains NUL bytes; if the input is UTF-16 without a byte-order mark, use --encoding utf-16le or utf-16be; " +
			"for binary data, use --encoding binary")
	}
	switch {
	case utf8.Valid(piece):
		if r.read == 1 && r.lines && bytes.IndexByte(piece, '\r') >= 0 {
			r.warn(`contains carriage returns; if they are line endings, use --delimiter '\r'`)
		}
	case r.text.Encoding() != charset.Auto:
		return cli.Hintf(fmt.Errorf("is not valid %s", r.text.Encoding()), "set --encoding to the input's encoding, or to binary to store the bytes unchanged")
	case r.json:
		return cli.Hintf(errors.New("is not UTF-8, which JSON requires"), "set --encoding, for example to latin1 or windows-1252")
	default:
		r.warn("is not UTF-8 and was stored unchanged; use --encoding latin1, windows-1252 or similar to convert it, or --encoding binary for binary data")
	}
	return nil
}

// warn records a warning about the last item, unless there is one already.
func (r *recordReader) warn(text string) {
	if r.warning == "" {
		r.warning = r.position(r.read) + " " + text
	}
}
