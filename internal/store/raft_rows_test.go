package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keymap"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/golden"
	"github.com/leatlog/leat/internal/test/testenv"
)

// createTable creates a partition that keeps rows.
func (r *replica) createTable(id base.PartitionID) {
	r.t.Helper()
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(r.t, a.CreateTable(id)) })
}

// put saves and applies a batch without a producer. kvs alternates keys and values; the value "-"
// deletes.
func (r *replica) put(id base.PartitionID, kvs ...string) {
	r.t.Helper()
	_, _, err := r.append(id, keyed(r.t, nobody, r.now, pairs(kvs)...))
	require.NoError(r.t, err)
}

// update saves and applies an update, which has no batch if kvs is empty.
func (r *replica) update(id base.PartitionID, producer int64, epoch int16, u *storetype.UpdateConditions, kvs ...string) error {
	r.t.Helper()
	c := AppendCommand{Partition: id, Epoch: 1, NowMillis: r.now, Transactional: true, Update: u, Producer: producer, ProducerEpoch: epoch}
	_, c.Ended = r.partition(id).Transaction(producer)
	var x *storetype.Append
	if len(kvs) > 0 {
		x = keyed(r.t, recordbatch.FinishOptions{ProducerID: producer, ProducerEpoch: epoch, Transactional: true}, r.now, pairs(kvs)...)
		c.Batch, c.Header = x.Batch, x.Header
	}
	c.Position = r.save(id, x)
	var err error
	r.apply(func(a *Apply) { _, _, err = a.Append(c) })
	return err
}

func (r *replica) end(id base.PartitionID, producer int64, epoch int16, m recordbatch.Marker) {
	r.t.Helper()
	r.mustTransact(id, marker(r.t, r.partition(id), producer, epoch, m))
}

// wasRead returns read conditions from alternating keys and offsets.
func wasRead(keyOffsets ...any) *storetype.UpdateConditions {
	u := new(storetype.UpdateConditions)
	for i := 0; i < len(keyOffsets); i += 2 {
		u.Rows = append(u.Rows, storetype.RowCondition{Key: []byte(keyOffsets[i].(string)), Offset: base.Offset(keyOffsets[i+1].(int))})
	}
	return u
}

// If two concurrent updates conflict, so that running them serially would give another result, one
// is rejected.
func TestConflictingUpdatesAreRejected(t *testing.T) {
	t.Parallel()
	all := func(newest base.Offset) *storetype.UpdateConditions {
		return &storetype.UpdateConditions{Ranges: true, Newest: newest}
	}
	for _, c := range []struct {
		name     string
		read     *storetype.UpdateConditions // read by the first update, which is still open
		put      []string
		mine     *storetype.UpdateConditions // read by the second update
		puts     []string
		want     error
		wantOnce error // after the first has committed
	}{
		{name: "of other rows", read: wasRead("a", 0), put: []string{"a", "2"}, mine: wasRead("b", 1), puts: []string{"b", "2"}},
		{name: "both read", read: wasRead("a", 0), mine: wasRead("a", 0), puts: []string{"b", "2"}},
		{name: "both write", read: wasRead(), put: []string{"a", "2"}, mine: wasRead(), puts: []string{"a", "3"}, want: storetype.ErrRowChanged},
		{name: "reads what is written", read: wasRead(), put: []string{"a", "2"}, mine: wasRead("a", 0), want: storetype.ErrRowChanged, wantOnce: storetype.ErrRowChanged},
		{name: "writes what was read", read: wasRead("a", 0), mine: wasRead(), puts: []string{"a", "3"}, want: storetype.ErrRowChanged},
		{name: "writes what was not there", read: wasRead("c", -1), mine: wasRead(), puts: []string{"c", "3"}, want: storetype.ErrRowChanged},
		{name: "writes amid a range", read: all(1), mine: wasRead(), puts: []string{"z", "3"}, want: storetype.ErrRowChanged},
		{name: "reads a range amid writes", read: wasRead(), put: []string{"z", "2"}, mine: all(1), want: storetype.ErrRowChanged, wantOnce: storetype.ErrRowChanged},
		{name: "both read ranges", read: all(1), mine: all(1)},
		{name: "has read something older", read: wasRead(), mine: wasRead("a", -1), want: storetype.ErrRowChanged, wantOnce: storetype.ErrRowChanged},
		{name: "has read a range before", read: wasRead(), mine: all(0), want: storetype.ErrRowChanged, wantOnce: storetype.ErrRowChanged},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newReplica(t, openMem(t, db.NewMemFS()), 16)
			r.createTable(7)
			r.put(7, "a", "1")
			r.put(7, "b", "1")
			require.NoError(t, r.update(7, 1, 0, c.read, c.put...))
			require.ErrorIs(t, r.update(7, 2, 0, c.mine, c.puts...), c.want)
			r.end(7, 2, 0, aborts)
			r.end(7, 1, 0, commits)
			require.ErrorIs(t, r.update(7, 2, 1, c.mine, c.puts...), c.wantOnce, "after the first")
			require.NoError(t, r.partition(7).validLocks())
		})
	}
}

