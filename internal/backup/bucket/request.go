package bucket

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
)

var errName = fmt.Errorf("%w: a name is a slash-separated relative path of letters, digits, '.', '_' and '-'", fs.ErrInvalid)

// CheckName returns an error that matches fs.ErrInvalid unless name can name an object.
func CheckName(name string) error {
	invalid := func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("._-/", r))
	}
	if name == "." || !fs.ValidPath(name) || strings.ContainsFunc(name, invalid) {
		return errName
	}
	return nil
}

// CheckCreate checks the arguments of Bucket.Create.
func CheckCreate(name string, size int64) error {
	if size < 0 {
		return fmt.Errorf("%w: size %d", fs.ErrInvalid, size)
	}
	return CheckName(name)
}

// CheckRead checks the arguments of Bucket.Read.
func CheckRead(name string, offset, length int64) error {
	if offset < 0 || length < ToEnd {
		return fmt.Errorf("%w: offset %d, length %d", fs.ErrInvalid, offset, length)
	}
	return CheckName(name)
}

// CheckPrefix checks the argument of Bucket.List.
func CheckPrefix(prefix string) error {
	if prefix == "" {
		return nil
	}
	name, ok := strings.CutSuffix(prefix, "/")
	if !ok {
		return fmt.Errorf("%w: a prefix is empty or ends in a slash", fs.ErrInvalid)
	}
	return CheckName(name)
}

// Clip returns how many bytes Bucket.Read returns for a range of an object of the given size.
func Clip(size, offset, length int64) int64 {
	rest := max(size-offset, 0)
	if length == ToEnd {
		return rest
	}
	return min(rest, length)
}

// Location returns the URL of a bucket, or its type if it has no String method.
func Location(b Bucket) string {
	if s, ok := b.(fmt.Stringer); ok {
		return s.String()
	}
	return fmt.Sprintf("%T", b)
}

// RequestError adds the operation, the object and the bucket to err. It returns nil and io.EOF unchanged.
func RequestError(b Bucket, op, name string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return fmt.Errorf("%s %q in %s: %w", op, name, Location(b), err)
}

// ReadSource fills p from the source of a Create. A source that ends early is an error other than io.EOF.
func ReadSource(r io.ReaderAt, p []byte, offset int64) error {
	n, err := r.ReadAt(p, offset)
	if n == len(p) {
		return nil
	}
	if err == nil || errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read the source at byte %d: %w", offset+int64(n), err)
}
