package remote

import (
	"context"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/leattest"
)

// sendLargeObject lets the next log object have some MB, and all writes of the current instant.
func (m *machine) sendLargeObject() {
	fill(m.t, m.Log, "s", 1, 200_000)
	time.Sleep(5 * time.Second)
}

func TestLogObjectOfAFasterLinkCrosses(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		link := m.thinLink()
		m.start().write(1, 100)
		m.sendLargeObject()
		link.set(8000, time.Minute)
		link.sent.Store(0)
		end := fill(t, m.Log, "s", 100, 20_000)
		require.NoError(t, m.waitBackup(15*time.Minute))
		require.Less(t, link.sent.Load(), int64(4_000_000))
		require.Zero(t, m.Metrics().Remote.Gaps)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
	})
}

// lateBucket fails the uploads of large log objects. Before the first other upload to such a name, it calls meanwhile with
// a function that delivers the large one.
type lateBucket struct {
	leat.Bucket
	meanwhile func(deliver func() error)
	held      atomic.Pointer[func() error]
}

func (b *lateBucket) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if !strings.HasPrefix(name, "log/") {
		return b.Bucket.Create(ctx, name, r, size)
	}
	if size > 900_000 {
		data, err := io.ReadAll(io.NewSectionReader(r, 0, size))
		if err != nil {
			return err
		}
		deliver := func() error { return bucket.Put(context.WithoutCancel(ctx), b.Bucket, name, data) }
		b.held.Store(&deliver)
		return errBroken
	}
	if deliver := b.held.Swap(nil); deliver != nil {
		b.meanwhile(*deliver)
	}
	return b.Bucket.Create(ctx, name, r, size)
}

// abandoning returns a machine whose next log object is too large, and the end of its topic.
func abandoning(t *testing.T, b *leattest.Bucket, meanwhile func(deliver func() error)) (*machine, leat.Offset) {
	m := newMachine(t, b, "edge")
	m.remote.Bucket = &lateBucket{Bucket: m.bucket, meanwhile: meanwhile}
	m.start().write(1, 100)
	m.sendLargeObject()
	return m, fill(t, m.Log, "s", 50, 20_000)
}

func TestAbandonedLogObjectArrivesLate(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		var delivered atomic.Bool
		m, end := abandoning(t, b, func(deliver func() error) { delivered.Store(deliver() == nil) })
		require.NoError(t, m.waitBackup(time.Minute))
		require.True(t, delivered.Load())
		m.write(1, 100)
		_, size := b.Size("log/")
		require.Less(t, size, int64(1_500_000), "no commit is uploaded twice")
		require.Equal(t, end+1, restoredEnd(t, b, time.Time{}))
	})
}

func TestAbandonedLogObjectMeetsASuccessor(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := abandoning(t, b, func(func() error) {})
		next := newMachine(t, b, "next")
		next.remote.TakeOver = true
		next.start()
		require.ErrorIs(t, m.waitBackup(time.Minute), leat.ErrFenced)
	})
}

func TestCommitThatCannotCrossCausesAGap(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "edge")
		link := m.thinLink()
		m.start().write(1, 100)
		time.Sleep(time.Minute)
		before := time.Now()
		time.Sleep(time.Minute)
		link.set(8000, time.Minute)
		end := fill(t, m.Log, "s", 1, 900_000)
		for range 20 { // before and after the commit is given up
			time.Sleep(time.Minute)
			end = fill(t, m.Log, "s", 1, 100)
		}
		require.NoError(t, m.waitBackup(10*time.Minute))
		require.EqualValues(t, 1, m.Metrics().Remote.Gaps)
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		require.EqualValues(t, 1, restoredEnd(t, b, before))
		require.Error(t, newMachine(t, b, "copy").restore(before.Add(5*time.Minute)), "within the gap")
	})
}

func TestWriterIsNotSilentAfterGivingUpACommit(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := withLargeFile(t, b, 5)
		link.set(8000, time.Minute)
		m.start()
		time.Sleep(10 * time.Second)
		fill(t, m.Log, "s", 1, 900_000)
		time.Sleep(11 * time.Minute)
		before, _ := b.Size("log/")
		for range 60 {
			fill(t, m.Log, "s", 1, 100)
			time.Sleep(time.Second / 3)
		}
		after, size := b.Size("log/")
		require.Less(t, size, int64(900_000), "the commit has not crossed")
		require.Zero(t, m.Metrics().Remote.Snapshots, "the snapshot for the gap waits for an earlier one")
		require.Greater(t, after-before, 7, "a successor would take the writer for stopped")
	})
}