// Blind writes succeed regardless of row locks, and their rows win if they are newer.
func TestRowLocksDoNotBlockBlindWrites(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	r.create(8)
	require.NoError(t, r.update(7, 1, 0, &storetype.UpdateConditions{Ranges: true, Newest: -1}, "a", "1", "b", "1"))
	r.put(7, "a", "2")
	r.mustTransact(7, inTransaction(t, r.partition(7), 2, 0, 0, keyValue{"b", "2", 0}))
	r.end(7, 1, 0, commits)
	r.end(7, 2, 0, aborts)
	got, err := readRows(r.s.RowView(), r.partition(7), nil, nil)
	require.NoError(t, err)
	require.Equal(t, []keyValue{{"a", "2", 2}, {"b", "1", 1}}, got)

	require.ErrorIs(t, r.update(8, 1, 1, wasRead("a", -1), "a", "1"), storetype.ErrNoRows)
	require.ErrorIs(t, r.update(8, 1, 1, wasRead()), storetype.ErrNoRows)
	require.NoError(t, r.update(8, 1, 1, wasRead(), "a", "1"))
	require.ErrorIs(t, r.partition(8).KeepRows(true), ErrReplicated)
	require.NoError(t, r.partition(7).KeepRows(true))
	require.ErrorIs(t, r.partition(7).KeepRows(false), ErrReplicated)
}

// Reads that arrive after their transaction has ended take no locks, because nothing would release
// them.
func TestLateReadsTakeNoLocks(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	late := AppendCommand{Partition: 7, NowMillis: r.now, Transactional: true, Update: wasRead("a", -1), Producer: 1, Ended: -1}
	apply := func(c AppendCommand) (err error) {
		c.Position = r.save(0, nil)
		r.apply(func(a *Apply) { _, _, err = a.Append(c) })
		return err
	}
	require.NoError(t, apply(late))
	require.NoError(t, apply(late), "twice is as once")
	r.end(7, 1, 0, commits)
	require.ErrorIs(t, apply(late), storetype.ErrTransactionEnded)
	late.Ended = 0
	require.NoError(t, apply(late))
	late.ProducerEpoch = 1
	require.ErrorIs(t, apply(late), storetype.ErrInvalidTransactionState, "the marker of the last one is on its way")
	late.ProducerEpoch, late.Producer = 0, -1
	require.ErrorIs(t, apply(late), recordbatch.ErrInvalidRecord)
	r.end(7, 1, 0, aborts)
	r.put(7, "a", "1")
	require.NoError(t, r.update(7, 2, 0, wasRead("a", 2), "a", "2"))
}

