package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

// agedStore is a store after restarts, flushes, compactions and trims, in the directories "closed", "killed" and
// "checkpoint". It has about 300 MB in the soak, and the same shape with shrunk units in the gate.
type agedStore struct {
	fs        *vfs.MemFS
	o         db.Options
	digest    [32]byte
	oldMarker string // of the previous MANIFEST
}

func newAgedStore(t *testing.T) *agedStore {
	k := testenv.Size[int64](64, 1)
	a := &agedStore{fs: vfs.NewMem()}
	a.o = db.Options{Dir: "closed", FS: a.fs, Clock: new(fakeclock.Stopped), Shrink: tuning.Shrink{Tables: k, Values: k * k}, ApartBytes: testenv.Size(2000, 0)}
	r := rand.New(rand.NewPCG(testenv.Seed(), 1))
	var s *Store
	write := func(batches int) {
		for i := range batches {
			p, err := s.Partition(base.PartitionID(1 + r.IntN(3)))
			require.NoError(t, err)
			size := []int{10, testenv.Size(500, 7000), testenv.Size(1500, 25_000), testenv.Size(2500, 140_000)}[i%4]
			appendTo(t, p, sealed(t, -1, -1, -1, 1000, fmt.Sprint(r.Uint64(), strings.Repeat("z", size))))
			if r.IntN(batches) == 0 {
				require.NoError(t, p.TrimTo(p.HighWatermark()/8))
			}
		}
	}
	for run := range 3 {
		if run > 0 {
			require.NoError(t, s.Close())
			a.oldMarker = a.kinds(t, "closed")["marker.manifest"][0]
		}
		var err error
		s, err = Open(a.o)
		require.NoError(t, err)
		for range testenv.Size(3, 8) {
			write(testenv.Size(8, 330))
			require.NoError(t, errors.Join(s.Flush(), s.Settle()))
		}
	}
	write(testenv.Size(8, 100))
	time.Sleep(time.Minute) // for delayed flushes
	write(testenv.Size(8, 100))
	time.Sleep(3 * time.Second) // for the record of the last fsync
	var err error
	a.digest, err = s.Digest()
	require.NoError(t, errors.Join(err, db.LinkDir(a.fs, "closed", "killed"), s.Checkpoint("checkpoint")))
	t.Logf("%d bytes in Pebble, %d in the value log", db.Inspect(s.DB).WAL.DatabaseBytes(s.KV().Metrics()), s.Values().Files.Total())
	require.NoError(t, s.Close())
	return a
}

// kinds returns the files of a directory by their kind, oldest first.
func (a *agedStore) kinds(t *testing.T, dir string) map[string][]string {
	all := make(map[string][]string)
	for _, sub := range []string{"", vlog.Dir} {
		names, err := a.fs.List(path.Join(dir, sub))
		require.NoError(t, err)
		for _, name := range slices.Sorted(slices.Values(names)) {
			if kind, _, _ := strings.Cut(strings.TrimLeft(name, "0123456789"), "0"); name != vlog.Dir && name != "LOCK" {
				kind = strings.Trim(kind, ".-")
				all[kind] = append(all[kind], path.Join(sub, name))
			}
		}
	}
	return all
}

// try opens a copy of dir with some files replaced, or removed if nil. Open must fail, name the culprit and write
// nothing, or have all data. Only corruption in the files that hold batches may be left for reads to report.
func (a *agedStore) try(t *testing.T, dir, what, culprit string, changes files) (outcome string) {
	what = fmt.Sprintf("%s/%s %s", dir, culprit, what)
	require.NoError(t, errors.Join(a.fs.RemoveAll("copy"), db.LinkDir(a.fs, dir, "copy")))
	for name, data := range changes {
		replaceFile(t, a.fs, path.Join("copy", name), data)
	}
	var (
		disk   faults
		writes atomic.Int64
	)
	disk.set(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpLock && op.Path != "copy" {
			writes.Add(1)
		}
		return nil
	})
	o := a.o
	o.Dir, o.FS = "copy", disk.wrap(a.fs)
	s, err := Open(o)
	if err != nil {
		require.ErrorIs(t, err, storetype.ErrCorrupt, what)
		require.ErrorContains(t, err, path.Base(culprit), what)
		require.False(t, strings.HasPrefix(culprit, "OPTIONS"), what)
		if errors.Is(err, storetype.ErrFailed) && path.Ext(culprit) == ".sst" { // Pebble has met it while it loaded its statistics
			return "stopped"
		}
		require.Regexp(t, "restore a backup", err.Error(), what)
		require.Zero(t, writes.Load(), what)
		return "rejected"
	}
	if digest, err := s.Digest(); err == nil && digest == a.digest {
		closeDamaged(t, s, what)
		return "whole"
	}
	require.True(t, db.IsImmutable(culprit), "%s: data was lost", what)
	_, err = s.Verify(t.Context(), nil)
	require.ErrorIs(t, err, storetype.ErrCorrupt, what)
	defer closeDamaged(t, s, what)
	// A compaction reads the file on one of Pebble's goroutines, where a panic would end the process.
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if from, to := []byte{keys.KindData}, []byte{keys.KindData + 1}; path.Ext(culprit) != vlog.Suffix && db.Inspect(s.DB).Overlap(from, to) == nil {
		_ = db.Inspect(s.DB).Compactions.Merge(ctx, s.KV(), from, to)
	}
	return "contained"
}

