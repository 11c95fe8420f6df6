// Package bucket defines the object storage that backups and tiered storage use, and implements it on a
// directory. It also has wrappers for timeouts and encryption.
package bucket

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
)

// Bucket has the methods of leat.Bucket, which documents them.
type Bucket interface {
	Create(ctx context.Context, name string, r io.ReaderAt, size int64) error
	Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	List(ctx context.Context, prefix string) iter.Seq2[string, error]
	Delete(ctx context.Context, name string) error
}

// ToEnd is the length that makes Bucket.Read return the rest of an object.
const ToEnd = -1

var (
	// ErrNoBucket means that the bucket itself does not exist. It never matches fs.ErrNotExist, which would
	// make the bucket look empty.
	ErrNoBucket = errors.New("bucket does not exist")
	// ErrMisconfigured means that the store rejects the bucket's address, such as its region. No outage causes that.
	ErrMisconfigured = errors.New("bucket is misconfigured")
	// ErrEndpoint means that something other than the store has responded: the endpoint is wrong, or a proxy stands in for it.
	ErrEndpoint = errors.New("check the endpoint")
	// ErrExpired means that the store has rejected credentials which the next request may have renewed.
	ErrExpired = errors.New("credentials expired")
	// ErrKey means that an object was encrypted with a key that is not configured, or is not encrypted although
	// a key is configured, or the reverse.
	ErrKey = errors.New("wrong encryption key")
	// ErrCorrupt means that an object fails its checksum or its authentication.
	ErrCorrupt = errors.New("object is corrupt")
)

// EncryptedMagic starts every encrypted object.
const EncryptedMagic = "leatencr"

// Put creates an object with the given contents.
func Put(ctx context.Context, b Bucket, name string, data []byte) error {
	return b.Create(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Get appends a range of an object to buf. It continues a broken transfer, like ReadResuming.
func Get(ctx context.Context, b Bucket, name string, offset, length int64, buf []byte) ([]byte, error) {
	r, err := ReadResuming(ctx, b, name, offset, length)
	if err != nil {
		return nil, err
	}
	out := bytes.NewBuffer(buf)
	_, err = out.ReadFrom(r)
	return out.Bytes(), errors.Join(err, r.Close())
}

// First returns the first name with a prefix, or "" if there is none.
func First(ctx context.Context, b Bucket, prefix string) (string, error) {
	for name, err := range b.List(LimitPages(ctx, FirstNames), prefix) {
		return name, err
	}
	return "", nil
}
