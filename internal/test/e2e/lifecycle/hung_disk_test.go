package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func openOnFaultDisk(t *testing.T, cfg leat.Config) (*leat.Log, *faultdisk.Disk) {
	disk := faultdisk.New(1)
	cfg.Dir, seam.Of(&cfg).FS = "log", disk.FS()
	l := fixture.Open(t, cfg)
	t.Cleanup(disk.Repair)
	return l, disk
}

func endingIn(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func textTable(t *testing.T, l *leat.Log, name string) *leat.TypedTable[string, string] {
	return prepared(leat.OpenTable(t.Context(), l, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
}

func TestHungDiskOutcomes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := openOnFaultDisk(t, leat.Config{})
		rows, other := textTable(t, l, "rows"), textTable(t, l, "other")
		has := func(ctx context.Context, table *leat.TypedTable[string, string], key string) (ok bool, err error) {
			err = l.View(ctx, func(tx *leat.Tx) (err error) { _, ok, err = table.GetTx(tx, key); return err })
			return ok, err
		}
		disk.HangSync()
		for _, name := range []string{"a", "b"} { // behind two commits, the row is not even in a snapshot
			require.ErrorIs(t, errOf(l.CreateTopic(endingIn(t, time.Second), name, leat.TopicConfig{})), leat.ErrOutcomeUnknown)
			require.ErrorIs(t, l.Ready(t.Context()), leat.ErrNotReady)
			require.Len(t, l.Alerts(), 1)
		}
		require.ErrorIs(t, rows.Put(endingIn(t, time.Second), "in doubt", "v"), leat.ErrOutcomeUnknown)
		require.Equal(t, context.DeadlineExceeded, rows.Put(endingIn(t, time.Second), "never sent", "v"))
		require.ErrorIs(t, errOf(has(endingIn(t, time.Second), rows, "in doubt")), context.DeadlineExceeded)
		require.NoError(t, errOf(has(endingIn(t, time.Second), other, "k")))

		time.AfterFunc(time.Second, disk.Repair)
		require.True(t, prepared(has(t.Context(), rows, "in doubt")))
		require.ErrorIs(t, errOf(l.CreateTopic(t.Context(), "b", leat.TopicConfig{})), leat.ErrTopicExists)
		synctest.Wait()
		require.False(t, prepared(has(t.Context(), rows, "never sent")))
		require.NoError(t, l.Ready(t.Context()))
		require.Empty(t, l.Alerts())
	})
}

// A commit with offsets goes through the group's coordinator.
func TestViewWaitsForAbandonedCommitWithOffsets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := openOnFaultDisk(t, leat.Config{})
		rows := textTable(t, l, "rows")
		require.NoError(t, rows.Put(t.Context(), "first", "v"))
		g := fixture.JoinGroup(t, l, "g", []string{"rows"})
		r := prepared(g.Poll(t.Context(), 1))[0]
		synctest.Wait()
		disk.HangSync()
		for _, name := range []string{"a", "b"} {
			require.Error(t, errOf(l.CreateTopic(endingIn(t, time.Millisecond), name, leat.TopicConfig{})))
		}
		err := l.Update(endingIn(t, time.Millisecond), func(tx *leat.Tx) error { return cmp.Or(tx.Mark(g, r), rows.PutTx(tx, "k", "v")) })
		require.ErrorIs(t, err, leat.ErrOutcomeUnknown)
		time.AfterFunc(time.Second, disk.Repair)
		var found bool
		require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) (err error) { _, found, err = rows.GetTx(tx, "k"); return err }))
		require.True(t, found)
	})
}

// A function's error may rest on a row that a power loss would undo.
func TestHungDiskWithholdsResultOfUndurableRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := openOnFaultDisk(t, leat.Config{})
		rows := textTable(t, l, "rows")
		disk.HangSync()
		put := make(chan error, 1)
		go func() { put <- rows.Put(t.Context(), "k", "v") }()
		synctest.Wait()
		for _, run := range []func(context.Context, func(*leat.Tx) error) error{l.View, l.Update} {
			err := run(endingIn(t, time.Second), func(tx *leat.Tx) error {
				return cmp.Or(errOf(rows.GetTx(tx, "k")), fs.ErrExist)
			})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, fs.ErrExist)
		}
		disk.Repair()
		require.NoError(t, <-put)
	})
}

// Updates of one row share their commits.
func TestHungDiskOutcomesOfContendedUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := openOnFaultDisk(t, leat.Config{})
		rows := textTable(t, l, "rows")
		var stored, unknown atomic.Int64
		var all sync.WaitGroup
		for i := range 8 {
			ctx := endingIn(t, time.Duration(1+i)*time.Second)
			all.Go(func() {
				for ctx.Err() == nil {
					err := l.Update(ctx, func(tx *leat.Tx) error {
						v, _, err := rows.GetTx(tx, "k")
						time.Sleep(time.Millisecond)
						return cmp.Or(err, rows.PutTx(tx, "k", v+"x"))
					})
					if err == nil && stored.Add(1) == 20 {
						disk.HangSync()
					} else if errors.Is(err, leat.ErrOutcomeUnknown) {
						unknown.Add(1)
					}
				}
			})
		}
		all.Wait()
		time.AfterFunc(time.Second, disk.Repair)
		count := func() int64 {
			var v string
			require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) (err error) { v, _, err = rows.GetTx(tx, "k"); return err }))
			return int64(len(v))
		}
		n := count()
		require.GreaterOrEqual(t, n, stored.Load())
		require.LessOrEqual(t, n, stored.Load()+unknown.Load())
		time.Sleep(2 * time.Second)
		require.Equal(t, n, count(), "a transaction has committed after a later View")
	})
}

// stuckBucket ignores its context, like a directory on a hung disk.
type stuckBucket struct {
	leat.Bucket
	repaired chan struct{}
}

func (b stuckBucket) List(ctx context.Context, _ string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) { <-b.repaired; yield("", ctx.Err()) }
}

func (b stuckBucket) Read(ctx context.Context, _ string, _, _ int64) (io.ReadCloser, error) {
	<-b.repaired
	return nil, ctx.Err()
}

func (h *hungCall) bucket() leat.Bucket {
	b := stuckBucket{repaired: make(chan struct{})}
	h.t.Cleanup(func() { close(b.repaired); time.Sleep(time.Second) })
	return b
}

// This test needs the real clock, because Pebble holds a mutex while it waits for the descriptor.
func TestCloseEndsWaitForDescriptors(t *testing.T) {
	disk := faultdisk.New(1)
	cfg := leat.Config{Dir: "log"}
	seam.Of(&cfg).FS = disk.FS()
	l := prepared(leat.Open(t.Context(), cfg))
	require.NoError(t, textTable(t, l, "rows").Put(t.Context(), "k", "v"))
	disk.LackFiles()
	for !errors.Is(l.Checkpoint(endingIn(t, time.Millisecond), "backup"), leat.ErrOutcomeUnknown) { // until one has begun
	}
	hang := time.AfterFunc(openfiles.MaxWait/2, disk.Repair)
	err := l.Close()
	require.True(t, hang.Stop(), "Close has waited for the descriptors")
	require.ErrorIs(t, err, syscall.EMFILE)

	disk.Repair()
	v, _, err := textTable(t, fixture.Open(t, cfg), "rows").Get(t.Context(), "k")
	require.NoError(t, err)
	require.Equal(t, "v", v)
}
