package store

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// shardUnderLoad saves, applies, trims, truncates the log and compacts until the disk fails.
type shardUnderLoad struct {
	id    base.ShardID
	p     base.PartitionID
	saved atomic.Uint64 // last index for which SaveLog returned
	first atomic.Uint64 // the log may have been truncated up to this index
}

// batch returns the deterministic batch of entry i.
func (x *shardUnderLoad) batch(t testing.TB, i base.RaftIndex) *storetype.Append {
	return sealed(t, -1, -1, -1, 1, fmt.Sprint(x.id, "-", i), strings.Repeat("x", 2000))
}

// entry returns entry i. The first entry creates the partition, and the others carry batches.
func (x *shardUnderLoad) entry(t testing.TB, i base.RaftIndex) LogEntry {
	e := LogEntry{Index: i, Head: fmt.Append(nil, i)}
	if i > 1 {
		e.Partition, e.Payload = x.p, x.batch(t, i).Batch
	}
	return e
}

func (x *shardUnderLoad) save(t testing.TB, s *Store, i base.RaftIndex) error {
	err := s.SaveLog([]LogUpdate{{Shard: x.id, Replica: 1, Sync: true, Entries: []LogEntry{x.entry(t, i)}}})
	if err == nil {
		x.saved.Store(uint64(i))
	}
	return err
}

func (x *shardUnderLoad) apply(t testing.TB, s *Store, i base.RaftIndex) error {
	a, err := s.BeginApply(x.id)
	if err != nil {
		return err
	}
	if i == 1 {
		err = a.CreatePartition(x.p)
	} else {
		b := x.batch(t, i)
		var at base.Offset
		at, _, err = a.Append(AppendCommand{Partition: x.p, Position: i, Batch: b.Batch, Header: b.Header, NowMillis: int64(i)})
		if want := base.Offset(i-2) * 2; err == nil && at != want {
			err = fmt.Errorf("entry %d got offset %d, want %d", i, at, want)
		}
		if err == nil && i%50 == 0 {
			_, err = a.Trim(x.p, at-20)
		}
	}
	return errors.Join(err, a.Commit(i))
}

// run runs until an error occurs or stop is closed. If stop is nil, the error must occur soon.
func (x *shardUnderLoad) run(t testing.TB, s *Store, stop <-chan struct{}) error {
	for i := base.RaftIndex(x.saved.Load()) + 1; i < 5000 || stop != nil; i++ {
		select {
		case <-stop:
			return nil
		default:
		}
		if err := x.save(t, s, i); err != nil {
			return err
		}
		if err := x.apply(t, s, i); err != nil {
			return err
		}
		if i%30 == 0 {
			x.first.Store(uint64(i - 9))
			if err := s.RemoveLogTo(x.id, 1, i-10); err != nil {
				return err
			}
		}
		if i%70 == 0 {
			p, err := s.Replicated(x.p)
			if err != nil {
				return err
			}
			if _, err := p.Compact(t.Context(), CompactOptions{}); err != nil {
				return err
			}
		}
	}
	return errors.New("the fault was never met")
}

// require checks the store's state after the failure, applies the rest of the log, and continues
// writing.
func (x *shardUnderLoad) require(t testing.TB, s *Store) {
	t.Helper()
	x.requireSaved(t, s, base.RaftIndex(x.saved.Load()))
}

// requireSaved is like require, given the last index known to be saved.
func (x *shardUnderLoad) requireSaved(t testing.TB, s *Store, saved base.RaftIndex) {
	t.Helper()
	first, last, err := s.LogBounds(x.id, 1)
	require.NoError(t, err)
	require.GreaterOrEqual(t, last, saved)
	require.LessOrEqual(t, first, base.RaftIndex(max(x.first.Load(), 1)))
	for i, e := range readLog(t, s, x.id, 1, first, last+1) {
		require.Equal(t, x.entry(t, first+base.RaftIndex(i)), e)
	}
	applied, err := s.AppliedIndex(x.id)
	require.NoError(t, err)
	require.LessOrEqual(t, applied, last)
	require.GreaterOrEqual(t, applied+1, first)
	for i := applied + 1; i <= last; i++ {
		require.NoError(t, x.apply(t, s, i))
	}
	p, err := s.Replicated(x.p)
	require.NoError(t, err)
	require.NoError(t, p.valid())
	require.Equal(t, base.Offset(last-1)*2, p.HighWatermark())
}

