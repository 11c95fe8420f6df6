package store

import (
	"bytes"
	"encoding/hex"
	"flag"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

var update = flag.Bool("store.update", false, "rewrite the golden files of the on-disk format")

// golden returns values whose encoding must never change, because stored data must stay readable.
func golden() (entries map[string]layout.IndexEntry, states map[string]layout.PartitionState, producers map[string]*producerTable) {
	entries = map[string]layout.IndexEntry{
		"entry-zero": {ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1},
		"entry-plain": {LastOffsetDelta: 9, Records: 10, Size: 1000, Epoch: 3, MaxTimestamp: 1_700_000_000_000,
			BytesTotal: 123_456, RecordsTotal: 789, ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1},
		"entry-producer": {LastOffsetDelta: 300, Records: 200, Size: 70_000, Epoch: -1, MaxTimestamp: -1,
			BytesTotal: 1 << 40, RecordsTotal: 1 << 33, ProducerID: 4000, ProducerEpoch: 7, BaseSequence: 99},
		"entry-max": {LastOffsetDelta: math.MaxInt32, Records: math.MaxInt32, Size: math.MaxInt32, Epoch: math.MaxInt32 - 1,
			MaxTimestamp: math.MaxInt64, BytesTotal: math.MaxInt64, RecordsTotal: math.MaxInt64,
			ProducerID: math.MaxInt64, ProducerEpoch: math.MaxInt16, BaseSequence: math.MaxInt32},
		"entry-replicated": {LastOffsetDelta: 9, Records: 10, Size: 1000, Epoch: 3, MaxTimestamp: 1_700_000_000_000,
			BytesTotal: 123_456, RecordsTotal: 789, ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1,
			Position: 70_000, AppendedAt: 1_700_000_000_123},
		"entry-replicated-max": {LastOffsetDelta: math.MaxInt32, Records: math.MaxInt32, Size: math.MaxInt32, Epoch: math.MaxInt32 - 1,
			MaxTimestamp: math.MaxInt64, BytesTotal: math.MaxInt64, RecordsTotal: math.MaxInt64,
			ProducerID: math.MaxInt64, ProducerEpoch: math.MaxInt16, BaseSequence: math.MaxInt32,
			Position: math.MaxUint64, AppendedAt: math.MinInt64},
		"entry-transactional": {LastOffsetDelta: 9, Records: 10, Size: 1000, Epoch: 3, MaxTimestamp: 1_700_000_000_000,
			BytesTotal: 123_456, RecordsTotal: 789, ProducerID: 4000, ProducerEpoch: 7, BaseSequence: 99, Txn: layout.TxnData},
		"entry-group-offsets": {Size: 100, Epoch: 3, ProducerID: 4000, ProducerEpoch: 7, BaseSequence: -1, Txn: layout.TxnPlain},
		"entry-abort":         {Records: 1, Size: 78, Epoch: 3, ProducerID: 4000, ProducerEpoch: 8, BaseSequence: -1, Txn: layout.TxnAbort, CoordinatorEpoch: 300},
		"entry-commit-max": {LastOffsetDelta: math.MaxInt32, Records: math.MaxInt32, Size: math.MaxInt32, Epoch: math.MaxInt32 - 1,
			MaxTimestamp: math.MaxInt64, BytesTotal: math.MaxInt64, RecordsTotal: math.MaxInt64,
			ProducerID: math.MaxInt64, ProducerEpoch: math.MaxInt16, BaseSequence: -1, Txn: layout.TxnCommit, CoordinatorEpoch: math.MinInt32,
			Position: math.MaxUint64, AppendedAt: math.MinInt64},
	}
	states = map[string]layout.PartitionState{
		"state-zero": {},
		"state-plain": {LogStart: 5, Next: 500, MaxTimestamp: 1_700_000_000_000, BytesTotal: 10_000, RecordsTotal: 495,
			BytesRemoved: 3000, RecordsRemoved: 20, CompactedTo: 400},
		"state-max": {LogStart: math.MaxInt64, Next: math.MaxInt64, MaxTimestamp: math.MinInt64, BytesTotal: math.MaxInt64,
			RecordsTotal: math.MaxInt64, BytesRemoved: math.MaxInt64, RecordsRemoved: math.MaxInt64, CompactedTo: math.MaxInt64},
		"state-replicated": {LogStart: 5, Next: 500, MaxTimestamp: 1_700_000_000_000, BytesTotal: 10_000, RecordsTotal: 495,
			BytesRemoved: 3000, RecordsRemoved: 20, CompactedTo: 400, Shard: 16, Epoch: 7, AppendedAt: 1_700_000_000_123},
	}
	one := &producerTable{}
	for i := range int32(7) {
		one.record(77, 2, i*10, 10, base.Offset(i)*100, 1_700_000_000_000+int64(i))
	}
	wrapped := &producerTable{}
	wrapped.record(0, 0, math.MaxInt32-1, 4, 1<<40, -1)
	several := &producerTable{}
	for id := range int64(20) {
		several.record(id*37%20, int16(id), 0, 1, base.Offset(id), id)
	}
	transactional := &producerTable{}
	transactional.record(5, 0, 0, 1, 0, 1_700_000_000_000)
	transactional.trackBatch(1, &layout.IndexEntry{ProducerID: 7, ProducerEpoch: 1, Txn: layout.TxnData}, 1_700_000_000_001)
	transactional.trackBatch(3, &layout.IndexEntry{ProducerID: 8, ProducerEpoch: 3, BaseSequence: -1, Txn: layout.TxnAbort, CoordinatorEpoch: 4}, 1_700_000_000_003)
	producers = map[string]*producerTable{"producers-none": {}, "producers-one": one, "producers-wrapped": wrapped, "producers-several": several,
		"producers-transactional": transactional}
	return entries, states, producers
}

// goldenBytes compares an encoding with its golden file, or writes the file with -store.update.
func goldenBytes(t *testing.T, name string, encoded []byte) {
	t.Helper()
	path := filepath.Join("testdata", name+".hex")
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(hex.EncodeToString(encoded)+"\n"), 0o644))
	}
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	want, err := hex.DecodeString(strings.TrimSpace(string(text)))
	require.NoError(t, err)
	require.Equal(t, want, encoded, name)
}

