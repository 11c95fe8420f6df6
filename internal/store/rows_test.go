package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// tables returns partitions that keep rows.
func tables(t testing.TB, s *Store, n int) []*Partition {
	t.Helper()
	ps := openPartitions(t, s, n)
	for _, p := range ps {
		require.NoError(t, p.KeepRows(true))
	}
	return ps
}

// put appends records to a partition. kvs alternates keys and values; the value "-" deletes.
func put(t testing.TB, p *Partition, kvs ...string) *storetype.Append {
	t.Helper()
	a := keyed(t, nobody, 1, pairs(kvs)...)
	appendTo(t, p, a)
	return a
}

func pairs(kvs []string) (out []keyValue) {
	for i := 0; i < len(kvs); i += 2 {
		out = append(out, keyValue{key: kvs[i], value: kvs[i+1]})
	}
	return out
}

func rowValue(t testing.TB, v *RowView, p *Partition, key string) string {
	t.Helper()
	r, ok, err := v.Row(p, []byte(key))
	require.NoError(t, err)
	if !ok {
		return "-"
	}
	return string(r.Value)
}

func TestRowViewIsPointInTime(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	put(t, p, "a", "1", "b", "1")
	v := s.RowView()
	put(t, p, "a", "2", "b", "-", "c", "")
	require.NoError(t, p.TrimTo(1))
	require.Equal(t, "1", rowValue(t, v, p, "b"), "as it was")
	require.Equal(t, "-", rowValue(t, v, p, "a"), "but for what was trimmed")
	w := s.RowView()
	require.Equal(t, "2", rowValue(t, w, p, "a"))
	require.Equal(t, "-", rowValue(t, w, p, "b"))
	require.Equal(t, "", rowValue(t, w, p, "c"), "empty is not deleted")
	require.NoError(t, errors.Join(v.Close(), v.Close(), w.Close()))
	_, _, err := v.Row(p, nil)
	require.ErrorIs(t, err, storetype.ErrClosed)
}

// A row has all the fields of its record, with the log append time.
func TestRowHasAllRecordFields(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	var b recordbatch.Builder
	headers := []recordbatch.RecordHeader{{Key: "h", Value: []byte("1")}, {Key: "h"}}
	require.NoError(t, b.Append(7, []byte("k"), []byte("v"), headers))
	require.NoError(t, b.Append(8, nil, []byte("no row"), nil))
	require.NoError(t, b.Append(9, []byte{}, []byte("of the empty key"), nil))
	batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: -1, Codec: recordbatch.Zstd})
	require.NoError(t, err)
	appendTo(t, p, toAppend(t, append([]byte(nil), batch...)))
	v := s.RowView()
	defer v.Close()
	r, ok, err := v.Row(p, []byte("k"))
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, storetype.Row{Key: []byte("k"), Value: []byte("v"), Headers: headers, Timestamp: 7}, r)
	all, err := readRows(v, p, nil, nil)
	require.NoError(t, err)
	require.Equal(t, []keyValue{{"", "of the empty key", 2}, {"k", "v", 0}}, all)

	recordbatch.SetLogAppendTime(batch, 5000)
	recordbatch.Reseal(batch)
	appendTo(t, p, toAppend(t, batch))
	w := s.RowView()
	defer w.Close()
	r, _, err = w.Row(p, []byte("k"))
	require.NoError(t, err)
	require.EqualValues(t, 5000, r.Timestamp)
	require.EqualValues(t, 3, r.Offset)
}

// A scan over several pages is consistent as of one point in time.
func TestRowsPages(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 2)[0]
	const n = 3*rowsPage + 7
	for i := range n {
		put(t, p, fmt.Sprintf("%04d", i), strings.Repeat("x", i))
	}
	v := s.RowView()
	defer v.Close()
	i := 0
	for r, err := range v.Rows(p, storetype.KeyRange{}) {
		require.NoError(t, err)
		require.Equal(t, fmt.Sprintf("%04d", i), string(r.Key))
		require.Len(t, r.Value, i)
		if i++; i == 10 {
			put(t, p, "0000", "-", "0500", "-", "0500x", "new")
		}
	}
	require.Equal(t, n, i)
}

