package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

// spillFiles returns the paths of the temporary files in a store's directory.
func spillFiles(t testing.TB, fsys db.FS, dir string) (paths []string) {
	t.Helper()
	names, err := fsys.List(fsys.PathJoin(dir, db.StagedRoot))
	if !errors.Is(err, fs.ErrNotExist) {
		require.NoError(t, err)
	}
	slices.Sort(names)
	for _, name := range names {
		paths = append(paths, fsys.PathJoin(dir, db.StagedRoot, name))
	}
	return paths
}

// appendKeys appends one record for each key in [from, to).
func appendKeys(t testing.TB, p *Partition, from, to, perBatch int, value string) {
	t.Helper()
	var records []keyValue
	for key := from; key < to; key++ {
		if records = append(records, keyValue{key: fmt.Sprint("key-", key), value: value}); len(records) == perBatch || key == to-1 {
			appendTo(t, p, keyed(t, nobody, 10, records...))
			records = records[:0]
		}
	}
}

// readCountingFS counts the bytes that are read from the value log and from temporary files.
type readCountingFS struct {
	db.FS
	batches, spilled atomic.Int64
}

type readCountingFile struct {
	vfs.File
	bytes *atomic.Int64
}

func (f readCountingFile) ReadAt(p []byte, at int64) (int, error) {
	f.bytes.Add(int64(len(p)))
	return f.File.ReadAt(p, at)
}

func (c *readCountingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := c.FS.Open(name, opts...)
	if err == nil && strings.HasSuffix(name, vlog.Suffix) {
		f = readCountingFile{f, &c.batches}
	}
	return f, err
}

func (c *readCountingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := c.FS.Create(name, category)
	if err == nil && strings.Contains(name, db.StagedRoot) {
		f = readCountingFile{f, &c.spilled}
	}
	return f, err
}

// TestCompactIsLinear counts the bytes that the file system delivers, without and with a compacted part.
func TestCompactIsLinear(t *testing.T) {
	testenv.Sequential(t)
	const capacity, memory = 200, 302 * 24
	for _, keys := range []int{capacity, 10 * capacity, 100 * capacity} {
		t.Run(fmt.Sprint(keys), func(t *testing.T) {
			disk := &readCountingFS{FS: db.NewMemFS()}
			s, p := openPartition(t, db.Options{FS: disk, ApartBytes: 1})
			value := strings.Repeat("v", 250)
			for _, written := range []int{keys, keys / 2} {
				appendKeys(t, p, 0, written, 50, value)
				size := p.SizeBytes()
				disk.batches.Store(0)
				disk.spilled.Store(0)
				st, err := p.Compact(t.Context(), CompactOptions{Now: 1000, MemoryBytes: memory})
				require.NoError(t, err)
				t.Logf("%d bytes: %+v", size, st)
				require.EqualValues(t, keys, p.Records())
				require.Equal(t, disk.batches.Load(), st.BytesRead)
				require.Equal(t, disk.spilled.Load(), st.SpillBytesRead)
				require.LessOrEqual(t, st.BytesRead, 2*size)
				require.LessOrEqual(t, st.BytesRead+st.SpillBytesRead, size*5/2)
				require.Equal(t, keys > capacity, st.SpillBytesWritten > 0)
			}
			_, err := disk.Stat(disk.PathJoin("log", db.StagedRoot))
			require.Equal(t, keys > capacity, err == nil, "keys that fit need no directory")
			require.Empty(t, spillFiles(t, disk, "log"))
			require.NoError(t, s.Close())
		})
	}
}

