package leattest

import (
	"context"
	"io"
	"iter"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

// Bucket is an in-memory [leat.Bucket] whose requests can be made to fail. It is safe for concurrent use, also in a
// testing/synctest bubble.
type Bucket struct{ b *faultbucket.Bucket }

var _ leat.Bucket = (*Bucket)(nil)

// BucketRequest is a call of a method of a [Bucket].
type BucketRequest struct {
	// Op is "create", "read", "list" or "delete".
	Op string
	// Name is the object's name, or the prefix of a listing.
	Name string
}

// ErrResponseLost is returned by the function of [Bucket.SetFault] to have a request take effect and fail nevertheless.
var ErrResponseLost = faultbucket.ErrResponseLost

// NewBucket returns an empty Bucket.
func NewBucket() *Bucket { return &Bucket{faultbucket.New()} }

// Client returns a Bucket with the same objects, but its own faults and count of requests, as for another machine.
func (b *Bucket) Client() *Bucket { return &Bucket{b.b.Client()} }

// SetFault has fault called before each request, which fails if fault returns an error. fault may block until ctx is
// done, to make the bucket slow. nil ends the faults.
func (b *Bucket) SetFault(fault func(ctx context.Context, r BucketRequest) error) {
	if fault == nil {
		b.b.SetFault(nil)
		return
	}
	b.b.SetFault(func(ctx context.Context, r faultbucket.Request) error { return fault(ctx, BucketRequest(r)) })
}

// Requests returns the number of requests so far, including those that failed.
func (b *Bucket) Requests() int64 { return b.b.Requests() }

// Size returns the number of objects whose names have a prefix, and their total size.
func (b *Bucket) Size(prefix string) (objects int, bytes int64) { return b.b.Size(prefix) }

// Create implements [leat.Bucket].
func (b *Bucket) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return b.b.Create(ctx, name, r, size)
}

// Read implements [leat.Bucket].
func (b *Bucket) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return b.b.Read(ctx, name, offset, length)
}

// List implements [leat.Bucket].
func (b *Bucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return b.b.List(ctx, prefix)
}

// Delete implements [leat.Bucket].
func (b *Bucket) Delete(ctx context.Context, name string) error { return b.b.Delete(ctx, name) }
