package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/purge"
	"github.com/leatlog/leat/internal/test/testenv"
)

// sharedBlobs is a store whose blob files each hold batches of all partitions. It must be used in a synctest bubble.
type sharedBlobs struct {
	*Store
	t       *testing.T
	all     []*Partition
	batches int // of each partition
}

const sharedValueBytes = 4000

func openSharedBlobs(t *testing.T, o db.Options, partitions int) *sharedBlobs {
	o.Dir, o.TailCacheBytes, o.CacheBytes = "log", 1, 1
	opened, err := Open(o)
	require.NoError(t, err)
	s := &sharedBlobs{Store: opened, t: t}
	s.GroupPartition(1000) // so that the partitions below are in one group of sstables
	for id := range base.PartitionID(partitions) {
		p, err := s.Partition(id + 1)
		require.NoError(t, err)
		s.all = append(s.all, p)
	}
	return s
}

func sharedValue(id base.PartitionID, offset int) string {
	return fmt.Sprintf("%d %d ", id, offset) + string(testenv.Noise(sharedValueBytes, id, offset))
}

// grow appends n batches to each partition.
func (s *sharedBlobs) grow(n int) {
	for range n {
		for _, p := range s.all {
			appendTo(s.t, p, sealed(s.t, -1, -1, -1, 1, sharedValue(p.id, s.batches)))
		}
		s.batches++
		synctest.Wait()
	}
}

// trim removes the batches below an offset from all partitions but the first few, and compacts their keys.
func (s *sharedBlobs) trim(spared, below int) {
	for _, p := range s.all[spared:] {
		require.NoError(s.t, p.TrimTo(base.Offset(below)))
	}
	require.NoError(s.t, db.Inspect(s.DB).AwaitRemovals(s.t.Context()))
	s.CloseRetired()
	require.NoError(s.t, db.Inspect(s.DB).Compactions.Compact(s.t.Context(), s.KV(), []byte{keys.KindData}, []byte{keys.KindData + 1}))
	synctest.Wait()
}

func (s *sharedBlobs) unused() int64 { return purge.UnusedBlobBytes(s.KV().Metrics()) }

func (s *sharedBlobs) copied() (bytes int64) {
	for _, l := range s.KV().Metrics().Levels[1:] { // L0 counts the flushes
		bytes += int64(l.BlobBytesCompacted)
	}
	return bytes
}

func (s *sharedBlobs) requireIntact() {
	for _, p := range s.all {
		from := int(p.LogStart())
		got := values(s.t, p, p.LogStart())
		require.Len(s.t, got, s.batches-from)
		for i, v := range got {
			require.Equal(s.t, sharedValue(p.id, from+i), v)
		}
	}
}

func TestPebbleNeverRewritesBlobFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openSharedBlobs(t, db.Options{FS: db.NewMemFS()}, 16)
		defer func() { require.NoError(t, s.Close()) }()
		s.grow(4)
		require.NoError(t, s.Flush())
		s.trim(1, s.batches)
		time.Sleep(24 * time.Hour)
		s.grow(1)
		require.NoError(t, s.Flush()) // makes Pebble look for work
		time.Sleep(time.Hour)
		require.Greater(t, s.unused(), int64(15*4*sharedValueBytes), "Pebble rewrites blob files, and a failed read in that ends the process")
	})
}

// The sstables also reference newer blob files, which have no garbage.
func TestReclaimCopiesOnlyValuesOfFilesWithGarbage(t *testing.T) {
	for name, reclaim := range map[string]func(*sharedBlobs) error{
		"Reclaim":         func(s *sharedBlobs) error { return s.Reclaim(s.t.Context()) },
		"ReclaimPromptly": func(s *sharedBlobs) error { return s.ReclaimPromptly(s.t.Context()) },
		"Sweep":           func(s *sharedBlobs) error { return s.Sweep(s.t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := openSharedBlobs(t, db.Options{FS: db.NewMemFS(), MemTableBytes: 256 << 10}, 8)
				defer func() { require.NoError(t, s.Close()) }()
				s.grow(100)
				s.trim(2, 50)
				unused := s.unused()
				require.NoError(t, reclaim(s))
				require.Equal(t, unused, s.unused(), "less than half is garbage")

				s.trim(2, 70)
				unused = s.unused()
				require.NoError(t, reclaim(s))
				require.Less(t, s.copied(), unused/2, "whole sstables would be nine tenths")
				require.Less(t, s.KV().Metrics().BlobFiles.ValueSize, uint64(8*100*sharedValueBytes-unused/2))
				s.requireIntact()
			})
		})
	}
}

// Each blob file is referenced by sstables whose values do not fit on the disk a second time.
func TestFullDiskFreesSharedBlobFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := quotaDisk(32 << 20)
		s := openSharedBlobs(t, db.Options{FS: disk.FS(), GuardSpace: true}, 32)
		defer func() { require.NoError(t, s.Close()) }()
		for s.Volume().Probe().Full == nil {
			s.grow(1)
		}
		const spared = 24
		require.Greater(t, int64(spared*s.batches*sharedValueBytes), 2*s.Volume().Probe().Spare)
		for _, p := range s.all[spared:] {
			require.NoError(t, p.TrimTo(p.HighWatermark()))
		}
		synctest.Wait()
		before := s.KV().Metrics().BlobFiles.LiveSize
		require.NoError(t, s.ReclaimPromptly(t.Context()))
		synctest.Wait()
		require.Nil(t, s.Volume().Probe().Full)
		require.Less(t, s.KV().Metrics().BlobFiles.LiveSize, before-uint64(s.Volume().Headroom()/4))
		s.requireIntact()
	})
}

