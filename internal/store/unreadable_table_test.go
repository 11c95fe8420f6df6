package store

import (
	"bytes"
	"context"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

func TestUnreadableTableDoesNotBlockOtherPartitions(t *testing.T) {
	const unreadable, between, healthy base.PartitionID = 1, 2, 3
	for name, free := range map[string]func(*Store, context.Context) error{
		"Reclaim": (*Store).Reclaim,
		"Purge": func(s *Store, ctx context.Context) error {
			return s.Purge(ctx, PurgeOptions{Report: func(string, int, int) {}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var f faults
				s, err := Open(Options{Dir: "log", FS: f.wrap(vfs.NewMem())})
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()
				// bottomTable returns the name of the sstable in the bottom level that has a partition's batches.
				bottomTable := func(id base.PartitionID) (name string) {
					levels, err := s.db.SSTables()
					require.NoError(t, err)
					for _, table := range levels[len(levels)-1] {
						if bytes.HasPrefix(table.Smallest.UserKey, keys.Partition(keys.KindData, id)) {
							name = table.FileNum.String() + ".sst"
						}
					}
					require.NotEmpty(t, name)
					return name
				}
				partitions := make(map[base.PartitionID]*Partition)
				for _, id := range []base.PartitionID{unreadable, between, healthy} {
					partitions[id], err = s.Partition(id)
					require.NoError(t, err)
					for range 200 {
						appendTo(t, partitions[id], sealed(t, -1, -1, -1, 1, "v"))
					}
				}
				require.NoError(t, s.Purge(t.Context(), PurgeOptions{Report: func(string, int, int) {}}))
				synctest.Wait()
				bad, before := bottomTable(unreadable), bottomTable(healthy)
				f.set(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpFileReadAt && op.Offset == 0 && filepath.Base(op.Path) == bad {
						return syscall.EIO
					}
					return nil
				})
				// Pebble prefers the deepest part of L0, and so retries the compaction that fails.
				for offset := range base.Offset(4) {
					require.NoError(t, partitions[unreadable].TrimTo(100+offset))
					require.NoError(t, s.Flush())
				}
				require.NoError(t, partitions[healthy].TrimTo(100))

				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				require.ErrorIs(t, free(s, ctx), syscall.EIO)
				require.NoError(t, ctx.Err())
				require.NotEqual(t, before, bottomTable(healthy), "the healthy partition was not compacted")
			})
		})
	}
}
