package bucket

import (
	"context"
	"io"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// panicking dereferences nil in Create, Delete and its bodies.
type panicking struct{ Bucket }

func (panicking) Read(context.Context, string, int64, int64) (io.ReadCloser, error) { return nil, nil }

func (panicking) List(context.Context, string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		yield("first", nil)
		panic("second page")
	}
}

func TestPanicOfABucketIsAnError(t *testing.T) {
	b := WithTimeouts(panicking{}, time.Hour)
	require.ErrorContains(t, Put(t.Context(), b, "a", nil), "panic")
	require.ErrorContains(t, b.Delete(t.Context(), "a"), "panic")
	_, err := Get(t.Context(), b, "a", 0, 1, nil)
	require.ErrorContains(t, err, "panic")
	for _, err = range b.List(t.Context(), "") {
	}
	require.ErrorContains(t, err, "second page")
	require.PanicsWithValue(t, "caller", func() {
		b.List(t.Context(), "")(func(string, error) bool { panic("caller") })
	})
}
