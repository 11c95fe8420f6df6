// Package buckettest checks that an implementation keeps the contract of bucket.Bucket.
package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// Run runs the conformance suite. Each call of open returns an empty bucket.
func Run(t *testing.T, open func(t *testing.T) bucket.Bucket) {
	for _, test := range []struct {
		name string
		run  func(*testing.T, bucket.Bucket)
	}{
		{"Ranges", ranges},
		{"TakenName", takenName},
		{"RacingCreates", racingCreates},
		{"FailingSource", failingSource},
		{"MissingObject", missingObject},
		{"List", list},
		{"Canceled", canceled},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, open(t)) })
	}
}

// Fails checks that every kind of request fails with want, and that none looks like a missing or existing object.
func Fails(t *testing.T, ctx context.Context, b bucket.Bucket, want error) {
	t.Helper()
	_, readErr := bucket.Get(ctx, b, "some/name", 0, bucket.ToEnd, nil)
	_, emptyErr := bucket.Get(ctx, b, "some/name", 0, 0, nil)
	_, listErr := bucket.First(ctx, b, "some/")
	for i, err := range []error{readErr, emptyErr, listErr, bucket.Put(ctx, b, "some/name", []byte("x")), b.Delete(ctx, "some/name")} {
		op := []string{"read", "read", "list", "create", "delete"}[i]
		if !errors.Is(err, want) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
			t.Errorf("%s: got %v, want only %v", op, err, want)
		} else if !strings.Contains(err.Error(), op) || !strings.Contains(err.Error(), "some/") {
			t.Errorf("%s: %q does not name the request", op, err)
		}
	}
}

// Bytes returns n pseudorandom bytes, the same on each call.
func Bytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

// Names returns the names with a prefix.
func Names(t *testing.T, b bucket.Bucket, prefix string) []string {
	t.Helper()
	var names []string
	for name, err := range b.List(t.Context(), prefix) {
		check(t, err, nil)
		names = append(names, name)
	}
	return names
}

func ranges(t *testing.T, b bucket.Bucket) {
	const block = 64 << 10
	for _, size := range []int64{0, 1, block, 2*block + 7} {
		name, data := fmt.Sprint("size/", size), Bytes(int(size)+3)
		check(t, b.Create(t.Context(), name, bytes.NewReader(data), size), nil) // the source is longer than the object
		for _, offset := range []int64{0, 1, block - 1, block, size, size + 1, math.MaxInt64} {
			for _, length := range []int64{bucket.ToEnd, 0, 1, 2, block, math.MaxInt64} {
				want := data[min(offset, size):size]
				if length != bucket.ToEnd {
					want = want[:min(length, int64(len(want)))]
				}
				got, err := bucket.Get(t.Context(), b, name, offset, length, nil)
				if err != nil || !bytes.Equal(got, want) {
					t.Fatalf("%s, offset %d, length %d: got %d bytes and %v, want other %d bytes", name, offset, length, len(got), err, len(want))
				}
			}
		}
	}
}

func takenName(t *testing.T, b bucket.Bucket) {
	check(t, bucket.Put(t.Context(), b, "a/b", []byte("first")), nil)
	for _, data := range [][]byte{nil, []byte("first"), Bytes(1 << 20)} {
		check(t, bucket.Put(t.Context(), b, "a/b", data), fs.ErrExist)
	}
	contains(t, b, "a/b", "first")
	check(t, b.Delete(t.Context(), "a/b"), nil)
	check(t, bucket.Put(t.Context(), b, "a/b", []byte("second")), nil)
	contains(t, b, "a/b", "second")
}

func racingCreates(t *testing.T, b bucket.Bucket) {
	errs := make([]error, 8)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = bucket.Put(t.Context(), b, "a/b/c", fmt.Append(nil, i)) })
	}
	wg.Wait()
	winner := slices.Index(errs, nil)
	contains(t, b, "a/b/c", fmt.Sprint(winner))
	for i, err := range errs {
		if errors.As(err, new(*url.Error)) { // MinIO drops a connection after a rejection, also if another request has taken it
			err = bucket.Put(t.Context(), b, "a/b/c", fmt.Append(nil, i))
		}
		if i != winner {
			check(t, err, fs.ErrExist)
		}
	}
}

var errSource = errors.New("source failed")

type brokenSource struct{}

func (brokenSource) ReadAt([]byte, int64) (int, error) { return 0, errSource }

func failingSource(t *testing.T, b bucket.Bucket) {
	check(t, b.Create(t.Context(), "a", brokenSource{}, 10), errSource)
	check(t, b.Create(t.Context(), "a", bytes.NewReader(Bytes(300_000)), 300_001), io.ErrUnexpectedEOF)
	if names := Names(t, b, ""); len(names) > 0 {
		t.Fatalf("failed creates left %q", names)
	}
}

func missingObject(t *testing.T, b bucket.Bucket) {
	check(t, bucket.Put(t.Context(), b, "a/b", []byte("x")), nil)
	for _, name := range []string{"x", "x/y", "a", "a/b/c"} {
		for _, r := range [][2]int64{{0, bucket.ToEnd}, {0, 0}, {1 << 20, 1}} {
			_, err := b.Read(t.Context(), name, r[0], r[1])
			check(t, err, fs.ErrNotExist)
		}
		check(t, b.Delete(t.Context(), name), nil)
	}
	contains(t, b, "a/b", "x")
}

func list(t *testing.T, b bucket.Bucket) {
	all := []string{".a", "B", "a-b", "a.b/c", "a/b.c", "a/b/c", "a/b/d", "a/b0", "a0", "a_", "ab/c"}
	for _, name := range slices.Backward(all) {
		check(t, bucket.Put(t.Context(), b, name, nil), nil)
	}
	for _, prefix := range []string{"", "a/", "a/b/", "a0/", "none/"} {
		want := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !strings.HasPrefix(name, prefix) })
		if got := Names(t, b, prefix); !slices.Equal(got, want) {
			t.Errorf("prefix %q: got %q, want %q", prefix, got, want)
		}
	}
	if first, err := bucket.First(t.Context(), b, "a/b/"); first != "a/b/c" || err != nil {
		t.Errorf("the first name is %q, %v", first, err)
	}
	var deleted []string
	for name, err := range b.List(t.Context(), "") {
		check(t, err, nil)
		check(t, b.Delete(t.Context(), name), nil)
		deleted = append(deleted, name)
	}
	if left := Names(t, b, ""); !slices.Equal(deleted, all) || len(left) > 0 {
		t.Errorf("deleting while listing removed %q and left %q", deleted, left)
	}
}

func canceled(t *testing.T, b bucket.Bucket) {
	const objects = 7
	for i := range objects {
		check(t, bucket.Put(t.Context(), b, fmt.Sprint(i), nil), nil)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var listed int
	var last error
	for _, last = range b.List(ctx, "") {
		listed++
		cancel()
	}
	if last != nil || listed != objects { // a listing may finish with the names that it has received
		check(t, last, context.Canceled)
	}
	Fails(t, ctx, b, context.Canceled)
}

func contains(t *testing.T, b bucket.Bucket, name, want string) {
	t.Helper()
	if got, err := bucket.Get(t.Context(), b, name, 0, bucket.ToEnd, nil); err != nil || string(got) != want {
		t.Fatalf("%s contains %q, %v; want %q", name, got, err, want)
	}
}

func check(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}