// TestRaftDiskFaults fails the disk at each kind of write, like TestDiskFaults, under load from
// several shards.
func TestRaftDiskFaults(t *testing.T) {
	for name, point := range faultPoints() {
		for i, cause := range []error{syscall.ENOSPC, syscall.EIO} {
			t.Run(fmt.Sprintf("%s/%v", name, cause), func(t *testing.T) {
				if i > 0 {
					testenv.SoakOnly(t, "takes seconds")
				}
				t.Parallel()
				testRaftDiskFault(t, point, cause, i == 1)
			})
		}
	}
}

func testRaftDiskFault(t *testing.T, point faultPoint, cause error, once bool) {
	disk := faultdisk.NewMem()
	var f faults
	o := db.Options{Dir: "log", FS: f.wrap(disk), MemTableBytes: smallMemTable, TailCacheBytes: 64 << 10, ApartBytes: point.apart}
	s, err := Open(o)
	require.NoError(t, err)
	var shards []*shardUnderLoad
	for i := range 3 {
		x := &shardUnderLoad{id: base.ShardID(16 + i), p: base.PartitionID(100 + i)}
		for i := base.RaftIndex(1); i < 20; i++ {
			require.NoError(t, x.save(t, s, i))
			require.NoError(t, x.apply(t, s, i))
		}
		shards = append(shards, x)
	}
	require.NoError(t, s.Flush())
	v, err := s.View(16)
	require.NoError(t, err)
	stream := export(t, s, 16)
	var hits atomic.Int64
	f.set(func(op errorfs.Op) error {
		if point.hit(op) && (hits.Add(1) == 1 || !once) {
			return cause
		}
		return nil
	})
	errs := make([]error, len(shards))
	var wg sync.WaitGroup
	for i, x := range shards {
		wg.Go(func() { errs[i] = x.run(t, s, nil) })
	}
	within(t, "the load", wg.Wait)
	for _, err := range errs {
		require.ErrorIs(t, err, storetype.ErrFailed)
		require.ErrorIs(t, err, cause)
	}
	within(t, "work after the failure", func() {
		require.ErrorIs(t, s.SaveLog([]LogUpdate{{Shard: 16, Replica: 1, State: []byte("s")}}), storetype.ErrFailed)
		_, err := s.BeginApply(16)
		require.ErrorIs(t, err, storetype.ErrFailed)
		_, err = importShard(s, 16, bytes.NewReader(stream), nil, nil)
		require.ErrorIs(t, err, storetype.ErrFailed)
		_, err = s.View(16)
		require.ErrorIs(t, err, storetype.ErrFailed)
		require.ErrorIs(t, s.RemoveLogTo(16, 1, 5), storetype.ErrFailed)
		require.ErrorIs(t, s.RemoveReplica(16, 1), storetype.ErrFailed)
		require.ErrorIs(t, s.RemoveShard(17), ErrReplicaExists)
		require.ErrorIs(t, s.SyncApplied(), storetype.ErrFailed)
		for _, x := range shards {
			p, err := s.Replicated(x.p)
			require.NoError(t, err)
			require.NotEmpty(t, values(t, p, p.LogStart()), "what was readable stays so")
			_, err = p.Compact(t.Context(), CompactOptions{})
			require.ErrorIs(t, err, storetype.ErrFailed)
		}
		require.NoError(t, v.Close())
	})
	within(t, "Close", func() { require.ErrorIs(t, s.Close(), storetype.ErrFailed) })

	f.hook.Store(nil)
	for _, percent := range []int{0, 50, 100} {
		crashed := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(1, 2))})
		s, err := Open(db.Options{Dir: "log", FS: crashed})
		require.NoError(t, err)
		for _, x := range shards {
			x.require(t, s)
		}
		require.NoError(t, s.Close())
	}
	s, err = Open(o)
	require.NoError(t, err)
	for _, x := range shards {
		x.require(t, s)
		_, last, err := s.LogBounds(x.id, 1)
		require.NoError(t, err)
		require.NoError(t, x.save(t, s, last+1))
		require.NoError(t, x.apply(t, s, last+1))
	}
	require.NoError(t, s.Close())
}

