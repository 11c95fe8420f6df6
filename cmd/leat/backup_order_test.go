package main

import (
	"context"
	"errors"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// unsortedLog lists an older log object first, and fails at the next name, as leats3 does.
type unsortedLog struct{ leat.Bucket }

func (b unsortedLog) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	if prefix != "log/" {
		return b.Bucket.List(ctx, prefix)
	}
	return func(yield func(string, error) bool) {
		if yield("log/9999999998/999999999996", nil) {
			yield("", errors.ErrUnsupported)
		}
	}
}

func TestRestoreRejectsAnUnsortedLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		appendTo(t, t.TempDir(), b, "a", "b", "c", "d")
		require.ErrorIs(t, leat.Restore(t.Context(), unsortedLog{b}, t.TempDir(), time.Time{}), errors.ErrUnsupported)
	})
}