// A commit that read rows, or a whole partition, is rejected if they have changed.
func TestCommitValidatesRowReads(t *testing.T) {
	for _, c := range []struct {
		name    string
		between []string // written after the read; the partition starts with a and b
		trimTo  base.Offset
		key     string // the key that is read; "" reads a range
		refused bool
	}{
		{name: "nothing", key: "a"},
		{name: "nothing in the range"},
		{name: "another row", between: []string{"b", "2"}, key: "a"},
		{name: "another row of the range", between: []string{"b", "2"}, refused: true},
		{name: "changed", between: []string{"a", "1"}, key: "a", refused: true},
		{name: "deleted", between: []string{"a", "-"}, key: "a", refused: true},
		{name: "came", between: []string{"c", "1"}, key: "c", refused: true},
		{name: "came and went", between: []string{"c", "1", "c", "-"}, key: "c"},
		{name: "trimmed", trimTo: 1, key: "a"},
		{name: "trimmed and new", trimTo: 1, between: []string{"a", "2"}, key: "a", refused: true},
	} {
		for _, asOf := range []bool{false, true} {
			s := openMem(t, db.NewMemFS())
			ps := tables(t, s, 2)
			put(t, ps[0], "a", "1", "b", "1")
			v := s.RowView()
			a := keyed(t, nobody, 1, keyValue{key: "decided", value: "v"})
			a.Partition = ps[1]
			if c.key == "" {
				newest, err := v.Newest(ps[0])
				require.NoError(t, err)
				a.Ranges = []storetype.RangeRead{{Partition: ps[0], RangeCondition: storetype.RangeCondition{Newest: newest}}}
			} else {
				r, ok, err := v.Row(ps[0], []byte(c.key))
				require.NoError(t, err)
				if !ok {
					r.Offset = -1
				}
				a.Reads = []storetype.RowRead{{Partition: ps[0], Key: []byte(c.key), Offset: r.Offset}}
			}
			if asOf {
				a.AsOf = v.AsOf()
			}
			require.NoError(t, v.Close())
			if len(c.between) > 0 {
				put(t, ps[0], c.between...)
			}
			require.NoError(t, ps[0].TrimTo(c.trimTo))
			other := keyed(t, nobody, 1, keyValue{key: "with", value: "v"})
			other.Partition, a.With = ps[0], 1
			require.NoError(t, s.Append([]*storetype.Append{a, other}, storetype.AppendHooks{}))
			if c.refused {
				require.ErrorIs(t, a.Err, storetype.ErrRowChanged, c.name)
				require.ErrorIs(t, other.Err, ErrRefusedWith, c.name)
				require.Zero(t, ps[1].HighWatermark())
			} else {
				require.NoError(t, a.Err, c.name)
				require.EqualValues(t, 1, ps[1].HighWatermark())
			}
		}
	}
}

// Partition.Row returns only durable rows, and RowView.Durable waits for durability.
func TestRowIsDurable(t *testing.T) {
	disk := faultdisk.New(1)
	s, err := Open(db.Options{Dir: "log", FS: disk.FS()})
	require.NoError(t, err)
	p := tables(t, s, 1)[0]
	put(t, p, "k", "1")
	disk.HangSync()
	a := keyed(t, nobody, 1, keyValue{key: "k", value: "2"})
	a.Partition = p
	applied, stored := make(chan struct{}), make(chan error, 1)
	go func() {
		stored <- s.Append([]*storetype.Append{a}, storetype.AppendHooks{Applied: func() { close(applied) }})
	}()
	<-applied
	v := s.RowView()
	require.Equal(t, "2", rowValue(t, v, p, "k"), "a view is ahead")
	var repaired atomic.Bool
	go func() {
		for range 1000 { // long enough for a call that does not wait to return
			runtime.Gosched()
		}
		repaired.Store(true)
		disk.Repair()
	}()
	r, ok, err := p.Row([]byte("k"))
	require.True(t, repaired.Load())
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, "2", string(r.Value))
	require.NoError(t, v.Durable(t.Context()))
	require.NoError(t, errors.Join(<-stored, a.Err, v.Close(), s.Close()))
}

