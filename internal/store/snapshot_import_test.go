package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"strings"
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
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/test/golden"
	"github.com/leatlog/leat/internal/test/testenv"
)

// export returns the output of ExportShard.
func export(t testing.TB, s *Store, id base.ShardID) []byte {
	t.Helper()
	v, err := s.View(id)
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, v.ExportShard(&out, nil, nil))
	require.NoError(t, v.Close())
	return out.Bytes()
}

// importShard stages a stream and installs it.
func importShard(s *Store, id base.ShardID, r io.Reader, progress func(int64), stop <-chan struct{}) (base.RaftIndex, error) {
	applied, _, err := s.StageShard(id, r, progress, stop)
	if err != nil {
		return 0, err
	}
	return applied, s.InstallShard(id, applied)
}

func hashOf(t testing.TB, s *Store, id base.ShardID, compacted func(base.PartitionID) bool) (sum [32]byte) {
	t.Helper()
	sum, _, err := s.ShardHash(id, compacted)
	require.NoError(t, err)
	return sum
}

// contentKeys returns all keys and values of replicated partitions, except data that no index entry
// refers to.
func contentKeys(t testing.TB, s *Store) map[string]string {
	t.Helper()
	out := map[string]string{}
	used := map[string]bool{}
	it, err := s.KV().NewIter(nil)
	require.NoError(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if k := it.Key(); k[0] == keys.KindIndex {
			var e layout.IndexEntry
			require.NoError(t, e.Decode(it.Value()))
			used[string(keys.Position(keys.EntryPartition(k), e.Position))] = true
		}
	}
	for ok := it.First(); ok; ok = it.Next() {
		k := string(it.Key())
		switch k[0] {
		case keys.KindMeta, keys.KindRaftMeta, keys.KindRaftEntry, keys.KindDeferred:
			continue
		case keys.KindProducers:
			if id := keys.EntryPartition(it.Key()); k == string(keys.Revisit(id)) || k == string(keys.Tombstones(id)) || k == string(keys.StateCopy(id)) {
				continue // describes this replica's compaction
			}
		case keys.KindData:
			if !used[k] {
				continue
			}
		}
		out[k] = string(it.Value())
	}
	require.NoError(t, it.Close())
	return out
}

// filledShard returns a shard with every kind of data that an export must include or omit.
func filledShard(t testing.TB, s *Store) *replica {
	r := newReplica(t, s, 16)
	r.create(7, 8, 9, 10)
	for i := range int32(6) {
		// Each batch has two records, so every second sequence is rejected.
		_, _, err := r.append(7, sealed(t, 5, 0, i, r.now, fmt.Sprint("seven", i), strings.Repeat("x", 9000)))
		require.Equal(t, i%2 == 1, errors.Is(err, storetype.ErrOutOfOrderSequence), "%v", err)
		_, _, err = r.append(7, sealed(t, 6, 0, 2*i, r.now, fmt.Sprint("seven", i), strings.Repeat("x", 70_000*int(i%2))))
		require.NoError(t, err)
		r.mustAppend(8, fmt.Sprint("eight", i))
	}
	_, _, err := r.append(99, sealed(t, -1, -1, -1, 1, "refused"))
	require.ErrorIs(t, err, ErrUnknownPartition)
	r.mustAppend(9, "dropped")
	r.trim(8, 3)
	r.save(0, nil)
	r.apply(func(a *Apply) {
		require.NoError(t, a.DropPartition(9, r.last))
		require.NoError(t, a.Set("k", []byte("v")))
		require.NoError(t, a.Set("empty", nil))
	})
	return r
}

