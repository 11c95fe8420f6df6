// Package textfile reads the text files that people give to leat: config files, passwords, PEM
// files and key sets. Editors and shells on Windows save them with a byte-order mark or in UTF-16.
// Every read has a limit, because a mistyped name can lead to a huge or endless file.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ByteOrderMark is U+FEFF in UTF-8.
const ByteOrderMark = "\ufeff"

// Limits for Read.
const (
	// SecretBytesMax is for a password, a token, or the keys of a bucket.
	SecretBytesMax = 64 << 10
	// ConfigBytesMax is for a config file or a key set.
	ConfigBytesMax = 1 << 20
	// PEMBytesMax is for keys and certificates. A system's CA bundle has less than 1 MiB.
	PEMBytesMax = 4 << 20
)

// ErrTooLarge means that a file exceeds the limit of Read.
var ErrTooLarge = errors.New("file is too large")

// Read returns the text of a file, as Decode converts it. The file may be a pipe. Every error is an
// *fs.PathError, which matches ErrTooLarge if the file has more than bytesMax bytes.
func Read(name string, bytesMax int) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadFrom(f, name, bytesMax)
}

// ReadFrom is Read for an open file or a stream, which has the given name in errors. It returns the
// errors of r unchanged.
func ReadFrom(r io.Reader, name string, bytesMax int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, int64(bytesMax)+1))
	if err != nil {
		return nil, err
	}
	if len(text) > bytesMax {
		return nil, &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("%w: the limit is %s", ErrTooLarge, formatLimit(bytesMax))}
	}
	return Decode(text), nil
}

func formatLimit(bytes int) string {
	if bytes%(1<<20) == 0 {
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%d KiB", bytes>>10)
}

// Decode converts text that begins with a UTF-16 byte-order mark to UTF-8. It removes a mark from the
// start of every line, because concatenated files keep theirs. All other bytes are unchanged.
func Decode(text []byte) []byte {
	text, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), text) // replaces invalid UTF-16, and so never fails
	return bytes.ReplaceAll(text, []byte("\n"+ByteOrderMark), []byte("\n"))
}
