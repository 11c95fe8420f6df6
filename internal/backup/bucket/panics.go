package bucket

import (
	"context"
	"fmt"
	"io"
	"iter"
	"runtime/debug"
)

// recovering turns the panics of a program's Bucket into errors. Most requests run on the Log's goroutines, where the
// program could not recover them.
type recovering struct{ inner Bucket }

var _ Bucket = recovering{}

func (b recovering) String() string { return Location(b.inner) }

func (b recovering) Create(ctx context.Context, name string, r io.ReaderAt, size int64) (err error) {
	defer b.recoverTo(&err, "create", name)
	return b.inner.Create(ctx, name, r, size)
}

func (b recovering) Read(ctx context.Context, name string, offset, length int64) (_ io.ReadCloser, err error) {
	defer b.recoverTo(&err, "read", name)
	body, err := b.inner.Read(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	return recoveringBody{body, b, name}, nil
}

func (b recovering) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		listing := true // false in the caller's loop body, whose panics are its own, and after its end
		defer func() {
			if !listing {
				return
			}
			if v := recover(); v != nil {
				yield("", b.panicked("list", prefix, v))
			}
		}()
		for name, err := range b.inner.List(ctx, prefix) {
			listing = false
			listing = yield(name, err)
			if !listing {
				return
			}
		}
	}
}

func (b recovering) Delete(ctx context.Context, name string) (err error) {
	defer b.recoverTo(&err, "delete", name)
	return b.inner.Delete(ctx, name)
}

func (b recovering) recoverTo(err *error, op, name string) {
	if v := recover(); v != nil {
		*err = b.panicked(op, name, v)
	}
}

func (b recovering) panicked(op, name string, v any) error {
	return RequestError(b, op, name, fmt.Errorf("panic: %v\n%s", v, debug.Stack()))
}

type recoveringBody struct {
	body   io.ReadCloser
	bucket recovering
	name   string
}

func (r recoveringBody) Read(p []byte) (_ int, err error) {
	defer r.bucket.recoverTo(&err, "read", r.name)
	return r.body.Read(p)
}

func (r recoveringBody) Close() (err error) {
	defer r.bucket.recoverTo(&err, "read", r.name)
	return r.body.Close()
}
