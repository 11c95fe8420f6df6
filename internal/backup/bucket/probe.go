package bucket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
)

// Probe checks with one request of at most 74 bytes that an object, which has at least size bytes, can be read. It reads the
// last of those bytes, or authenticates the header of an encrypted object. size must be positive.
func Probe(ctx context.Context, b Bucket, name string, size int64) error {
	if _, ok := b.(*encrypted); ok { // any byte would cost a block
		_, err := Get(ctx, b, name, 0, 0, nil)
		return err
	}
	last, err := Get(ctx, b, name, size-1, 1, nil)
	if err == nil && len(last) == 0 {
		return fmt.Errorf("%w: it has fewer than %d bytes", ErrCorrupt, size)
	}
	return err
}

// Responds reports whether one request finds an object readable or missing.
func Responds(ctx context.Context, b Bucket, name string) bool {
	err := Probe(ctx, b, name, 1)
	return err == nil || errors.Is(err, fs.ErrNotExist)
}
