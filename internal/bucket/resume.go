package bucket

import (
	"context"
	"errors"
	"io"
)

// ReadResuming is Bucket.Read, but continues a transfer that breaks after some bytes, with the attempts of Retry for each
// break. A link can break more often than it carries a large object.
func ReadResuming(ctx context.Context, b Bucket, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := b.Read(ctx, name, offset, length)
	if _, resumes := b.(*encrypted); err != nil || resumes {
		return body, err
	}
	return &resumingBody{ctx: ctx, bucket: b, name: name, offset: offset, left: length, body: body}, nil
}

type awaitKey struct{}

// AwaitOutages returns a context with which a transfer calls await once the attempts for a break have failed. If that returns
// true, the break gets as many again. A caller that began a new transfer would lose the start of an encrypted block.
func AwaitOutages(ctx context.Context, await func() bool) context.Context {
	return context.WithValue(ctx, awaitKey{}, await)
}

type resumingBody struct {
	ctx          context.Context
	bucket       Bucket
	name         string
	offset, left int64         // left may be ToEnd
	body         io.ReadCloser // nil after a break
	moved        bool
}

func (r *resumingBody) Read(p []byte) (n int, err error) {
	attempt := func() error {
		if n, err = r.read(p); n == 0 && r.isResumable(err) {
			return err
		}
		return nil
	}
	if attempt() != nil {
		failed := Retry(r.ctx, attempt)
		if await, ok := r.ctx.Value(awaitKey{}).(func() bool); ok && failed != nil && await() {
			failed = Retry(r.ctx, attempt)
		}
		if failed != nil {
			return 0, failed
		}
	}
	return n, err
}

func (r *resumingBody) read(p []byte) (n int, err error) {
	if r.body == nil {
		if r.left == 0 {
			return 0, io.EOF
		}
		body, err := r.bucket.Read(r.ctx, r.name, r.offset, r.left)
		if err != nil {
			return 0, err
		}
		r.body = body
	}
	n, err = r.body.Read(p)
	if r.offset, r.moved = r.offset+int64(n), r.moved || n > 0; r.left != ToEnd {
		r.left = max(r.left-int64(n), 0)
	}
	if r.isResumable(err) {
		_ = r.Close() // it has failed already
		if n > 0 {
			err = nil
		}
	}
	return n, err
}

func (r *resumingBody) isResumable(err error) bool {
	return r.moved && err != nil && err != io.EOF && r.ctx.Err() == nil && !errors.Is(err, ErrCorrupt) && !IsPermanent(err)
}

func (r *resumingBody) Close() error {
	body := r.body
	if r.body = nil; body == nil {
		return nil
	}
	return body.Close()
}