// TestSpillMetamorphic is TestRowsMetamorphic with more keys than the key map holds, and with
// compactions that are interrupted.
func TestSpillMetamorphic(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		x := &txnRun{t: t, r: rand.New(rand.NewPCG(seed, 4)), disk: faultdisk.NewMem(), now: time.UnixMilli(1_700_000_000_000), keys: 150}
		x.m.producers = map[int64]*txnModelProducer{}
		x.opts = db.Options{Dir: "log", Clock: fakeclock.StoppedAt(x.now), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, ApartBytes: []int{0, 200}[x.r.IntN(2)]}
		x.open(x.disk)
		spilled := int64(0)
		for range *metaSteps / 80 {
			x.keepRows()
			for range 70 {
				x.append()
			}
			spilled += x.compactInterrupted() + x.compactInterrupted()
		}
		require.Positive(t, spilled)
		x.ok(x.s.Close())
	})
}

// compactInterrupted compacts in small chunks, and disturbs the compaction between two of them. It
// returns the bytes spilled.
func (x *txnRun) compactInterrupted() int64 {
	x.now = x.now.Add(time.Duration(x.r.IntN(3000)) * time.Millisecond)
	ctx, cancel := context.WithCancel(x.t.Context())
	defer cancel()
	var crashed *faultdisk.Mem
	crash := func() {
		x.say("crash")
		crashed = x.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[x.r.IntN(3)], RNG: rand.New(rand.NewPCG(x.r.Uint64(), 1))})
		cancel()
	}
	ops := []weighted{{600, func() {}}, {10, x.append}, {4, x.trim}, {4, x.flipSpilledBit}, {4, cancel}, {4, crash}}
	// A record may be superseded by any stable one, even if the compaction does not get that far.
	x.m.compactedTo = max(x.m.compactedTo, x.m.stable())
	st, err := x.p.Compact(ctx, CompactOptions{
		Now: x.now.UnixMilli(), DeleteRetention: time.Duration(x.r.IntN(3000)) * time.Millisecond, MemoryBytes: 1,
		chunkBytes: int64(500 + x.r.IntN(4000)),
		Pace:       func(context.Context, CompactStats) error { pickWeighted(x.r, ops)(); return nil },
	})
	x.say("compacted at %d: %+v, %v", x.now.UnixMilli(), st, err)
	if !errors.Is(err, context.Canceled) {
		x.ok(err)
		require.GreaterOrEqual(x.t, st.CompactedTo, x.m.compactedTo)
	}
	if crashed != nil {
		x.ok(x.s.Close())
		x.open(crashed)
	}
	require.Empty(x.t, spillFiles(x.t, x.disk, "log"))
	x.checkAll()
	x.checkCompactedTo()
	return st.SpillBytesWritten
}

func (x *txnRun) flipSpilledBit() {
	for _, path := range spillFiles(x.t, x.disk, "log") {
		f, err := x.disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		x.ok(err)
		info, err := f.Stat()
		x.ok(err)
		if info.Size() > 0 {
			b, at := []byte{0}, x.r.Int64N(info.Size())
			x.say("flip byte %d of %s", at, path)
			_, err = f.ReadAt(b, at)
			x.ok(err)
			b[0] ^= 1 << x.r.IntN(8)
			_, err = f.WriteAt(b, at)
			x.ok(err)
		}
		x.ok(f.Close())
	}
}

// checkCompactedTo checks that keys are unique below CompactedTo, that no record is missing from there
// on, and that no deleted key has come back.
func (x *txnRun) checkCompactedTo() {
	got, _, err := readCommitted(x.p, x.m.start, 1<<20)
	x.ok(err)
	want := slices.DeleteFunc(x.m.committed(), func(r keyValue) bool { return r.offset < x.m.start })
	split := func(log []keyValue) (state map[string]keyValue, duplicates int, rest []keyValue) {
		state = map[string]keyValue{}
		for _, r := range log {
			if r.offset >= x.p.CompactedTo() {
				rest = append(rest, r)
			} else if _, ok := state[r.key]; ok {
				duplicates++
			}
			state[r.key] = r
		}
		maps.DeleteFunc(state, func(_ string, r keyValue) bool { return r.value == "-" })
		return state, duplicates, rest
	}
	gotState, duplicates, gotRest := split(got)
	wantState, _, wantRest := split(want)
	if duplicates > 0 || !slices.Equal(gotRest, wantRest) || !maps.Equal(gotState, wantState) {
		x.ok(fmt.Errorf("compacted to %d: %d duplicates below; %d records from there on, want %d; %d keys, want %d",
			x.p.CompactedTo(), duplicates, len(gotRest), len(wantRest), len(gotState), len(wantState)))
	}
}