// TestRowsRejectMisuse covers invalid uses of rows.
func TestRowsRejectMisuse(t *testing.T) {
	clock := new(fakeclock.Shifted)
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), Clock: clock})
	require.NoError(t, err)
	ps := openPartitions(t, s, 3)
	require.NoError(t, ps[0].KeepRows(false), "as it is")
	before := s.RowView()
	require.NoError(t, ps[0].KeepRows(true))
	for _, p := range ps[:2] {
		_, _, err = before.Row(p, []byte("k"))
		require.ErrorIs(t, err, storetype.ErrNoRows)
	}
	v := s.RowView()
	_, ok, err := v.Row(ps[0], []byte("k"))
	require.NoError(t, err)
	require.False(t, ok)
	at, err := v.Newest(ps[0])
	require.NoError(t, err)
	require.EqualValues(t, -1, at)

	bad := keyed(t, nobody, 1, keyValue{key: "k", value: "v"})
	bad.Batch[len(bad.Batch)-1] = 9
	bad.Partition = ps[0]
	require.NoError(t, s.Append([]*storetype.Append{bad}, storetype.AppendHooks{}))
	require.ErrorIs(t, bad.Err, recordbatch.ErrCorrupt)
	alone := keyed(t, nobody, 1, keyValue{key: "k", value: "v"})
	alone.Partition, alone.Reads = ps[2], []storetype.RowRead{{Partition: ps[1], Key: []byte("k"), Offset: -1}}
	require.NoError(t, s.Append([]*storetype.Append{alone}, storetype.AppendHooks{}))
	require.ErrorIs(t, alone.Err, storetype.ErrNoRows)

	clock.Shift(storetype.RowViewMax + time.Second)
	_, _, err = v.Row(ps[0], []byte("k"))
	require.ErrorIs(t, err, storetype.ErrRowViewOld)
	require.NoError(t, v.Close())
	require.NoError(t, s.ReclaimDue(context.Background()))
	require.Empty(t, s.rowViews.open, "what nobody closed holds nothing")

	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(ps[0]) }))
	require.ErrorIs(t, ps[0].KeepRows(false), storetype.ErrPartitionDropped)
	v = s.RowView()
	_, _, err = v.Row(ps[0], []byte("k"))
	require.ErrorIs(t, err, storetype.ErrPartitionDropped)
	require.NoError(t, s.Close())
	_, _, err = v.Row(ps[0], []byte("k"))
	require.ErrorIs(t, err, storetype.ErrClosed)
	_, _, err = ps[1].Row(nil)
	require.ErrorIs(t, err, storetype.ErrClosed)
	require.NoError(t, v.Close())
}

// Rows for existing records are built correctly during concurrent appends, deletes, compactions and
// trims, and after a power loss during the build.
func TestRowsBuildWithConcurrentWrites(t *testing.T) {
	for seed := range uint64(4) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		disk := faultdisk.NewMem()
		o := db.Options{Dir: "log", FS: disk}
		s, err := Open(o)
		require.NoError(t, err)
		s.rows.piece = 1 << 10
		p := openPartitions(t, s, 1)[0]
		write := func(r *rand.Rand) {
			value := "-"
			if r.IntN(4) > 0 {
				value = strconv.Itoa(r.Int()) + strings.Repeat("x", r.IntN(200))
			}
			put(t, p, fmt.Sprint("k", r.IntN(100)), value)
		}
		for range 200 {
			write(rnd)
		}
		var wg sync.WaitGroup
		for w := range 2 {
			r := rand.New(rand.NewPCG(seed, uint64(2+w)))
			wg.Go(func() {
				for range 50 {
					write(r)
				}
			})
		}
		wg.Go(func() {
			for i := range 5 {
				if _, err := p.Compact(context.Background(), CompactOptions{}); err != nil {
					t.Error(err)
				}
				if err := p.TrimTo(base.Offset(10 * i)); err != nil {
					t.Error(err)
				}
			}
		})
		wg.Go(func() {
			for i := range 30 {
				transact(t, p, 7, i, i%3 > 0)
			}
		})
		built := make(chan error)
		go func() { built <- p.KeepRows(true) }()
		var crashed *faultdisk.Mem
		if seed%2 == 1 {
			for p.rows.Load() == nil {
				runtime.Gosched()
			}
			crashed = disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd})
		}
		require.NoError(t, <-built)
		wg.Wait()
		checkFold(t, p)
		require.NoError(t, s.Close())
		if crashed == nil {
			continue
		}
		o.FS = crashed
		s, err = Open(o)
		require.NoError(t, err)
		p = openPartitions(t, s, 1)[0]
		require.NoError(t, p.KeepRows(true))
		_, ended := p.Transaction(7)
		require.NoError(t, endTransaction(t, p, 7, ended, true).Err)
		checkFold(t, p)
		require.NoError(t, s.Close())
	}
}

// Deleting, trimming or disabling rows leaves nothing on disk.
func TestObsoleteRowsAreRemoved(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 2)[0]
	compact := func(now int64) {
		t.Helper()
		_, err := p.Compact(t.Context(), CompactOptions{Now: now})
		require.NoError(t, err)
	}
	put(t, p, "a", "1", "b", "1", "c", "1")
	put(t, p, "a", "-")
	put(t, p, "last", "1")
	compact(1000)
	require.Equal(t, 5, countRows(t, p), "the tombstone has its time first")
	compact(2000)
	put(t, p, "last", "2")
	compact(3000)
	require.Equal(t, 4, countRows(t, p))
	require.NoError(t, p.TrimTo(2))
	compact(4000)
	require.Equal(t, 3, countRows(t, p), "b is below the log start")
	checkFold(t, p)
	require.NoError(t, p.TrimTo(p.HighWatermark()))
	require.Equal(t, 1, countRows(t, p))
	put(t, p, "d", "1")
	checkFold(t, p)
	require.NoError(t, p.KeepRows(false))
	require.Zero(t, countRows(t, p))
	require.NoError(t, p.KeepRows(true))
	checkFold(t, p)
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(p) }))
	require.Zero(t, countRows(t, p))
}

