package bucket

import (
	"context"
	"errors"
	"io"
	"time"
)

// A transfer that has begun waits for an outage of up to awaitedMax, and checks for its end after each awaitPause.
const awaitedMax, awaitPause = 5 * time.Minute, 5 * time.Second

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

// AwaitOutages returns a context with which a download or a listing that has begun outlasts an outage: once the attempts for a
// break have failed, it waits until b responds for the object control, and then gets as many again. A caller that began a new
// download would lose the start of an encrypted block.
func AwaitOutages(ctx context.Context, b Bucket, control string) context.Context {
	return context.WithValue(ctx, awaitKey{}, func() bool {
		for began := time.Now(); !Responds(ctx, b, control); {
			if time.Since(began) >= awaitedMax {
				return false
			}
			select {
			case <-time.After(awaitPause):
			case <-ctx.Done():
				return false
			}
		}
		return true
	})
}

// retryBreak is Retry for the continuation of a transfer; see AwaitOutages.
func retryBreak(ctx context.Context, request func() error) error {
	err := Retry(ctx, request)
	if await, ok := ctx.Value(awaitKey{}).(func() bool); ok && err != nil && !IsPermanent(err) && await() {
		return Retry(ctx, request)
	}
	return err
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
		n, err = r.read(p)
		if n == 0 && r.isResumable(err) {
			return err
		}
		return nil
	}
	if attempt() != nil {
		if failed := retryBreak(r.ctx, attempt); failed != nil {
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
	r.offset, r.moved = r.offset+int64(n), r.moved || n > 0
	if r.left != ToEnd {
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
	r.body = nil
	if body == nil {
		return nil
	}
	return body.Close()
}
