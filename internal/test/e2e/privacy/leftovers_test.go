package privacy

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Only an empty batch is left, so the trim does not remove the rows, and no compaction is due.
func TestEraseRemovesTrimmedRowsOfAnEmptyTable(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		m := markers{}
		fixture.CreateTopic(t, l, "rows", table(leat.AtOnce))
		put(t, l, "rows", m.new("key", 0), m.new("value", 0))
		put(t, l, "rows", []byte("k"), []byte("v"))
		put(t, l, "rows", []byte("k"), nil)
		erase(t, l)
		require.NoError(t, fixture.Partition(t, l, "rows", 0).DeleteRecords(t.Context(), 1))
		erase(t, l)
		require.Empty(t, m.in(t, disk.FS(), dir))
	})
}

// A queue removes the copy of a job only some time after the commit of Tx.Ack.
func TestEraseRightAfterTxAck(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		m, ctx, key := markers{}, t.Context(), []byte("k")
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{CleanupPolicy: leat.Compact})
		produce(t, l, leat.Uncompressed, leat.Record{Topic: "jobs", Key: key, Value: m.new("job", 0), Headers: []leat.Header{leat.NotBefore(time.Now().Add(time.Second))}})
		worker, err := l.NewWorker(ctx, "mail", []string{"jobs"})
		require.NoError(t, err)
		defer worker.Close()
		jobs, err := worker.Take(ctx, 1)
		require.NoError(t, err)
		produce(t, l, leat.Uncompressed, leat.Record{Topic: "jobs", Key: key})
		time.Sleep(time.Second)
		require.NoError(t, errors.Join(l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(jobs...) }), fixture.OnlyError(l.Erase(ctx, nil))))
		require.Empty(t, m.in(t, disk.FS(), dir))
	})
}