// A view shows a replicated table's rows as of its creation, or returns an error.
func TestRowViewsOfReplicas(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	before := s.RowView()
	r.createTable(7)
	r.put(7, "a", "1")
	p := r.partition(7)
	v := s.RowView()
	stream := export(t, s, 16)
	_, _, err := before.Row(p, []byte("a"))
	require.ErrorIs(t, err, storetype.ErrNoRows)
	newest, err := v.Newest(p)
	require.NoError(t, err)
	require.EqualValues(t, 0, newest)

	// On another store, a Raft snapshot starts to replace the partition but does not finish
	// immediately.
	other := openMem(t, db.NewMemFS())
	o := newReplica(t, other, 16)
	o.createTable(7)
	o.put(7, "a", "old")
	was := other.RowView()
	applied, _, err := other.StageShard(16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	sh := o.partition(7).sh
	p = o.partition(7)
	sh.mu.Lock()
	sh.imports.Add(1)
	require.NoError(t, (&importer{s: other, sh: sh, applied: applied}).clear(applied, nil))
	sh.mu.Unlock()
	amid := other.RowView()
	look := func(v *RowView) (string, error) {
		r, ok, err := v.Row(p, []byte("a"))
		require.Equal(t, ok, err == nil)
		return string(r.Value), err
	}
	_, err = look(amid)
	require.ErrorIs(t, err, storetype.ErrShardImporting)
	_, _, err = p.Row([]byte("a"))
	require.ErrorIs(t, err, storetype.ErrShardImporting)
	require.ErrorIs(t, p.sweepRows(func(int64) error { return nil }), storetype.ErrShardImporting)
	require.NoError(t, other.InstallShard(16, applied))
	_, err = look(amid)
	require.ErrorIs(t, err, storetype.ErrShardImporting, "it is as of then")
	got, err := look(was)
	require.NoError(t, err)
	require.Equal(t, "old", got)
	now := other.RowView()
	got, err = look(now)
	require.NoError(t, err)
	require.Equal(t, "1", got)
	require.NoError(t, errors.Join(now.Durable(t.Context()), before.Close(), v.Close(), was.Close(), amid.Close(), now.Close()))
}

// Every flipped bit is detected, without a panic.
func TestTableImportDetectsCorruption(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := newReplica(t, source, 16)
	r.createTable(7)
	r.put(7, "a", "1")
	require.NoError(t, r.update(7, 1, 0, wasRead("a", 0, "b", -1), "c", "1"))
	stream := export(t, source, 16)
	golden.Hex(t, "shard-stream-table", stream)
	s := openMem(t, db.NewMemFS())
	for i := 0; i < len(stream); i += testenv.Size(3, 1) {
		bad := bytes.Clone(stream)
		bad[i] ^= 1 << (i % 8)
		_, err := importShard(s, 16, bytes.NewReader(bad), nil, nil)
		if !errors.Is(err, storetype.ErrCorrupt) && !errors.Is(err, storetype.ErrNewerFormat) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("byte %d: %v", i, err)
		}
	}
	_, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
	require.Equal(t, contentKeys(t, source), contentKeys(t, s))

	// An invalid row is rejected even if its checksum is valid.
	state, row := (&layout.RowsState{}).Encode(), (&layout.Row{Value: []byte("v")}).AppendTo(nil)
	reads := (&rowReadsRecord{ranges: true}).encode()
	require.NoError(t, checkStoredRow(nil, state, 1))
	require.NoError(t, checkStoredRow([]byte("\x01a"), row, 1))
	require.NoError(t, checkStoredRow([]byte("\x0200000001a"), row, 1))
	require.NoError(t, checkStoredRow([]byte("\x0300000001"), reads, 1))
	for _, x := range []struct {
		key   string
		value []byte
	}{
		{"", (&layout.RowsState{Lost: true}).Encode()}, {"", (&layout.RowsState{End: 1}).Encode()}, {"", (&layout.RowsState{Changed: 2}).Encode()}, {"", nil},
		{"\x01a", (&layout.Row{Offset: 1}).AppendTo(nil)}, {"\x01a", (&layout.Row{VisibleAt: 1}).AppendTo(nil)}, {"\x01a", state},
		{"\x02a", row}, {"\x0200000001a", state}, {"\x0300000001a", reads}, {"\x0300000001", row}, {"\x04a", row},
	} {
		require.Error(t, checkStoredRow([]byte(x.key), x.value, 1), "%q: %x", x.key, x.value)
	}
}

