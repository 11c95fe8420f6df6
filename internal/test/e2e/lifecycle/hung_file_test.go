package lifecycle

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// openWithHangingFile returns a Log, and a function that makes the writes of the files whose name contains part hang,
// calls start, and returns when one hangs.
func openWithHangingFile(t *testing.T, part string) (l *leat.Log, hang func(start func())) {
	var armed atomic.Bool
	hung, repaired := make(chan struct{}, 1), make(chan struct{})
	cfg := leat.Config{Dir: "log"}
	seam.Of(&cfg).FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.Contains(op.Path, part) && armed.CompareAndSwap(true, false) {
			hung <- struct{}{}
			<-repaired
		}
		return nil
	}))
	l = fixture.Open(t, cfg)
	t.Cleanup(func() { close(repaired) })
	return l, func(start func()) {
		armed.Store(true)
		go start()
		<-hung
	}
}

// Each flush and compaction ends with a write of the manifest.
func TestReadsReturnWhileManifestHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, hang := openWithHangingFile(t, "MANIFEST")
		rows := textTable(t, l, "rows")
		require.NoError(t, rows.Put(t.Context(), "k", "v"))
		hang(func() { _ = fixture.Store(l).Flush() })
		for range 3 {
			for _, run := range []func(context.Context, func(*leat.Tx) error) error{l.View, l.Update} {
				returnsWithin(t, time.Second, func() {
					assert.NoError(t, run(t.Context(), func(tx *leat.Tx) error { return errOf(rows.GetTx(tx, "k")) }))
				})
			}
			time.Sleep(time.Second)
		}
	})
}

func returnsWithin(t *testing.T, d time.Duration, call func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); call() }()
	select {
	case <-done:
	case <-time.After(d):
		t.Fatal("the call waits for the disk")
	}
}

func TestMetricsReturnWhileManifestHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, hang := openWithHangingFile(t, "MANIFEST")
		require.NoError(t, textTable(t, l, "rows").Put(t.Context(), "k", "v"))
		before := l.Metrics().Storage.DiskBytes
		hang(func() { _ = fixture.Store(l).Flush() })
		for range 2 {
			returnsWithin(t, 3*time.Second, func() { assert.Equal(t, before, l.Metrics().Storage.DiskBytes) })
		}
	})
}

func TestSnapshotsCloseWhileManifestHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, hang := openWithHangingFile(t, "MANIFEST")
		s := fixture.Store(l)
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		fixture.Produce(t, l, "t", 0, "v")
		w := prepared(l.NewWorker(t.Context(), "q", []string{"t"}))
		require.NoError(t, w.Finish(t.Context(), nil, prepared(w.Take(t.Context(), 1))...))
		withQueue := []base.PartitionID{fixture.StoredPartition(t, l, "t", 0).ID()}
		hang(func() { _ = s.Flush() })
		for range 2 {
			returnsWithin(t, time.Second, func() {
				id, _, err := s.PinShares(withQueue)
				assert.NotEmpty(t, id)
				assert.NoError(t, errors.Join(err, s.UnpinShares(id)))
			})
			returnsWithin(t, time.Second, func() { assert.NoError(t, prepared(s.View(1)).Close()) })
			returnsWithin(t, time.Second, func() { assert.NoError(t, errOf(s.PinShares(nil))) })
			time.Sleep(time.Second)
		}
	})
}

// A frozen or unreachable file system also blocks Ready's own check of the files.
func TestReadyReturnsWhileItsCheckHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var armed atomic.Bool
		hung, repair := context.WithCancel(t.Context())
		defer repair()
		cfg := leat.Config{Dir: "log"}
		seam.Of(&cfg).FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpList && armed.Load() {
				<-hung.Done()
			}
			return nil
		}))
		l := fixture.Open(t, cfg)
		armed.Store(true)
		for range 2 {
			require.ErrorIs(t, l.Ready(endingIn(t, 3*time.Second)), leat.ErrNotReady)
		}
		repair()
		require.NoError(t, l.Ready(t.Context()))
	})
}