// closeDamaged closes a store that may have stopped, because Pebble's own work has met the damage.
func closeDamaged(t *testing.T, s *Store, what string) {
	if err := s.Close(); err != nil {
		require.ErrorIs(t, err, storetype.ErrFailed, what)
		require.ErrorIs(t, err, storetype.ErrCorrupt, what)
		require.NotEmpty(t, db.Inspect(s.DB).Record.Names(), what)
	}
}

func readFile(t *testing.T, fs db.FS, name string) []byte {
	f, err := fs.Open(name)
	require.NoError(t, err)
	data, err := io.ReadAll(f)
	require.NoError(t, errors.Join(err, f.Close()))
	return data
}

// replaceFile writes a new file, or removes the file if data is nil.
func replaceFile(t *testing.T, fs db.FS, name string, data []byte) {
	require.NoError(t, fs.RemoveAll(name))
	if data != nil {
		f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		_, err = f.Write(bytes.Clone(data))
		require.NoError(t, errors.Join(err, f.Close()))
	}
}

func flipped(data []byte, at int) []byte {
	data = bytes.Clone(data)
	data[at] ^= 1 << (at % 8)
	return data
}

// recordEnds returns the end of each record of a MANIFEST, according to Pebble.
func recordEnds(t *testing.T, manifest []byte) (ends []int) {
	for r := record.NewReader(bytes.NewReader(manifest), 0); ; ends = append(ends, int(r.Offset())) {
		next, err := r.Next()
		if errors.Is(err, io.EOF) {
			return ends
		}
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, next)
		require.NoError(t, err)
	}
}

func TestAgedStoreWithDamagedFile(t *testing.T) {
	testenv.Sequential(t)
	synctest.Test(t, func(t *testing.T) {
		a, r, outcomes := newAgedStore(t), rand.New(rand.NewPCG(testenv.Seed(), 2)), make(map[string]int)
		for _, dir := range []string{"closed", "killed"} {
			kinds := a.kinds(t, dir)
			require.Equal(t, []string{"MANIFEST", "OPTIONS", "SYNCED", "blob", "log", "marker.format-version", "marker.manifest", "sst", "values"}, slices.Sorted(maps.Keys(kinds)))
			for _, kind := range slices.Sorted(maps.Keys(kinds)) {
				names := kinds[kind]
				for _, name := range slices.Compact([]string{names[len(names)-1], names[r.IntN(len(names))], names[0]}[:testenv.Size(1, 3)]) {
					culprit, data := name, readFile(t, a.fs, path.Join(dir, name))
					if strings.HasPrefix(name, "marker.") {
						culprit = kind
					}
					try := func(what string, data []byte) { outcomes[kind+" "+a.try(t, dir, what, culprit, files{name: data})]++ }
					try("removed", nil)
					if len(data) > 0 {
						at := r.IntN(len(data))
						try(fmt.Sprint("flipped at ", at), flipped(data, at))
						try(fmt.Sprint("truncated to ", at), data[:at])
						try("flipped in its header", flipped(data, min(4, at)))
						try("flipped in its footer", flipped(data, len(data)-1-at%40))
						try("emptied", data[:0])
					}
				}
			}
		}
		t.Log(outcomes)
		for _, want := range []string{"MANIFEST rejected", "log rejected", "sst rejected", "blob rejected", "blob contained", "values contained"} {
			require.Positive(t, outcomes[want], want)
		}
	})
}

func TestAgedStoreWithDamagedManifest(t *testing.T) {
	testenv.Sequential(t)
	synctest.Test(t, func(t *testing.T) {
		a := newAgedStore(t)
		for _, dir := range []string{"closed", "killed"} { // as an earlier release leaves them
			require.NoError(t, errors.Join(db.LinkDir(a.fs, dir, "old-"+dir), a.fs.Remove(path.Join("old-"+dir, integrity.SyncedName))))
		}
		for _, dir := range []string{"closed", "killed", "old-closed", "old-killed", "checkpoint"} {
			kinds := a.kinds(t, dir)
			name := slices.Max(kinds["MANIFEST"])
			data := readFile(t, a.fs, path.Join(dir, name))
			ends := recordEnds(t, data)
			require.Greater(t, len(ends), 4)
			for i, end := range ends {
				flip := a.try(t, dir, fmt.Sprint("flipped in record ", i), name, files{name: flipped(data, end-1)})
				if i < len(ends)-1 || kinds[integrity.SyncedName] != nil {
					require.Equal(t, "rejected", flip, "%s, record %d", dir, i)
				}
				a.try(t, dir, fmt.Sprint("truncated after record ", i), name, files{name: data[:end]})
			}
			torn := data[:ends[0]-1]
			for _, tail := range [][]byte{torn[:3], torn, slices.Concat(make([]byte, 16), torn[16:])} {
				require.Equal(t, "whole", a.try(t, dir, "with a torn tail", name, files{name: slices.Concat(data, tail)}))
			}
			require.Equal(t, "whole", a.try(t, dir, "with both markers", name, files{"marker.manifest.000000" + path.Ext(a.oldMarker): {}}))
			require.Equal(t, "rejected", a.try(t, dir, "with a stale marker", "MANIFEST-", files{a.oldMarker: {}, kinds["marker.manifest"][0]: nil}))
			onlyValues := files{}
			for _, name := range slices.Concat(slices.Collect(maps.Values(kinds))...) {
				if path.Dir(name) != vlog.Dir {
					onlyValues[name] = nil
				}
			}
			require.Equal(t, "rejected", a.try(t, dir, "with only the value log", "marker.manifest", onlyValues))
		}
	})
}