func TestGoldenBytes(t *testing.T) {
	entries, states, producers := golden()
	for name, want := range entries {
		b := want.AppendTo(nil)
		goldenBytes(t, name, b)
		var got layout.IndexEntry
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	for name, want := range states {
		b := want.Encode()
		goldenBytes(t, name, b)
		var got layout.PartitionState
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	for name, want := range producers {
		b := want.encode(12_345)
		goldenBytes(t, name, b)
		var got producerTable
		next, err := got.decode(b)
		require.NoError(t, err)
		require.Equal(t, base.Offset(12_345), next)
		require.Len(t, got.entries, len(want.entries))
		for id, e := range want.entries {
			require.Equal(t, e.stored(), got.entries[id].stored())
		}
		require.Equal(t, want.txns.producers, got.txns.producers)
		require.Equal(t, want.txns.open, got.txns.open)
	}
	for name, want := range goldenRaft() {
		b := want.AppendTo(nil)
		require.Len(t, b, want.Size())
		goldenBytes(t, name, b)
		var got layout.RaftEntry
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	goldenBytes(t, "raft-snapshot", layout.EncodeRaftSnapshot(300, []byte("meta")))
	goldenBytes(t, "raft-start", layout.EncodeRaftStart(300, 299))
	goldenBytes(t, "shard-record", (&layout.ShardRecord{Applied: 300}).Encode())
	goldenBytes(t, "shard-record-importing", (&layout.ShardRecord{Applied: 300, Importing: true}).Encode())
	goldenBytes(t, "key-raft-state", keys.RaftMeta(16, 3, keys.RaftState))
	goldenBytes(t, "key-raft-entry", keys.RaftEntry(16, 3, 258))
	goldenBytes(t, "key-shard", keys.Shard(keys.KindShard, 16))
	goldenBytes(t, "key-member", keys.Member(16, 258))
	goldenBytes(t, "key-shard-setting", keys.ShardSetting(16, "a"))
	goldenBytes(t, "key-deferred", keys.Deferred(16, 258, 3, deferredAll))
	goldenBytes(t, "key-data", keys.Entry(keys.KindData, 258, 772))
	goldenBytes(t, "key-index", keys.Entry(keys.KindIndex, math.MaxUint64, math.MaxInt64))
	goldenBytes(t, "key-state", keys.Partition(keys.KindState, 1))
	goldenBytes(t, "key-producers", keys.Partition(keys.KindProducers, 1))
	goldenBytes(t, "key-setting", keys.Meta("topic/a"))
	goldenBytes(t, "key-value", keys.Value(3, 258, 772))
	goldenBytes(t, "key-aborted", keys.Entry(keys.KindAborted, 258, 772))
	aborted := layout.Aborted{Producer: 4000, First: 300, Stable: 70_000}
	goldenBytes(t, "aborted", aborted.Encode())
	var same layout.Aborted
	require.NoError(t, same.Decode(aborted.Encode()))
	require.Equal(t, aborted, same)
	ref := vlog.Ref{File: 3, Offset: 258, Size: 70_000, Head: 0x01020304}
	b := make([]byte, vlog.RefLen)
	ref.Put(b)
	goldenBytes(t, "value-ref", b)
	got, ok := vlog.DecodeRef(b)
	require.True(t, ok)
	require.Equal(t, ref, got)
}

// goldenRaft returns sample Raft log entries.
func goldenRaft() map[string]layout.RaftEntry {
	return map[string]layout.RaftEntry{
		"raft-entry-empty":   {Head: []byte{}},
		"raft-entry-head":    {Head: []byte("head")},
		"raft-entry-payload": {HasPayload: true, Partition: 300, PayloadSize: 70_000, PayloadCRC: 0x01020304, Head: []byte("head")},
		"raft-entry-max":     {HasPayload: true, Partition: math.MaxUint64, PayloadSize: math.MaxInt32, PayloadCRC: math.MaxUint32, Head: []byte{}},
	}
}

func FuzzRaftEntry(f *testing.F) {
	for _, e := range goldenRaft() {
		f.Add(e.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again layout.RaftEntry
		if e.Decode(b) != nil {
			return
		}
		out := e.AppendTo(nil)
		if len(out) != e.Size() || len(out) > len(b) {
			t.Fatalf("%d bytes became %d, size says %d", len(b), len(out), e.Size())
		}
		if err := again.Decode(out); err != nil || !bytes.Equal(again.Head, e.Head) || again.Partition != e.Partition ||
			again.PayloadSize != e.PayloadSize || again.PayloadCRC != e.PayloadCRC || again.HasPayload != e.HasPayload {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
		if e.HasPayload != (e.PayloadSize > 0) || len(e.Head) > len(b) {
			t.Fatalf("impossible %+v", e)
		}
	})
}

func FuzzRaftRecords(f *testing.F) {
	f.Add(layout.EncodeRaftSnapshot(300, []byte("meta")))
	f.Add(layout.EncodeRaftStart(300, 299))
	f.Add((&layout.ShardRecord{Applied: 300, Importing: true}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if index, meta, err := layout.DecodeRaftSnapshot(b); err == nil {
			i, m, err := layout.DecodeRaftSnapshot(layout.EncodeRaftSnapshot(index, meta))
			if err != nil || i != index || !bytes.Equal(m, meta) {
				t.Fatalf("%d %x became %d %x, %v", index, meta, i, m, err)
			}
		}
		if first, applied, err := layout.DecodeRaftStart(b); err == nil {
			fi, a, err := layout.DecodeRaftStart(layout.EncodeRaftStart(first, applied))
			if err != nil || fi != first || a != applied || a >= fi {
				t.Fatalf("%d %d became %d %d, %v", first, applied, fi, a, err)
			}
		}
		var r, again layout.ShardRecord
		if r.Decode(b) == nil {
			if err := again.Decode(r.Encode()); err != nil || again != r {
				t.Fatalf("%+v became %+v, %v", r, again, err)
			}
		}
	})
}

// Any decodable input must round-trip to the same value. The bytes may differ, because varints can
// be overlong. Decoding must not panic or allocate based on unchecked lengths.

func FuzzIndexEntry(f *testing.F) {
	entries, _, _ := golden()
	for _, e := range entries {
		f.Add(e.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again layout.IndexEntry
		if e.Decode(b) != nil {
			return
		}
		out := e.AppendTo(nil)
		if err := again.Decode(out); err != nil || again != e || len(out) > len(b) || len(out) > 128 {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
		if e.LastOffsetDelta < 0 || e.Records < 0 || e.Size < 0 || e.Epoch < -1 || e.ProducerID < -1 {
			t.Fatalf("impossible %+v", e)
		}
	})
}

func FuzzAbortedTransaction(f *testing.F) {
	f.Add((&layout.Aborted{Producer: 4000, First: 300, Stable: 70_000}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again layout.Aborted
		if e.Decode(b) != nil {
			return
		}
		if err := again.Decode(e.Encode()); err != nil || again != e || e.Producer < 0 || e.First < 0 || e.Stable < 0 {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
	})
}

func FuzzPartitionState(f *testing.F) {
	_, states, _ := golden()
	for _, s := range states {
		f.Add(s.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s, again layout.PartitionState
		if s.Decode(b) != nil {
			return
		}
		if err := again.Decode(s.Encode()); err != nil || again != s {
			t.Fatalf("%+v became %+v, %v", s, again, err)
		}
		if s.LogStart < 0 || s.Next < 0 || s.CompactedTo < 0 {
			t.Fatalf("impossible %+v", s)
		}
	})
}

func FuzzProducerTable(f *testing.F) {
	_, _, producers := golden()
	for _, p := range producers {
		f.Add(p.encode(7))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var p, again producerTable
		next, err := p.decode(b)
		if err != nil {
			return
		}
		if err := p.valid(); err != nil {
			t.Fatal(err)
		}
		out := p.encode(next)
		n, err := again.decode(out)
		if err != nil || n != next || len(again.entries) != len(p.entries) {
			t.Fatalf("%d entries became %d, %v", len(p.entries), len(again.entries), err)
		}
		for id, e := range p.entries {
			if again.entries[id].stored() != e.stored() {
				t.Fatalf("producer %d: %+v became %+v", id, e, again.entries[id])
			}
			// The decoded table must be usable without a panic.
			_, _ = p.check(1, id, e.epoch, 0, 1)
			p.record(id, e.epoch, 5, 1, next, 0)
			p.trackBatch(next, &layout.IndexEntry{ProducerID: id, ProducerEpoch: e.epoch, BaseSequence: -1, Txn: layout.TxnCommit}, 0)
		}
		if err := p.valid(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestDecodersRequireExactInput checks that truncated input, trailing bytes and unknown versions
// are rejected.
func TestDecodersRequireExactInput(t *testing.T) {
	entries, states, producers := golden()
	check := func(b []byte, decode func([]byte) error) {
		t.Helper()
		require.NoError(t, decode(b))
		for i := range b {
			require.Error(t, decode(b[:i]), "%x cut to %d", b, i)
		}
		require.Error(t, decode(append(bytes.Clone(b), 0)))
		other := bytes.Clone(b)
		other[0]++
		require.Error(t, decode(other))
	}
	for _, e := range entries {
		check(e.AppendTo(nil), new(layout.IndexEntry).Decode)
	}
	for _, s := range states {
		check(s.Encode(), new(layout.PartitionState).Decode)
	}
	check(layout.EncodeRaftStart(300, 299), func(b []byte) error { _, _, err := layout.DecodeRaftStart(b); return err })
	check((&layout.ShardRecord{Applied: 300}).Encode(), new(layout.ShardRecord).Decode)
	check((&layout.Aborted{Producer: 4000, First: 300, Stable: 70_000}).Encode(), new(layout.Aborted).Decode)
	for _, p := range producers {
		check(p.encode(9), func(b []byte) error { _, err := new(producerTable).decode(b); return err })
	}
}

func TestProducerTableIsBounded(t *testing.T) {
	var p producerTable
	for i := range int64(maxProducersPerPartition + 100) {
		p.record(i, 0, 0, 1, base.Offset(i), i/2)
	}
	require.NoError(t, p.valid())
	require.Len(t, p.entries, maxProducersPerPartition)
	require.NotContains(t, p.entries, int64(99), "the longest-idle producer is evicted")
	require.Contains(t, p.entries, int64(100))
	p.expire(math.MaxInt64)
	require.Empty(t, p.entries)
}
