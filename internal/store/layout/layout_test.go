package layout

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/golden"
)

// samples returns values whose encoding must never change, because stored data must stay readable.
func samples() (entries map[string]IndexEntry, states map[string]PartitionState) {
	entries = map[string]IndexEntry{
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
			BytesTotal: 123_456, RecordsTotal: 789, ProducerID: 4000, ProducerEpoch: 7, BaseSequence: 99, Txn: TxnData},
		"entry-group-offsets": {Size: 100, Epoch: 3, ProducerID: 4000, ProducerEpoch: 7, BaseSequence: -1, Txn: TxnPlain},
		"entry-abort":         {Records: 1, Size: 78, Epoch: 3, ProducerID: 4000, ProducerEpoch: 8, BaseSequence: -1, Txn: TxnAbort, CoordinatorEpoch: 300},
		"entry-commit-max": {LastOffsetDelta: math.MaxInt32, Records: math.MaxInt32, Size: math.MaxInt32, Epoch: math.MaxInt32 - 1,
			MaxTimestamp: math.MaxInt64, BytesTotal: math.MaxInt64, RecordsTotal: math.MaxInt64,
			ProducerID: math.MaxInt64, ProducerEpoch: math.MaxInt16, BaseSequence: -1, Txn: TxnCommit, CoordinatorEpoch: math.MinInt32,
			Position: math.MaxUint64, AppendedAt: math.MinInt64},
	}
	states = map[string]PartitionState{
		"state-zero": {},
		"state-plain": {LogStart: 5, Next: 500, MaxTimestamp: 1_700_000_000_000, BytesTotal: 10_000, RecordsTotal: 495,
			BytesRemoved: 3000, RecordsRemoved: 20, CompactedTo: 400},
		"state-max": {LogStart: math.MaxInt64, Next: math.MaxInt64, MaxTimestamp: math.MinInt64, BytesTotal: math.MaxInt64,
			RecordsTotal: math.MaxInt64, BytesRemoved: math.MaxInt64, RecordsRemoved: math.MaxInt64, CompactedTo: math.MaxInt64},
		"state-replicated": {LogStart: 5, Next: 500, MaxTimestamp: 1_700_000_000_000, BytesTotal: 10_000, RecordsTotal: 495,
			BytesRemoved: 3000, RecordsRemoved: 20, CompactedTo: 400, Shard: 16, Epoch: 7, AppendedAt: 1_700_000_000_123},
	}
	return entries, states
}