// twoVersions appends 300 keys twice. The returned function checks that only the second versions remain.
func twoVersions(t *testing.T, p *Partition) (check func(*Partition)) {
	appendKeys(t, p, 0, 300, 10, "old")
	appendKeys(t, p, 0, 300, 10, "new")
	want := readAll(t, p, 300)
	return func(p *Partition) {
		t.Helper()
		require.Equal(t, want, readAll(t, p, 0))
		require.NoError(t, p.store.Failure())
		require.Empty(t, spillFiles(t, p.store.FS(), "log"))
	}
}

func TestCompactContinuesWithoutTemporaryFiles(t *testing.T) {
	for name, kind := range map[string]errorfs.OpKind{
		"mkdir": errorfs.OpMkdirAll, "create": errorfs.OpCreate, "write": errorfs.OpFileWrite, "read": errorfs.OpFileReadAt,
	} {
		t.Run(name, func(t *testing.T) {
			var logged bytes.Buffer
			s, p := openPartition(t, db.Options{
				Logger: slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn})),
				FS: errorfs.Wrap(db.NewMemFS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == kind && strings.Contains(op.Path, db.StagedRoot) {
						return syscall.EIO
					}
					return nil
				})),
			})
			check := twoVersions(t, p)
			require.Greater(t, compact(t, p, CompactOptions{Now: 1000, MemoryBytes: 4 << 10}).Rounds, 1)
			check(p)
			require.NoError(t, s.Close())
			require.Equal(t, 1, strings.Count(logged.String(), "compaction cannot use temporary files"))
		})
	}
}

func TestCompactOnFullDisk(t *testing.T) {
	for _, fillsLater := range []bool{false, true} {
		t.Run(fmt.Sprint("later=", fillsLater), func(t *testing.T) {
			disk := quotaDisk(64 << 20)
			s, p := openPartition(t, db.Options{FS: disk.FS(), GuardSpace: true})
			check := twoVersions(t, p)
			if !fillsLater {
				disk.Occupy()
			}
			st := compact(t, p, CompactOptions{Now: 1000, MemoryBytes: 4 << 10, chunkBytes: 1 << 10, Pace: func(_ context.Context, st CompactStats) error {
				if fillsLater && st.SpillBytesWritten > 0 && st.Rounds == 0 {
					disk.Occupy()
				}
				return nil
			}})
			require.Greater(t, st.Rounds, 1)
			require.Equal(t, fillsLater, st.SpillBytesWritten > 0)
			check(p)
			disk.Vacate()
			require.NoError(t, s.Close())
		})
	}
}

// TestTemporaryFilesAreRemoved ends a compaction in each way while it has a temporary file.
func TestTemporaryFilesAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.NewMem()
		s, p := openPartition(t, db.Options{FS: disk})
		check := twoVersions(t, p)
		var crashed *faultdisk.Mem
		closed := make(chan error, 1)
		_, err := p.Compact(t.Context(), CompactOptions{Now: 1000, MemoryBytes: 1, Pace: func(context.Context, CompactStats) error {
			require.NotEmpty(t, spillFiles(t, disk, "log"))
			require.NoError(t, s.Checkpoint("copy"))
			require.Empty(t, spillFiles(t, disk, "copy"))
			crashed = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
			go func() { closed <- s.Close() }()
			synctest.Wait()
			require.Empty(t, closed, "Close waits for the removal")
			return nil
		}})
		require.ErrorIs(t, err, storetype.ErrClosed)
		require.NoError(t, <-closed)
		require.Empty(t, spillFiles(t, disk, "log"))

		require.NotEmpty(t, spillFiles(t, crashed, "log"))
		s, p = openPartition(t, db.Options{FS: crashed})
		require.Empty(t, spillFiles(t, crashed, "log"))
		compact(t, p, CompactOptions{Now: 1000, MemoryBytes: 1})
		check(p)
		require.NoError(t, s.Close())
	})
}