// TestCrashUnderRaftLoad simulates power losses while several shards concurrently save, apply,
// trim, truncate their logs and compact.
func TestCrashUnderRaftLoad(t *testing.T) {
	t.Parallel()
	for seed := range testenv.Size[uint64](2, 6) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		disk := faultdisk.NewMem()
		o := db.Options{Dir: "log", FS: disk, MemTableBytes: smallMemTable, TailCacheBytes: 64 << 10, ApartBytes: int(seed % 2)}
		s, err := Open(o)
		require.NoError(t, err)
		stop := make(chan struct{})
		var wg sync.WaitGroup
		var shards []*shardUnderLoad
		for i := range 4 {
			x := &shardUnderLoad{id: base.ShardID(16 + i), p: base.PartitionID(100 + i)}
			shards = append(shards, x)
			wg.Go(func() {
				if err := x.run(t, s, stop); err != nil {
					t.Error(err)
				}
			})
		}
		var crashed []*faultdisk.Mem
		var saved [][]base.RaftIndex
		for range 3 {
			until := shards[0].saved.Load() + 20 + rnd.Uint64N(60)
			begun := func(x *shardUnderLoad) bool { return x.saved.Load() > 0 }
			for (shards[0].saved.Load() < until || !begun(shards[1]) || !begun(shards[2]) || !begun(shards[3])) && !t.Failed() {
				runtime.Gosched()
			}
			var before []base.RaftIndex
			for _, x := range shards {
				before = append(before, base.RaftIndex(x.saved.Load()))
			}
			crashed = append(crashed, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rnd.IntN(3) * 50, RNG: rnd}))
			saved = append(saved, before)
		}
		close(stop)
		within(t, "the load", wg.Wait)
		require.NoError(t, s.Close())
		for i, fs := range crashed {
			o.FS = fs
			s, err := Open(o)
			require.NoError(t, err)
			for j, x := range shards {
				x.requireSaved(t, s, saved[i][j])
			}
			require.NoError(t, s.Close())
		}
	}
}

// An import that a disk failure interrupts can be repeated.
func TestImportOnAFailingDisk(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := newReplica(t, source, 16)
	r.create(7)
	for range 100 {
		r.mustAppend(7, strings.Repeat("x", 40_000))
	}
	stream := export(t, source, 16)
	for n := 0; n < 12; n += testenv.Size(3, 1) {
		disk := faultdisk.NewMem()
		var f faults
		s, err := Open(db.Options{Dir: "log", FS: f.wrap(disk), MemTableBytes: smallMemTable})
		require.NoError(t, err)
		old := newReplica(t, s, 16)
		old.create(7)
		old.mustAppend(7, "old")
		var hits atomic.Int64
		f.set(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFilePreallocate && hits.Add(1) > int64(n*n) {
				return syscall.EIO
			}
			return nil
		})
		within(t, "importing", func() {
			_, err = importShard(s, 16, bytes.NewReader(stream), nil, nil)
			if err == nil {
				err = s.Flush()
			}
		})
		switch {
		case s.Failure() != nil:
			require.ErrorIs(t, err, storetype.ErrFailed, "after %d writes", n*n)
		case err != nil: // staging already failed
			require.ErrorIs(t, err, syscall.EIO, "after %d writes", n*n)
			require.Equal(t, []string{"old"}, values(t, old.partition(7), 0))
		}
		within(t, "closing", func() { _ = s.Close() })
		s = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{}))
		applied, err := s.AppliedIndex(16)
		require.NoError(t, err)
		require.Contains(t, []base.RaftIndex{0, 1, 2, r.last}, applied)
		if applied < r.last {
			_, err = importShard(s, 16, bytes.NewReader(stream), nil, nil)
			require.NoError(t, err)
		}
		require.Equal(t, contentKeys(t, source), contentKeys(t, s))
	}
}

// A reader must not mistake a partition that is being removed for one emptied by compaction,
// because it would skip to the end.
func TestReadWhileAShardIsRemoved(t *testing.T) {
	fs := db.NewMemFS()
	s := openMem(t, fs)
	r := newReplica(t, s, 16)
	r.create(7)
	r.mustAppend(7, "a")
	r.mustAppend(7, "b")
	require.NoError(t, s.Close())

	var f faults
	s, err := Open(db.Options{Dir: "log", FS: f.wrap(fs)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	p, err := s.Replicated(7)
	require.NoError(t, err)
	require.NoError(t, s.RemoveReplica(16, 1))
	var read storetype.Fetch
	require.NoError(t, p.Read(&read, 0, 1000))
	require.Len(t, read.Batches, 2)

	slow := make(chan struct{})
	f.set(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo {
			<-slow
		}
		return nil
	})
	removed := make(chan error, 1)
	go func() { removed <- s.RemoveShard(16) }()
	for err == nil && len(read.Batches) == 2 { // until the removal is visible
		err = p.Read(&read, 0, 1000)
	}
	close(slow)
	require.NoError(t, <-removed)
	require.False(t, err == nil && len(read.Batches) == 0, "nothing up to %d, and no error", read.HighWatermark)
}