// Corruption found by a reader makes the rows unavailable until they are rebuilt.
func TestRowReadMarksCorruptRowsLost(t *testing.T) {
	for _, read := range []func(v *RowView, p *Partition) error{
		func(_ *RowView, p *Partition) error { _, _, err := p.Row([]byte("a")); return err },
		func(v *RowView, p *Partition) error { _, _, err := v.Row(p, []byte("a")); return err },
		func(v *RowView, p *Partition) error { _, err := readRows(v, p, nil, nil); return err },
	} {
		s := openMem(t, db.NewMemFS())
		p := tables(t, s, 2)[0]
		put(t, p, "a", "1", "b", "1")
		require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.AppendRow(nil, p.id, []byte("a")), []byte("damaged"), pebble.Sync))
		v := s.RowView()
		err := read(v, p)
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.NotErrorIs(t, err, ErrRowsLost)
		require.ErrorIs(t, read(v, p), ErrRowsLost)
		require.NoError(t, v.Close())
		put(t, p, "c", "1")
		require.NoError(t, p.KeepRows(true))
		checkFold(t, p)
		require.Equal(t, 4, countRows(t, p))
	}
}

// A partition with a corrupt batch stays usable, without rows.
func TestKeepRowsWithCorruptBatch(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := openPartitions(t, s, 1)[0]
	put(t, p, "a", "1")
	put(t, p, "a", "2")
	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Entry(keys.KindData, p.id, 1), bytes.Repeat([]byte("damaged"), 20), pebble.Sync))
	for range 2 {
		require.NoError(t, p.KeepRows(true))
		_, _, err := p.Row([]byte("a"))
		require.ErrorIs(t, err, ErrRowsLost)
	}
	put(t, p, "b", "1")
	require.NoError(t, p.TrimTo(2))
	require.NoError(t, p.KeepRows(true))
	checkFold(t, p)
}

// Unreadable rows do not make a marker fail, and are rebuilt.
func TestRowsLost(t *testing.T) {
	fs := db.NewMemFS()
	s := openMem(t, fs)
	p := tables(t, s, 2)[0]
	put(t, p, "a", "1")
	appendTo(t, p, withEnded(keyed(t, recordbatch.FinishOptions{ProducerID: 7, Transactional: true}, 1, pairs([]string{"a", "2", "b", "2"})...), -1))
	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.AppendOpenRow(nil, p.id, 7, []byte("a")), []byte("damaged"), pebble.Sync))
	require.NoError(t, endTransaction(t, p, 7, -1, true).Err)
	put(t, p, "c", "1")
	for range 2 {
		v := s.RowView()
		_, _, err := v.Row(p, []byte("a"))
		require.ErrorIs(t, err, ErrRowsLost)
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.NoError(t, v.Close())
		require.NoError(t, s.Close())
		s = openMem(t, fs)
		p = openPartitions(t, s, 1)[0]
	}
	require.NoError(t, p.KeepRows(true))
	checkFold(t, p)
	require.Equal(t, 4, countRows(t, p))
}

// checkFold compares all rows with the committed records.
func checkFold(t *testing.T, p *Partition) {
	t.Helper()
	want := map[string]keyValue{}
	records, _, err := readCommitted(p, p.LogStart(), 1<<20)
	require.NoError(t, err)
	for _, r := range records {
		if want[r.key] = r; r.value == "-" {
			delete(want, r.key)
		}
	}
	v := p.store.RowView()
	got, err := readRows(v, p, nil, nil)
	require.NoError(t, errors.Join(err, v.Close()))
	for _, r := range got {
		require.Equal(t, want[r.key], r)
	}
	require.Len(t, got, len(want))
}

func TestLargeRowsStayOutOfBlobFiles(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	appendTo(t, p, put(t, p, "k", strings.Repeat("v", 1000)))
	require.NoError(t, s.Flush())
	levels, err := s.KV().SSTables()
	require.NoError(t, err)
	references := make(map[byte]int)
	for _, table := range slices.Concat(levels...) {
		references[table.Smallest.UserKey[0]] += len(table.GetBlobReferenceFiles())
	}
	require.Equal(t, 1, references[keys.KindData])
	require.Zero(t, references[keys.KindRows])
}
