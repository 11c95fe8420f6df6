package store

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// readHookFS calls a function after each read of an sstable.
type readHookFS struct {
	vfs.FS
	hook func(name string, at int64, p []byte) error
}

type readHookFile struct {
	vfs.File
	fs   *readHookFS
	name string
}

func (fs *readHookFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err == nil && strings.HasSuffix(name, ".sst") {
		f = readHookFile{f, fs, name}
	}
	return f, err
}

func (f readHookFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(p, at)
	return n, cmp.Or(err, f.fs.hook(f.name, at, p))
}

func TestFailedReadOfCompactionLosesNothing(t *testing.T) {
	for name, fault := range map[string]func([]byte) error{
		"I/O error":   func([]byte) error { return syscall.EIO },
		"flipped bit": func(p []byte) error { p[len(p)/2] ^= 1; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				read := int64(1)
				for compactWithBadBlock(t, read, fault) {
					read++
				}
				require.Greater(t, read, int64(3), "reads of the compaction")
			})
		})
	}
}

// compactWithBadBlock compacts keys with both kinds of range deletion, while the block of the nth read stays
// unreadable. It reports whether there were that many reads.
func compactWithBadBlock(t *testing.T, n int64, fault func([]byte) error) bool {
	type block struct {
		file string
		at   int64
	}
	var armed atomic.Bool
	var reads atomic.Int64
	var bad atomic.Value
	opts := db.Options{Dir: "log", FS: &readHookFS{vfs.NewMem(), func(name string, at int64, p []byte) error {
		if armed.Load() && (reads.Add(1) == n || bad.Load() == block{name, at}) {
			bad.Store(block{name, at})
			return fault(p)
		}
		return nil
	}}}
	s, err := Open(opts)
	require.NoError(t, err)
	p, err := s.Partition(1)
	require.NoError(t, err)
	for range 20 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, "v"))
	}
	from, to := keys.Partition(keys.KindData, 1), keys.PartitionEnd(keys.KindData, 1)
	require.NoError(t, db.Inspect(s.DB).Compactions.Compact(t.Context(), s.KV(), from, to))
	require.NoError(t, errors.Join(p.TrimTo(5), db.Inspect(s.DB).Overlap(from, to)))
	synctest.Wait()

	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	armed.Store(true)
	err = db.Inspect(s.DB).Compactions.Compact(ctx, s.KV(), from, to)
	synctest.Wait()
	armed.Store(false)
	if reads.Load() >= n {
		require.ErrorIs(t, s.Failure(), storetype.ErrCorrupt, "read %d", n)
		require.Equal(t, []string{path.Base(bad.Load().(block).file)}, db.Inspect(s.DB).Record.Names(), "read %d", n)
	}
	// Reads continue if Pebble's collector of statistics has stopped the store before the compaction began.
	if failed := p.Read(new(storetype.Fetch), 5, 1); failed == nil {
		require.Equal(t, 15, storedBatchKeys(t, s, 1), "after read %d and %v", n, err)
	} else {
		require.ErrorIs(t, failed, storetype.ErrFailed, "read %d", n)
	}
	require.ErrorIs(t, s.Close(), s.Failure())

	s = openSalvaging(t, opts)
	defer func() { require.NoError(t, s.Close()) }()
	require.Empty(t, s.Damages(), "the file is readable again")
	require.Empty(t, db.Inspect(s.DB).Record.Names())
	require.Equal(t, 15, storedBatchKeys(t, s, 1), "after a fault in read %d", n)
	return reads.Load() >= n
}

// storedBatchKeys counts the batches of a partition in the database.
func storedBatchKeys(t *testing.T, s *Store, id base.PartitionID) (n int) {
	it, err := kv.PebbleDB(s.KV()).NewIter(&pebble.IterOptions{LowerBound: keys.Partition(keys.KindData, id), UpperBound: keys.PartitionEnd(keys.KindData, id)})
	require.NoError(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	require.NoError(t, it.Close())
	return n
}
