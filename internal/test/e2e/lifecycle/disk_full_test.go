package lifecycle

import (
	"context"
	"os"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// TestFullDisk uses a disk that reports no size, so no space is reserved. Once a write runs out of
// space, all writes fail with the cause and the hook is called once. Acknowledged records remain
// readable, also after reopening.
func TestFullDisk(t *testing.T) {
	disk := faultdisk.NewMem()
	var full atomic.Bool
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return &os.PathError{Op: "write", Path: op.Path, Err: syscall.ENOSPC}
		}
		return nil
	}))
	failed := make(chan error, 10)
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Hooks: leat.Hooks{StorageFailed: func(err error) { failed <- err }}}, seam.Machine{FS: fs}))
	require.NoError(t, err)
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b")
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	_ = fixture.Collect(t, g, 1)
	require.NoError(t, g.Commit(t.Context()))
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	p, err := l.NewProducer()
	require.NoError(t, err)

	full.Store(true)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("lost")})
	require.ErrorIs(t, err, leat.ErrStorageFailed)
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorIs(t, <-failed, syscall.ENOSPC)

	reported := make(chan error, 1)
	p.Produce(t.Context(), leat.Record{Topic: "t"}, func(_ leat.RecordMetadata, err error) { reported <- err })
	require.ErrorIs(t, <-reported, leat.ErrStorageFailed)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	for name, write := range map[string]func(ctx context.Context) error{
		"CreateTopic": func(ctx context.Context) error { _, err := l.CreateTopic(ctx, "u", leat.TopicConfig{}); return err },
		"AlterTopic": func(ctx context.Context) error {
			return l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.RetentionBytes = 1 })
		},
		"AddPartitions": func(ctx context.Context) error { return l.AddPartitions(ctx, "t", 2) },
		"DeleteTopic":   func(ctx context.Context) error { return l.DeleteTopic(ctx, "t") },
		"DeleteRecords": func(ctx context.Context) error { return part.DeleteRecords(ctx, 1) },
		"Checkpoint":    func(ctx context.Context) error { return l.Checkpoint(ctx, "copy") },
		"Update": func(ctx context.Context) error {
			err := l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t"}) })
			require.ErrorIs(t, err, leat.ErrOutcomeUnknown)
			return err
		},
		"Process": func(ctx context.Context) error {
			return l.Process(ctx, "p", []string{"t"}, func(*leat.Tx, leat.Record) error { return nil })
		},
	} {
		require.ErrorIs(t, write(t.Context()), leat.ErrStorageFailed, name)
	}
	require.Equal(t, 1, topic.NumPartitions())
	rs, err := c.Poll(t.Context(), 10)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=a", "0:1=b"}, fixture.Values(rs))
	_ = l.Close() // may return the write error, but must not hang
	require.Empty(t, failed, "the hook is called once")

	full.Store(false)
	l = fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: disk}))
	rs, err = fixture.NewConsumer(t, l, leat.Assign("t")).Poll(t.Context(), 10)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=a", "0:1=b"}, fixture.Values(rs))
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, fixture.JoinGroup(t, l, "g", []string{"t"}), 1)))
}