func TestGoldenBytes(t *testing.T) {
	entries, states := samples()
	for name, want := range entries {
		b := want.AppendTo(nil)
		golden.Hex(t, name, b)
		var got IndexEntry
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	for name, want := range states {
		b := want.Encode()
		golden.Hex(t, name, b)
		var got PartitionState
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	for name, want := range goldenRaft() {
		b := want.AppendTo(nil)
		require.Len(t, b, want.Size())
		golden.Hex(t, name, b)
		var got RaftEntry
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	golden.Hex(t, "raft-snapshot", EncodeRaftSnapshot(300, []byte("meta")))
	golden.Hex(t, "raft-start", EncodeRaftStart(300, 299))
	golden.Hex(t, "shard-record", (&ShardRecord{Applied: 300}).Encode())
	golden.Hex(t, "shard-record-importing", (&ShardRecord{Applied: 300, Importing: true}).Encode())
	aborted := Aborted{Producer: 4000, First: 300, Stable: 70_000}
	golden.Hex(t, "aborted", aborted.Encode())
	var same Aborted
	require.NoError(t, same.Decode(aborted.Encode()))
	require.Equal(t, aborted, same)
}

// goldenRaft returns sample Raft log entries.
func goldenRaft() map[string]RaftEntry {
	return map[string]RaftEntry{
		"raft-entry-empty":    {Head: []byte{}},
		"raft-entry-head":     {Head: []byte("head")},
		"raft-entry-payload":  {Payloads: []Payload{{300, 70_000, 0x01020304}}, Head: []byte("head")},
		"raft-entry-payloads": {Payloads: []Payload{{300, 70_000, 0x01020304}, {2, 61, 5}}, Head: []byte("head")},
		"raft-entry-max":      {Payloads: []Payload{{math.MaxUint64, math.MaxInt32, math.MaxUint32}}, Head: []byte{}},
	}
}

func FuzzRaftEntry(f *testing.F) {
	for _, e := range goldenRaft() {
		f.Add(e.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again RaftEntry
		if e.Decode(b) != nil {
			return
		}
		out := e.AppendTo(nil)
		if len(out) != e.Size() || len(out) > len(b) {
			t.Fatalf("%d bytes became %d, size says %d", len(b), len(out), e.Size())
		}
		if err := again.Decode(out); err != nil || !bytes.Equal(again.Head, e.Head) || !slices.Equal(again.Payloads, e.Payloads) {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
		if e.PayloadBytes() < len(e.Payloads) || len(e.Head) > len(b) {
			t.Fatalf("impossible %+v", e)
		}
	})
}

func FuzzRaftRecords(f *testing.F) {
	f.Add(EncodeRaftSnapshot(300, []byte("meta")))
	f.Add(EncodeRaftStart(300, 299))
	f.Add((&ShardRecord{Applied: 300, Importing: true}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if index, meta, err := DecodeRaftSnapshot(b); err == nil {
			i, m, err := DecodeRaftSnapshot(EncodeRaftSnapshot(index, meta))
			if err != nil || i != index || !bytes.Equal(m, meta) {
				t.Fatalf("%d %x became %d %x, %v", index, meta, i, m, err)
			}
		}
		if first, applied, err := DecodeRaftStart(b); err == nil {
			fi, a, err := DecodeRaftStart(EncodeRaftStart(first, applied))
			if err != nil || fi != first || a != applied || a >= fi {
				t.Fatalf("%d %d became %d %d, %v", first, applied, fi, a, err)
			}
		}
		var r, again ShardRecord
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
	entries, _ := samples()
	for _, e := range entries {
		f.Add(e.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again IndexEntry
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
	f.Add((&Aborted{Producer: 4000, First: 300, Stable: 70_000}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		var e, again Aborted
		if e.Decode(b) != nil {
			return
		}
		if err := again.Decode(e.Encode()); err != nil || again != e || e.Producer < 0 || e.First < 0 || e.Stable < 0 {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
	})
}

func FuzzPartitionState(f *testing.F) {
	_, states := samples()
	for _, s := range states {
		f.Add(s.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s, again PartitionState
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

// TestDecodersRequireExactInput checks that truncated input, trailing bytes and unknown versions
// are rejected.
func TestDecodersRequireExactInput(t *testing.T) {
	entries, states := samples()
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
		check(e.AppendTo(nil), new(IndexEntry).Decode)
	}
	for _, s := range states {
		check(s.Encode(), new(PartitionState).Decode)
	}
	check(EncodeRaftStart(300, 299), func(b []byte) error { _, _, err := DecodeRaftStart(b); return err })
	check((&ShardRecord{Applied: 300}).Encode(), new(ShardRecord).Decode)
	check((&Aborted{Producer: 4000, First: 300, Stable: 70_000}).Encode(), new(Aborted).Decode)
}

func TestGoldenRows(t *testing.T) {
	for name, want := range map[string]Row{
		"row-plain":   {Offset: 300, VisibleAt: 300, Timestamp: 1_700_000_000_000, Value: []byte("value")},
		"row-empty":   {Value: []byte{}},
		"row-deleted": {Offset: 300, VisibleAt: 70_000, Timestamp: -1, Deleted: true},
		"row-headers": {Offset: math.MaxInt64, VisibleAt: math.MaxInt64, Timestamp: math.MinInt64, NumHeaders: 1, Headers: []byte("\x02h\x02v"), Value: []byte("value")},
	} {
		b := want.AppendTo(nil)
		require.Len(t, b, want.Size())
		golden.Hex(t, name, b)
		var got Row
		require.NoError(t, got.Decode(b))
		require.Equal(t, want, got)
	}
	for name, want := range map[string]RowsState{"rows-state": {Built: 300, End: 70_000, Swept: 5}, "rows-state-lost": {Lost: true}, "rows-state-changed": {Changed: 300}} {
		golden.Hex(t, name, want.Encode())
		var got RowsState
		require.NoError(t, got.Decode(want.Encode()))
		require.Equal(t, want, got)
	}
}

func FuzzRow(f *testing.F) {
	f.Add((&Row{Offset: 1, NumHeaders: 1, Headers: []byte("\x02h\x02v"), Value: []byte("value")}).AppendTo(nil))
	f.Add((&RowsState{Built: 1, End: 2, Swept: 1}).Encode())
	f.Add((&RowsState{Changed: 3}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		var r Row
		if r.Decode(b) == nil {
			var same Row
			require.NoError(t, same.Decode(r.AppendTo(nil)))
			require.Equal(t, r, same)
		}
		var s RowsState
		if s.Decode(b) == nil {
			var same RowsState
			require.NoError(t, same.Decode(s.Encode()))
			require.Equal(t, s, same)
		}
	})
}