func TestExportImport(t *testing.T) {
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := filledShard(t, source)
	var progress []int64
	v, err := source.View(16)
	require.NoError(t, err)
	require.Equal(t, r.last, v.Applied())
	at := r.last
	want := contentKeys(t, source)
	sum := hashOf(t, source, 16, nil)
	// Changes after the View was created are not exported.
	r.mustAppend(8, "later")
	r.trim(7, 2)
	r.mustAppend(7, "later")
	require.NoError(t, source.RemoveLogTo(16, 1, r.last))
	var stream bytes.Buffer
	require.NoError(t, v.ExportShard(&stream, func(n int64) { progress = append(progress, n) }, nil))
	require.IsIncreasing(t, progress)
	require.Equal(t, int64(stream.Len()), progress[len(progress)-1])
	again, err := v.Hash(nil)
	require.NoError(t, err)
	require.Equal(t, sum, again)
	stop := make(chan struct{})
	close(stop)
	require.ErrorIs(t, v.ExportShard(io.Discard, nil, stop), ErrStopped)
	full := errors.New("full")
	require.ErrorIs(t, v.ExportShard(failingWriter{full}, nil, nil), full)
	require.NoError(t, v.Close())
	require.NoError(t, v.Close())
	require.ErrorIs(t, v.ExportShard(io.Discard, nil, nil), storetype.ErrClosed)
	_, err = v.Hash(nil)
	require.ErrorIs(t, err, storetype.ErrClosed)

	// Import into an empty store, and over other data.
	for _, before := range []func(s *Store){
		func(*Store) {},
		func(s *Store) {
			r := newReplica(t, s, 16)
			r.create(7, 20)
			r.mustAppend(7, "old")
			r.mustAppend(20, "gone")
			r.save(0, nil)
			r.apply(func(a *Apply) { require.NoError(t, a.Set("old", nil)) })
		},
	} {
		disk := faultdisk.NewMem()
		s := openMem(t, disk)
		before(s)
		watched, err := s.Replicated(7)
		if err == nil {
			require.Equal(t, []string{"old"}, values(t, watched, 0))
		}
		// Raft records the snapshot first, and already has later entries.
		tailBatch := sealed(t, -1, -1, -1, 1, "tail")
		saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: at, SnapshotInstalled: true,
			Entries: []LogEntry{{Index: at + 1, Partition: 8, Payload: tailBatch.Batch}}})
		var got []int64
		applied, err := importShard(s, 16, bytes.NewReader(stream.Bytes()), func(n int64) { got = append(got, n) }, nil)
		require.NoError(t, err)
		require.Equal(t, at, applied)
		require.Equal(t, int64(stream.Len()), got[len(got)-1])
		check := func(s *Store) {
			t.Helper()
			require.Equal(t, want, contentKeys(t, s))
			require.Equal(t, sum, hashOf(t, s, 16, nil))
			require.Equal(t, stream.Bytes(), export(t, s, 16))
			for _, id := range []base.PartitionID{7, 8, 10} {
				p, err := s.Replicated(id)
				require.NoError(t, err)
				require.NoError(t, p.valid())
			}
			require.Len(t, readLog(t, s, 16, 1, at+1, at+9), 1)
		}
		check(s)
		if watched != nil {
			require.NoError(t, watched.valid())
			require.Equal(t, "seven0", values(t, watched, 0)[0])
		}
		_, err = s.Replicated(20)
		require.ErrorIs(t, err, ErrUnknownPartition)
		crashed := openMem(t, disk.CrashClone(vfs.CrashCloneCfg{}))
		check(crashed)
		// The shard continues from the snapshot.
		for _, s := range []*Store{s, crashed} {
			r := newReplica(t, s, 16)
			require.Equal(t, at, r.applied())
			r.apply(func(a *Apply) {
				o, _, err := a.Append(r.command(8, at+1, tailBatch))
				require.NoError(t, err)
				require.Equal(t, base.Offset(6), o)
			})
			require.Equal(t, "tail", values(t, r.partition(8), 6)[0])
			_, dup, err := r.append(7, sealed(t, 5, 0, 0, r.now, "seven0", strings.Repeat("x", 9000)))
			require.NoError(t, err)
			require.True(t, dup)
		}
		_, err = importShard(s, 16, bytes.NewReader(stream.Bytes()), nil, nil)
		require.ErrorIs(t, err, ErrAppliedRegressed)
		newReplica(t, s, 16).mustAppend(8, "unharmed")
		_, err = importShard(s, 17, bytes.NewReader(stream.Bytes()), nil, nil)
		require.ErrorIs(t, err, storetype.ErrCorrupt, "of another shard")
	}
}