// Another program takes the space while a merge writes its blob file.
func TestPebbleAbandonsMergeWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f faults
		fs := f.wrap(quotaDisk(512 << 20).FS())
		s := openSharedBlobs(t, db.Options{FS: fs, GuardSpace: true}, 4)
		defer func() { require.NoError(t, s.Close()) }()
		s.grow(200)
		require.NoError(t, s.Flush())
		s.trim(1, s.batches)
		blobs := func() (found []string) {
			synctest.Wait()
			for name := range readFiles(t, fs, "log") {
				if path.Ext(name) == ".blob" {
					found = append(found, name)
				}
			}
			return found
		}
		before := blobs()
		// The file has 800 KB, so its first write is among the values and its second is the last.
		for _, fitting := range []int64{0, 1} {
			var writes atomic.Int64
			f.set(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileWrite && path.Ext(op.Path) == ".blob" && writes.Add(1) > fitting {
					return syscall.ENOSPC
				}
				return nil
			})
			require.ErrorIs(t, db.Inspect(s.DB).ReclaimBlobs(t.Context()), diskfs.ErrNoSpaceForTable)
			require.NoError(t, s.Failure())
			require.ElementsMatch(t, before, blobs())
			s.requireIntact()
		}
		f.set(func(errorfs.Op) error { return nil })
		require.NoError(t, db.Inspect(s.DB).ReclaimBlobs(t.Context()))
		require.Zero(t, s.unused())
		s.requireIntact()
	})
}

// A panic on one of Pebble's goroutines would end all tests, so the cases run in a child process.
func TestUnreadableBlobFileInMergeKeepsProcess(t *testing.T) {
	const isChild = "LEAT_TEST_MERGE_CHILD"
	if os.Getenv(isChild) == "" {
		child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), isChild+"=1")
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), "--- PASS: "+t.Name())
		return
	}
	for _, fault := range []string{"EIO", "flipped bit", "truncated"} {
		for _, place := range []string{"first block", "middle block", "index", "footer"} {
			for _, cached := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/open=%v", fault, place, cached), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { mergeUnreadableBlobFile(t, fault, place, cached) })
				})
			}
		}
	}
}

// mergeUnreadableBlobFile damages a blob file, which Pebble may already have open, merges it, and closes the store.
func mergeUnreadableBlobFile(t *testing.T, fault, place string, cached bool) {
	const batches = 100 // enough for ReleaseIdleBlocks
	fs := &blobFaultFS{FS: vfs.NewMem()}
	s := openSharedBlobs(t, db.Options{FS: fs}, 1)
	s.grow(batches)
	require.NoError(t, s.Flush())
	if cached {
		s.requireIntact()
		// The file stays open, but the merge must read it. The first call may find the cache in use.
		require.Positive(t, s.ReleaseIdleBlocks()+s.ReleaseIdleBlocks())
	}
	var hits atomic.Int64
	hook := func(size, at int64, p []byte) (int, error) {
		bad := map[string]int64{"first block": 100, "middle block": size / 2, "index": size - 50, "footer": size - 10}[place]
		if at+int64(len(p)) <= bad || at > bad && fault != "truncated" {
			return len(p), nil
		}
		hits.Add(1)
		switch fault {
		case "EIO":
			return 0, syscall.EIO
		case "truncated":
			return int(max(0, bad-at)), io.EOF
		}
		p[bad-at] ^= 1
		return len(p), nil
	}
	fs.hook.Store(&hook)
	from, to := []byte{keys.KindData}, []byte{keys.KindData + 1}
	err := errors.Join(db.Inspect(s.DB).Overlap(from, to), db.Inspect(s.DB).Compactions.Merge(t.Context(), s.KV(), from, to))
	if place != "footer" || !cached { // only opening the file reads its footer
		require.Positive(t, hits.Load())
		require.Error(t, err)
	}
	time.Sleep(time.Minute)
	_ = s.Close() // may report the damage

	fs.hook.Store(nil)
	s = openSharedBlobs(t, db.Options{FS: fs}, 1)
	s.batches = batches
	s.requireIntact()
	require.NoError(t, s.Close())
}

// blobFaultFS lets a hook change the result of each read of a blob file.
type blobFaultFS struct {
	vfs.FS
	hook atomic.Pointer[func(size, at int64, p []byte) (int, error)]
}

func (fs *blobFaultFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || path.Ext(name) != ".blob" {
		return f, err
	}
	return blobFaultFile{f, fs}, nil
}

type blobFaultFile struct {
	vfs.File
	fs *blobFaultFS
}

func (f blobFaultFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(p, at)
	hook := f.fs.hook.Load()
	if err != nil || hook == nil {
		return n, err
	}
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return (*hook)(info.Size(), at, p)
}
