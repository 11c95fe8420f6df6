// Package faultbucket is an in-memory bucket whose requests can fail, stall or lose their response.
package faultbucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// The operations of a Request.
const (
	Create = "create"
	Read   = "read"
	List   = "list"
	Delete = "delete"
)

// Request is a call of a Bucket's method. For List, Name is the prefix.
type Request struct{ Op, Name string }

// Fault decides the outcome of a request. It may block, but must return once ctx is done.
type Fault func(ctx context.Context, r Request) error

// ErrResponseLost is returned by a Fault to have a request take effect and fail nevertheless.
var ErrResponseLost = errors.New("the bucket's response was lost")

// Bucket is one client's connection to a set of objects. It is safe for concurrent use.
type Bucket struct {
	*objects
	fault    atomic.Pointer[Fault]
	requests atomic.Int64
}

var _ bucket.Bucket = (*Bucket)(nil)

type objects struct {
	mu     sync.Mutex
	byName map[string]object
}

type object struct {
	data    []byte // immutable
	created time.Time
}

// New returns an empty Bucket without faults.
func New() *Bucket { return &Bucket{objects: &objects{byName: make(map[string]object)}} }

// Client returns another connection to the same objects, with its own faults and count of requests.
func (b *Bucket) Client() *Bucket { return &Bucket{objects: b.objects} }

// SetFault makes f precede each request. If f returns an error, the request fails with it. nil ends the faults.
func (b *Bucket) SetFault(f Fault) { b.fault.Store(&f) }

// Requests returns the number of requests so far, including those that failed.
func (b *Bucket) Requests() int64 { return b.requests.Load() }

// Size returns the number of objects whose names have a prefix, and their total size.
func (b *Bucket) Size(prefix string) (objects int, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for name, o := range b.byName {
		if strings.HasPrefix(name, prefix) {
			objects, bytes = objects+1, bytes+int64(len(o.data))
		}
	}
	return objects, bytes
}

// do calls effect with the objects locked, unless a fault prevents it.
func (b *Bucket) do(ctx context.Context, r Request, effect func() error) error {
	b.requests.Add(1)
	err := ctx.Err()
	if f := b.fault.Load(); err == nil && f != nil && *f != nil {
		err = (*f)(ctx, r)
	}
	if err == nil || errors.Is(err, ErrResponseLost) {
		b.mu.Lock()
		if failed := effect(); err == nil {
			err = failed
		}
		b.mu.Unlock()
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", r.Op, r.Name, err)
	}
	return nil
}

// Create implements bucket.Bucket.
func (b *Bucket) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	data := make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(r, 0, size), data); err != nil {
		return err
	}
	return b.do(ctx, Request{Create, name}, func() error {
		if _, ok := b.byName[name]; ok {
			return fs.ErrExist
		}
		b.byName[name] = object{data, time.Now()}
		return nil
	})
}

// Read implements bucket.Bucket.
func (b *Bucket) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	var data []byte
	err := b.do(ctx, Request{Read, name}, func() error {
		o, ok := b.byName[name]
		if !ok {
			return fs.ErrNotExist
		}
		data = o.data
		bucket.ReportAge(ctx, o.created, func() (time.Time, error) { return time.Now(), nil })
		return nil
	})
	if err != nil {
		return nil, err
	}
	data = data[min(offset, int64(len(data))):]
	if length >= 0 {
		data = data[:min(length, int64(len(data)))]
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// List implements bucket.Bucket.
func (b *Bucket) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var names []string
		err := b.do(ctx, Request{List, prefix}, func() error {
			after := bucket.StartAfter(ctx, prefix)
			for name := range b.byName {
				if strings.HasPrefix(name, prefix) && name > after {
					names = append(names, name)
				}
			}
			return nil
		})
		if err != nil {
			yield("", err)
			return
		}
		slices.Sort(names)
		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
}

// Delete implements bucket.Bucket.
func (b *Bucket) Delete(ctx context.Context, name string) error {
	return b.do(ctx, Request{Delete, name}, func() error {
		delete(b.byName, name)
		return nil
	})
}