type failingWriter struct{ err error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.err }

// stagedNames lists the staging directory.
func stagedNames(t testing.TB, s *Store) []string {
	t.Helper()
	names, err := s.fs.List(s.fs.PathJoin(s.opts.Dir, db.StagedRoot))
	if !errors.Is(err, os.ErrNotExist) {
		require.NoError(t, err)
	}
	return names
}

// A stream truncated at any point leaves the shard unchanged and nothing staged, also after a
// crash.
func TestInterruptedStaging(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := filledShard(t, source)
	stream := export(t, source, 16)
	want := contentKeys(t, source)
	rnd := rand.New(rand.NewPCG(1, 2))
	for i := 0; i < 40; i += testenv.Size(4, 1) {
		disk := faultdisk.NewMem()
		s := openMem(t, disk)
		old := newReplica(t, s, 16)
		old.create(7, 30)
		old.mustAppend(7, "old")
		require.NoError(t, s.SyncApplied())
		cut := rnd.IntN(len(stream))
		if i < 20 {
			cut = i * 4
		}
		stop := make(chan struct{})
		in := io.Reader(bytes.NewReader(stream[:cut]))
		cause := io.ErrUnexpectedEOF
		if i%3 == 2 {
			in, cause = io.MultiReader(in, readerFunc(func([]byte) (int, error) { close(stop); return 0, io.EOF }), bytes.NewReader(stream[cut:])), ErrStopped
			if cut >= len(stream)-frameHeaderLen-2 {
				continue
			}
		}
		_, _, err := s.StageShard(16, in, nil, stop)
		require.ErrorIs(t, err, cause, "cut at %d", cut)
		require.Empty(t, stagedNames(t, s))
		require.ErrorIs(t, s.InstallShard(16, r.last), ErrNotStaged)
		check := func(s *Store) {
			t.Helper()
			r := newReplica(t, s, 16)
			require.Equal(t, base.RaftIndex(2), r.applied())
			require.Equal(t, []string{"old"}, values(t, r.partition(7), 0))
		}
		check(s)
		s = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rnd}))
		check(s)
		require.Empty(t, stagedNames(t, s))
		applied, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
		require.NoError(t, err)
		require.Equal(t, r.last, applied)
		require.Empty(t, stagedNames(t, s))
		require.Equal(t, want, contentKeys(t, s))
		require.Equal(t, stream, export(t, s, 16))
		data := 0
		for k := range want {
			if k[0] == keys.KindData {
				data++
			}
		}
		require.Equal(t, data, countKeys(t, s, keys.KindData), "nothing is left of what was there")
	}
}