// A trim or drop does not wait for a compaction, which then stops reading.
func TestRemovalOvertakesCompaction(t *testing.T) {
	for _, want := range []error{nil, storetype.ErrPartitionDropped} {
		s, p := openPartition(t, db.Options{})
		twoVersions(t, p)
		var read int64
		st, err := p.Compact(t.Context(), CompactOptions{Now: 1000, MemoryBytes: 1, chunkBytes: 1, Pace: func(_ context.Context, st CompactStats) error {
			if read > 0 || st.SpillBytesWritten == 0 {
				return nil
			}
			if read = st.BytesRead; want == nil {
				return p.TrimTo(p.HighWatermark())
			}
			return s.Update(func(tx *Tx) error { return tx.DropPartition(p) })
		}})
		require.ErrorIs(t, err, want)
		require.Equal(t, read, st.BytesRead)
		require.Zero(t, st.SpillBytesRead)
		require.Empty(t, spillFiles(t, s.FS(), "log"))
		require.NoError(t, s.Close())
	}
}

// A long compaction records its progress and its garbage with each chunk, and keeps a tombstone for
// DeleteRetention from when it reaches it.
func TestLongCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := openPartition(t, db.Options{})
		appendKeys(t, p, 0, 20, 1, "old")
		appendKeys(t, p, 10, 11, 1, "-")
		appendKeys(t, p, 20, 21, 1, "last")
		var reached []base.Offset
		compact(t, p, CompactOptions{DeleteRetention: 5 * time.Hour, chunkBytes: 1, Pace: func(_ context.Context, st CompactStats) error {
			time.Sleep(time.Hour)
			reached = append(reached, p.CompactedTo())
			require.Equal(t, st.BytesRemoved+st.BytesWritten, s.GarbageBytes())
			return nil
		}})
		require.Len(t, slices.Compact(reached), 23)
		require.Zero(t, compact(t, p, CompactOptions{}).Tombstones)
		time.Sleep(3 * time.Hour)
		require.EqualValues(t, 1, compact(t, p, CompactOptions{}).Tombstones)
		require.NoError(t, s.Close())
	})
}

// BenchmarkCompactManyKeys compacts nine million keys, ten times what the default key map holds. It needs
// 700 MB of disk space.
func BenchmarkCompactManyKeys(b *testing.B) {
	const keys = 9_000_000
	value := strings.Repeat("v", 40)
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}
	for b.Loop() {
		b.StopTimer()
		s, err := Open(db.Options{Dir: b.TempDir()})
		require.NoError(b, err)
		p, err := s.Partition(1)
		require.NoError(b, err)
		appendKeys(b, p, 0, keys, 10_000, value)
		appendKeys(b, p, 0, keys/100, 10_000, value)
		size, before, peak := float64(p.SizeBytes()), heap(), 0.0
		b.StartTimer()
		st, err := p.Compact(b.Context(), CompactOptions{Pace: func(context.Context, CompactStats) error {
			b.StopTimer()
			peak = max(peak, heap()-before)
			b.StartTimer()
			return nil
		}})
		require.NoError(b, err)
		require.EqualValues(b, keys, p.Records())
		b.ReportMetric(size/(1<<20), "partition-MiB")
		b.ReportMetric(float64(st.BytesRead)/size, "reads/byte")
		b.ReportMetric(float64(st.SpillBytesRead)/keys, "spill-read-B/key")
		b.ReportMetric(float64(st.SpillBytesWritten)/keys, "spill-written-B/key")
		b.ReportMetric(peak, "live-heap-MiB")
		require.NoError(b, s.Close())
	}
}
