package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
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
	"github.com/leatlog/leat/internal/store/keys"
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
	opts := Options{Dir: "log", FS: &readHookFS{vfs.NewMem(), func(name string, at int64, p []byte) error {
		if armed.Load() && (reads.Add(1) == n || bad.Load() == block{name, at}) {
			bad.Store(block{name, at})
			return fault(p)
		}
		return nil
	}}}
	s, err := Open(opts)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	p, err := s.Partition(1)
	require.NoError(t, err)
	for range 20 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, "v"))
	}
	from, to := keys.Partition(keys.KindData, 1), keys.PartitionEnd(keys.KindData, 1)
	require.NoError(t, s.compactions.Compact(t.Context(), s.db, from, to))
	require.NoError(t, errors.Join(p.TrimTo(5), s.overlap(from, to)))
	synctest.Wait()

	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	armed.Store(true)
	if err := s.compactions.Compact(ctx, s.db, from, to); err != nil {
		require.True(t, errors.Is(err, syscall.EIO) || pebble.IsCorruptionError(err), "read %d: %v", n, err)
	}
	armed.Store(false)
	require.NoError(t, s.Failure())

	require.Equal(t, 15, storedBatchKeys(t, s, 1), "after a fault in read %d", n)
	return reads.Load() >= n
}

// storedBatchKeys counts the batches of a partition in the database.
func storedBatchKeys(t *testing.T, s *Store, id base.PartitionID) (n int) {
	it, err := s.db.uncaptured.NewIter(&pebble.IterOptions{LowerBound: keys.Partition(keys.KindData, id), UpperBound: keys.PartitionEnd(keys.KindData, id)})
	require.NoError(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	require.NoError(t, it.Close())
	return n
}

const neighborBatches, neighborValue = 200, "the value of a batch"

// openNeighbors opens a store in which the next flush writes partitions 1 to 3 to the same sstables.
func openNeighbors(t *testing.T, opts Options) *Store {
	s, err := Open(opts)
	require.NoError(t, err)
	s.damages.opened.Store(false) // holds compactions
	_, err = s.Partition(100)     // so that the first partitions share an sstable
	require.NoError(t, err)
	for id := range base.PartitionID(3) {
		p, err := s.Partition(id + 1)
		require.NoError(t, err)
		for range neighborBatches {
			appendTo(t, p, sealed(t, -1, -1, -1, 1, neighborValue))
		}
	}
	return s
}

func TestExciseKeepsNeighborsOfUnreadableBlock(t *testing.T) {
	const batches = neighborBatches
	from, to := keys.Partition(keys.KindData, 2), keys.Partition(keys.KindData, 3)
	for name, c := range map[string]struct {
		write           func(*pebble.Batch) error // adds keys to the sstable
		afterProbe      bool                      // only Pebble's reads fail
		want, wantClose error
		left            int
	}{
		"plain sstable":         {},
		"deletion elsewhere":    {write: func(b *pebble.Batch) error { return b.DeleteRange(from, keys.Entry(keys.KindData, 2, 1), nil) }},
		"range keys":            {write: func(b *pebble.Batch) error { return b.RangeKeyDelete(from, to, nil) }, want: syscall.EIO, left: batches},
		"deletion at the end":   {write: func(b *pebble.Batch) error { return b.DeleteRange(to, keys.Entry(keys.KindData, 3, 0), nil) }, want: syscall.EIO, left: batches},
		"fault after the probe": {afterProbe: true, want: ErrFailed, wantClose: ErrFailed, left: batches},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var armed atomic.Bool
				var s *Store
				opts := Options{Dir: "log", FS: &readHookFS{vfs.NewMem(), func(_ string, _ int64, p []byte) error {
					if armed.Load() && bytes.Contains(p, []byte(neighborValue)) && (!c.afterProbe || s.compactions.Excising()) {
						return syscall.EIO
					}
					return nil
				}}}
				s = openNeighbors(t, opts)
				if c.write != nil {
					require.NoError(t, s.writeDirectly(false, c.write))
				}
				require.NoError(t, s.Flush())
				synctest.Wait()
				armed.Store(true)
				require.ErrorIs(t, s.excise(from, to), c.want)
				armed.Store(false)
				require.ErrorIs(t, s.Close(), c.wantClose)

				s, err := Open(opts)
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()
				require.Equal(t, []int{batches, c.left, batches}, []int{storedBatchKeys(t, s, 1), storedBatchKeys(t, s, 2), storedBatchKeys(t, s, 3)})
			})
		})
	}
}

// corruptTableFS corrupts all reads of the sstable whose name is in bad.
func corruptTableFS(bad *atomic.Value) FS {
	return &readHookFS{vfs.NewMem(), func(name string, _ int64, p []byte) error {
		if bad.Load() == filepath.Base(name) {
			clear(p)
		}
		return nil
	}}
}

// flushedTable flushes, and returns the name of the sstable in L0 that begins with a kind of key.
func flushedTable(t *testing.T, s *Store, kind byte) string {
	require.NoError(t, s.Flush())
	synctest.Wait() // for its statistics
	levels, err := s.db.SSTables()
	require.NoError(t, err)
	i := slices.IndexFunc(levels[0], func(table pebble.SSTableInfo) bool { return table.Smallest.UserKey[0] == kind })
	require.GreaterOrEqual(t, i, 0)
	return levels[0][i].FileNum.String() + ".sst"
}

func TestExcisedPartitionOpensBesideCorruptIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bad atomic.Value
		s := openNeighbors(t, Options{Dir: "log", FS: corruptTableFS(&bad)})
		defer func() { require.NoError(t, s.Close()) }()
		p, err := s.Partition(5)
		require.NoError(t, err)
		appendTo(t, p, sealed(t, -1, -1, -1, 1, neighborValue))
		bad.Store(flushedTable(t, s, keys.KindIndex))
		require.NoError(t, s.excise(keys.Partition(keys.KindIndex, 4), keys.PartitionEnd(keys.KindIndex, 4)))
		_, err = s.Partition(4)
		require.NoError(t, err)
	})
}

func TestRowsStayLostIfTheyCannotBeExcised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bad atomic.Value
		var logged bytes.Buffer
		s := openNeighbors(t, Options{Dir: "log", FS: corruptTableFS(&bad), Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		defer func() {
			require.NoError(t, s.Close())
			require.Regexp(t, "rows cannot be rebuilt.* reading "+bad.Load().(string), logged.String())
		}()
		p, err := s.Partition(4)
		require.NoError(t, err)
		require.NoError(t, errors.Join(p.KeepRows(true), s.overlap(keys.Partition(keys.KindRows, 3), keys.Partition(keys.KindRows, 6))))
		bad.Store(flushedTable(t, s, keys.KindRows))
		require.NoError(t, p.commitLostRows())
		require.NoError(t, p.KeepRows(true))
		require.Equal(t, uint64(rowsLost), p.rows.Load().from.Load())
		put(t, p, "key", "value")
	})
}