// After a disk failure at any point of an install, the shard has its old data, reports an
// incomplete import, or has all the new data. The install can be repeated from the staged data.
func TestInterruptedInstall(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := filledShard(t, source)
	stream := export(t, source, 16)
	want := contentKeys(t, source)
	rnd := rand.New(rand.NewPCG(3, 4))
	seen := map[base.RaftIndex]bool{}
	for n := range 40 {
		disk := faultdisk.NewMem()
		var f faults
		s, err := Open(db.Options{Dir: "log", FS: f.wrap(disk), MemTableBytes: smallMemTable})
		require.NoError(t, err)
		old := newReplica(t, s, 16)
		old.create(7, 30)
		old.mustAppend(7, "old")
		p := old.partition(7)
		// Raft records the snapshot before it is installed.
		saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: r.last + 1, SnapshotInstalled: true, Sync: true})
		applied, fresh, err := s.StageShard(16, bytes.NewReader(stream), nil, nil)
		require.NoError(t, err)
		require.True(t, fresh)
		require.Equal(t, r.last, applied)
		// Stage again, as if the first snapshot reference was lost.
		_, fresh, err = s.StageShard(16, bytes.NewReader(stream), nil, nil)
		require.NoError(t, err)
		require.False(t, fresh)
		require.Len(t, stagedNames(t, s), 1)
		again := readerFunc(func([]byte) (int, error) {
			_, _, err := s.StageShard(16, bytes.NewReader(stream), nil, nil)
			require.ErrorIs(t, err, ErrShardStaging)
			return 0, io.ErrUnexpectedEOF
		})
		_, _, err = s.StageShard(16, io.MultiReader(bytes.NewReader(stream[:40]), again), nil, nil)
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		var hits atomic.Int64
		f.set(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFilePreallocate && hits.Add(1) > int64(n) {
				return syscall.EIO
			}
			return nil
		})
		within(t, "installing", func() { err = s.InstallShard(16, applied) })
		if err != nil {
			require.ErrorIs(t, err, storetype.ErrFailed, "after %d writes", n)
			if newReplica(t, s, 16).applied() == 0 {
				require.ErrorIs(t, p.Read(&storetype.Fetch{}, 0, 1), storetype.ErrShardImporting)
				_, _, err = p.OffsetForTime(0, 0)
				require.ErrorIs(t, err, storetype.ErrShardImporting)
			}
		}
		within(t, "closing", func() { _ = s.Close() })
		s = openMem(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd}))
		after := newReplica(t, s, 16)
		at := after.applied()
		seen[at] = true
		switch at {
		case 0:
			_, err = s.BeginApply(16)
			require.ErrorIs(t, err, storetype.ErrShardImporting)
			_, err = s.View(16)
			require.ErrorIs(t, err, storetype.ErrShardImporting)
			_, err = s.Replicated(7)
			require.Error(t, err)
		case 2:
			require.Equal(t, []string{"old"}, values(t, after.partition(7), 0))
		default:
			require.Equal(t, r.last, at)
		}
		if at < r.last {
			require.NoError(t, s.InstallShard(16, applied))
		}
		require.NoError(t, s.InstallShard(16, applied), "again")
		require.Equal(t, want, contentKeys(t, s))
		require.Equal(t, stream, export(t, s, 16))
		require.Empty(t, stagedNames(t, s))
	}
	require.Len(t, seen, 3, "every state was seen")
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// Every flipped bit is detected, without a panic.
func TestImportDetectsCorruption(t *testing.T) {
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := newReplica(t, source, 16)
	r.create(7)
	r.mustAppend(7, "a")
	stream := export(t, source, 16)
	s := openMem(t, db.NewMemFS())
	for i := range stream {
		bad := bytes.Clone(stream)
		bad[i] ^= 1 << (i % 8)
		_, err := importShard(s, 16, bytes.NewReader(bad), nil, nil)
		if !errors.Is(err, storetype.ErrCorrupt) && !errors.Is(err, storetype.ErrNewerFormat) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("byte %d: %v", i, err)
		}
	}
	_, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)

	// A partition id that is in use.
	for _, use := range []func(s *Store){
		func(s *Store) { newReplica(t, s, 17).create(7) },
		func(s *Store) {
			p, err := s.Partition(7)
			require.NoError(t, err)
			appendTo(t, p, sealed(t, -1, -1, -1, 1, "alone"))
		},
	} {
		s := openMem(t, db.NewMemFS())
		use(s)
		before := keysOf(t, s, 7)
		_, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
		require.ErrorIs(t, err, ErrPartitionExists)
		require.Equal(t, before, keysOf(t, s, 7))
	}
}