func TestGoldenConditions(t *testing.T) {
	for name, want := range map[string]*storetype.UpdateConditions{
		"conditions-none":  {},
		"conditions-rows":  {Rows: []storetype.RowCondition{{Key: []byte("a"), Offset: -1}, {Key: []byte{}, Offset: 300}}},
		"conditions-range": {Rows: []storetype.RowCondition{{Key: []byte("a"), Offset: 0}}, Ranges: true, Newest: 300},
	} {
		golden.Hex(t, name, want.AppendTo(nil))
		got, err := storetype.DecodeUpdateConditions(want.AppendTo(nil))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	reads := rowReadsRecord{epoch: 258, ranges: true, reads: map[keymap.Hash]struct{}{keymap.HashKey([]byte("a")): {}, keymap.HashKey([]byte("b")): {}}}
	golden.Hex(t, "row-reads", reads.encode())
	var got rowReadsRecord
	require.NoError(t, got.decode(reads.encode()))
	require.Equal(t, reads, got)
	golden.Hex(t, "key-row-reads", keys.AppendRowReads(nil, 258, 4000))
}

func FuzzConditions(f *testing.F) {
	f.Add((&storetype.UpdateConditions{Rows: []storetype.RowCondition{{Key: []byte("a"), Offset: 1}}, Ranges: true, Newest: 3}).AppendTo(nil))
	f.Add((&storetype.UpdateConditions{Last: &storetype.LastRecord{Offset: 1, Newest: 2}}).AppendTo(nil))
	f.Add((&rowReadsRecord{ranges: true, reads: map[keymap.Hash]struct{}{{}: {}}}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := storetype.DecodeUpdateConditions(b); err == nil {
			same, err := storetype.DecodeUpdateConditions(c.AppendTo(nil))
			require.NoError(t, err)
			require.Equal(t, c, same)
		}
		var r rowReadsRecord
		if r.decode(b) == nil {
			require.Equal(t, fmt.Sprintf("%x", b), fmt.Sprintf("%x", r.encode()))
		}
	})
}

// Compaction removes rows on a replica as it does on a standalone log.
func TestReplicatedCompactionRemovesRows(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	p := r.partition(7)
	compact := func(now int64) {
		t.Helper()
		require.NoError(t, r.s.RemoveLogTo(16, 1, r.last))
		_, err := p.Compact(t.Context(), CompactOptions{Now: now})
		require.NoError(t, err)
	}
	r.put(7, "a", "1", "b", "1", "c", "1")
	r.put(7, "a", "-")
	r.put(7, "last", "1")
	compact(1000)
	require.Equal(t, 5, countRows(t, p), "the tombstone has its time first")
	compact(2000)
	r.put(7, "last", "2")
	compact(3000)
	require.Equal(t, 4, countRows(t, p))
	r.trim(7, 2)
	compact(4000)
	require.Equal(t, 3, countRows(t, p), "b is below the log start")
	r.trim(7, p.HighWatermark())
	require.Equal(t, 1, countRows(t, p))
	require.NoError(t, r.update(7, 1, 0, wasRead("c", 2), "c", "2"), "what a trim took has not changed")
	require.Equal(t, 3, countRows(t, p))
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
	require.Zero(t, countRows(t, p))
}

// A table that is dropped and recreated in one Apply has only its own rows, whether the Apply is
// committed or discarded.
func TestTableDropAndCreateInOneApply(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.createTable(7)
	r.put(7, "a", "1", "b", "1")
	require.NoError(t, r.update(7, 1, 0, wasRead("a", 0), "c", "1"))
	batch := keyed(t, nobody, r.now, keyValue{"b", "2", 0})
	i := r.save(7, batch)
	recreate := func(a *Apply) {
		require.NoError(t, a.DropPartition(7, i-1))
		require.NoError(t, a.CreateTable(7))
		_, _, err := a.Append(r.command(7, i, batch))
		require.NoError(t, err)
	}
	a, err := r.s.BeginApply(16)
	require.NoError(t, err)
	recreate(a)
	require.NoError(t, a.Discard())
	require.NoError(t, r.partition(7).validLocks())
	check := func(want ...keyValue) {
		t.Helper()
		v := r.s.RowView()
		got, err := readRows(v, r.partition(7), nil, nil)
		require.NoError(t, errors.Join(err, v.Close()))
		require.Equal(t, want, got)
	}
	check(keyValue{"a", "1", 0}, keyValue{"b", "1", 1})
	r.apply(recreate)
	check(keyValue{"b", "2", 0})
	require.NoError(t, r.update(7, 2, 0, wasRead("c", -1), "a", "2"), "nothing is held any more")
	require.NoError(t, r.partition(7).validLocks())
}
