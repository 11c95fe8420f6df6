package lifecycle

import (
	"cmp"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// A retry forgets the abandoned transactions that have ended. It must not change the list of other calls.
func TestHotRowSharesCommitsAfterHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		defer disk.Repair()
		cfg := leat.Config{Dir: "log"}
		var writes atomic.Int64
		seam.Of(&cfg).FS = errorfs.Wrap(disk.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWrite {
				writes.Add(1)
			}
			return nil
		}))
		l := fixture.Open(t, cfg)
		rows, other, producer := textTable(t, l, "rows"), textTable(t, l, "other"), prepared(l.NewProducer())
		extend := func(afterRead func()) {
			assert.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
				v, _, err := rows.GetTx(tx, "hot")
				afterRead()
				return cmp.Or(err, rows.PutTx(tx, "hot", v+"x"))
			}))
		}
		extend(func() {})
		require.NoError(t, other.Put(t.Context(), "k", "v"))
		disk.HangSync()
		require.ErrorIs(t, other.Put(endingIn(t, time.Second), "k", "v"), leat.ErrOutcomeUnknown)
		extend(sync.OnceFunc(func() {
			disk.Repair()
			assert.NoError(t, errOf(producer.ProduceSync(t.Context(), leat.Record{Topic: "rows", Key: []byte("hot"), Value: []byte("conflict")})))
			synctest.Wait()
		}))

		const calls = 100
		writes.Store(0)
		var wg sync.WaitGroup
		for range calls {
			wg.Go(func() { extend(func() { time.Sleep(time.Microsecond) }) })
		}
		wg.Wait()
		require.Less(t, writes.Load(), int64(calls/2))
	})
}