// keysOf returns the keys of one partition.
func keysOf(t testing.TB, s *Store, id base.PartitionID) (out []string) {
	t.Helper()
	it, err := s.KV().NewIter(nil)
	require.NoError(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if k := it.Key(); len(k) >= keys.PartitionLen && k[0] != keys.KindMeta && keys.EntryPartition(k) == id {
			out = append(out, string(k)+string(it.Value()))
		}
	}
	require.NoError(t, it.Close())
	return out
}

// A stream exported by one version must be importable by the next.
func TestGoldenStream(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	r.now = 1_700_000_000_000
	r.create(7, 8)
	_, _, err := r.append(7, sealed(t, 5, 0, 0, 1_600_000_000_000, "a", "b"))
	require.NoError(t, err)
	r.mustAppend(7, "c")
	r.trim(7, 2)
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.Set("k", []byte("v"))) })
	stream := export(t, s, 16)
	golden.Hex(t, "shard-stream", stream)
	to := openMem(t, db.NewMemFS())
	_, err = importShard(to, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	require.Equal(t, contentKeys(t, s), contentKeys(t, to))
}

// FuzzImport checks that no stream causes a panic, or an allocation based only on a declared
// length.
func FuzzImport(f *testing.F) {
	source, err := Open(db.Options{Dir: "log", FS: withWindowsRules(db.NewMemFS())})
	require.NoError(f, err)
	r := newReplica(f, source, 16)
	r.create(7, 8)
	r.mustAppend(7, "a", "b")
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(f, a.Set("k", []byte("v"))) })
	stream := export(f, source, 16)
	require.NoError(f, source.Close())
	f.Add(stream)
	// Only the frame bodies, so that the fuzzer can mutate them without breaking checksums.
	rest := stream[len(streamMagic)+1:]
	var bodies []byte
	for len(rest) > 0 {
		n := frameHeaderLen + int(binary.BigEndian.Uint32(rest[1:]))
		bodies = append(append(bodies, rest[0], byte(n-frameHeaderLen), byte((n-frameHeaderLen)>>8)), rest[frameHeaderLen:n]...)
		rest = rest[n:]
	}
	f.Add(bodies)
	f.Add([]byte{1, 0xff, 0xff, 1, 2})
	f.Fuzz(func(t *testing.T, b []byte) {
		s := openMem(t, db.NewMemFS())
		in := append([]byte(nil), b...)
		if !bytes.HasPrefix(b, []byte(streamMagic)) {
			in = append([]byte(streamMagic), streamVersion)
			for len(b) >= 3 {
				n := min(int(b[1])|int(b[2])<<8, len(b)-3)
				var out bytes.Buffer
				_ = (&frameWriter{w: &out}).frame(b[0], append(newFrame(nil), b[3:3+n]...))
				in = append(in, out.Bytes()...)
				b = b[3+n:]
			}
		}
		var applied base.RaftIndex
		var err error
		if grown := alloctest.Of(func() { applied, err = importShard(s, 16, bytes.NewReader(in), nil, nil) }); grown > 16<<20+uint64(len(in))*100 {
			t.Fatalf("%d bytes made the import allocate %d", len(in), grown)
		}
		if err != nil {
			return
		}
		v, err := s.View(16)
		if err != nil || v.Applied() != applied {
			t.Fatalf("imported %d: %v", applied, err)
		}
		if err := v.ExportShard(io.Discard, nil, nil); err != nil {
			t.Fatal(err)
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// Compaction leaves batches that the Raft log needs as proposed, and replicas that compacted
// differently have equal hashes.
func TestReplicatedCompaction(t *testing.T) {
	t.Parallel()
	fs := db.NewMemFS()
	s := openMem(t, fs)
	r := newReplica(t, s, 16)
	r.create(7)
	add := func(records ...keyValue) {
		t.Helper()
		_, _, err := r.append(7, keyed(t, nobody, r.now, records...))
		require.NoError(t, err)
	}
	for i := range 20 {
		add(keyValue{key: "a", value: fmt.Sprint(i)}, keyValue{key: fmt.Sprint("k", i%3), value: "x"})
	}
	add(keyValue{key: "k0", value: "-"})
	compacted := func(base.PartitionID) bool { return true }
	before := hashOf(t, s, 16, nil)
	latest := hashOf(t, s, 16, compacted)
	p := r.partition(7)

	st, err := p.Compact(t.Context(), CompactOptions{Now: r.now})
	require.NoError(t, err)
	require.Zero(t, st.RecordsRemoved, "the log has all of it")
	require.Equal(t, before, hashOf(t, s, 16, nil))

	require.NoError(t, s.RemoveLogTo(16, 1, 11))
	st, err = p.Compact(t.Context(), CompactOptions{Now: r.now})
	require.NoError(t, err)
	require.NotZero(t, st.BatchesRemoved)
	require.NoError(t, p.valid())
	require.Len(t, readLog(t, s, 16, 1, 12, 100), int(r.last-11))
	require.Equal(t, latest, hashOf(t, s, 16, compacted))
	require.NotEqual(t, before, hashOf(t, s, 16, nil))
	require.LessOrEqual(t, p.CompactedTo(), base.Offset(20))

	add(keyValue{key: "a", value: "last"})
	latest = hashOf(t, s, 16, compacted)
	require.NoError(t, s.RemoveLogTo(16, 1, math.MaxUint64))
	st, err = p.Compact(t.Context(), CompactOptions{Now: r.now, DeleteRetention: 1})
	require.NoError(t, err)
	require.NotZero(t, st.BatchesRemoved)
	st, err = p.Compact(t.Context(), CompactOptions{Now: r.now + 2, DeleteRetention: 1})
	require.NoError(t, err)
	require.NotZero(t, st.Tombstones)
	require.NoError(t, p.valid())
	require.Equal(t, latest, hashOf(t, s, 16, compacted))
	require.Equal(t, base.Offset(42), p.HighWatermark())
	stream := export(t, s, 16)
	require.NoError(t, s.Close())
	s = openMem(t, fs)
	require.NoError(t, newReplica(t, s, 16).partition(7).valid())
	require.Equal(t, latest, hashOf(t, s, 16, compacted))
	other := openMem(t, db.NewMemFS())
	_, err = importShard(other, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	require.NoError(t, newReplica(t, other, 16).partition(7).valid())
	require.Equal(t, latest, hashOf(t, other, 16, compacted))
	require.Equal(t, contentKeys(t, s), contentKeys(t, other))
}

// The Raft log already has a payload for a partition that arrives with the snapshot, and Reclaim
// opens that partition before it is installed.
func TestReclaimWhileAShardIsInstalled(t *testing.T) {
	source := newReplica(t, openMem(t, db.NewMemFS()), 16)
	source.create(7)
	source.mustAppend(7, "value")
	stream := export(t, source.s, 16)

	var f faults
	s, err := Open(db.Options{Dir: "log", FS: f.wrap(db.NewMemFS()), ApartBytes: 1})
	require.NoError(t, err)
	next := sealed(t, -1, -1, -1, source.now, "next")
	saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: source.last, SnapshotInstalled: true,
		Entries: []LogEntry{{Index: source.last + 1, Partition: 7, Payload: next.Batch}}})
	reclaimed := false
	f.set(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpLink && !reclaimed {
			reclaimed = true
			require.NoError(t, s.Reclaim(t.Context()))
		}
		return nil
	})
	_, err = importShard(s, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	require.True(t, reclaimed)
	r := newReplica(t, s, 16)
	r.apply(func(a *Apply) {
		_, _, err := a.Append(r.command(7, r.last, next))
		require.NoError(t, err)
	})
	require.Equal(t, []string{"value", "next"}, values(t, r.partition(7), 0))
	require.NoError(t, s.Close())
}
