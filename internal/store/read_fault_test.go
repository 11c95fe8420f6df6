package store

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store/db"
)

// Each seek clears a Pebble iterator's error, so a search must check for it after every step.
func TestLookupsReportEachFailedRead(t *testing.T) {
	const batches, perEpoch = 5000, 100
	lookups := map[string]struct {
		want base.Offset
		get  func(p *Partition) (base.Offset, error)
	}{
		"high watermark": {batches, func(p *Partition) (base.Offset, error) { return p.HighWatermark(), nil }},
		"end of an epoch": {3 * perEpoch, func(p *Partition) (base.Offset, error) {
			_, end, err := p.EpochEnd(2)
			return end, err
		}},
		"offset for a time": {300, func(p *Partition) (base.Offset, error) {
			at, _, err := p.OffsetForTime(0, 300)
			return at, err
		}},
	}
	synctest.Test(t, func(t *testing.T) {
		var f faults
		opts := db.Options{Dir: "log", FS: f.wrap(vfs.NewMem()), Clock: new(fakeclock.Stopped)}
		s, err := Open(opts)
		require.NoError(t, err)
		p, err := s.Partition(1)
		require.NoError(t, err)
		for i := range int64(batches) {
			a := sealed(t, -1, -1, -1, i, "v")
			a.Epoch = base.LeaderEpoch(i / perEpoch)
			appendTo(t, p, a)
		}
		require.NoError(t, s.Flush())
		require.NoError(t, s.Close())

		for name, lookup := range lookups {
			for fail, reached := int64(1), true; reached; fail++ {
				s, err := Open(opts)
				require.NoError(t, err)
				synctest.Wait() // for Pebble's own reads
				var reads atomic.Int64
				f.set(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") && reads.Add(1) == fail {
						return syscall.ENOMEM // which, unlike EIO, is not repeated
					}
					return nil
				})
				var got base.Offset
				p, err := s.Partition(1)
				if err == nil {
					got, err = lookup.get(p)
				}
				f.hook.Store(nil)
				if reached = reads.Load() >= fail; reached {
					require.ErrorIs(t, err, syscall.ENOMEM, "%s, when read %d fails", name, fail)
				} else {
					require.NoError(t, err, name)
					require.Equal(t, lookup.want, got, name)
				}
				require.NoError(t, s.Close())
			}
		}
	})
}
