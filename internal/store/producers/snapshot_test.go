package producers

import (
	"bytes"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/test/golden"
)

// stored returns the part of the entry that a snapshot holds.
func (e *producerEntry) stored() producerEntry {
	out := *e
	out.slot = 0
	return out
}

// samples returns tables whose encoding must never change.
func samples() map[string]*Table {
	one := &Table{}
	for i := range int32(7) {
		one.record(77, 2, i*10, 10, base.Offset(i)*100, 1_700_000_000_000+int64(i))
	}
	wrapped := &Table{}
	wrapped.record(0, 0, math.MaxInt32-1, 4, 1<<40, -1)
	several := &Table{}
	for id := range int64(20) {
		several.record(id*37%20, int16(id), 0, 1, base.Offset(id), id)
	}
	transactional := &Table{}
	transactional.record(5, 0, 0, 1, 0, 1_700_000_000_000)
	transactional.Track(1, &layout.IndexEntry{ProducerID: 7, ProducerEpoch: 1, Txn: layout.TxnData}, 1_700_000_000_001)
	transactional.Track(3, &layout.IndexEntry{ProducerID: 8, ProducerEpoch: 3, BaseSequence: -1, Txn: layout.TxnAbort, CoordinatorEpoch: 4}, 1_700_000_000_003)
	return map[string]*Table{"producers-none": {}, "producers-one": one, "producers-wrapped": wrapped, "producers-several": several,
		"producers-transactional": transactional}
}

func TestGoldenSnapshots(t *testing.T) {
	for name, want := range samples() {
		b := want.Encode(12_345)
		golden.Hex(t, name, b)
		var got Table
		next, err := got.Decode(b)
		require.NoError(t, err)
		require.Equal(t, base.Offset(12_345), next)
		require.Len(t, got.entries, len(want.entries))
		for id, e := range want.entries {
			require.Equal(t, e.stored(), got.entries[id].stored())
		}
		require.Equal(t, want.txns.producers, got.txns.producers)
		require.Equal(t, want.txns.open, got.txns.open)
	}
}

func TestDecodeRequiresExactInput(t *testing.T) {
	for name, p := range samples() {
		b := p.Encode(9)
		bad := [][]byte{append(bytes.Clone(b), 0), append([]byte{b[0] + 1}, b[1:]...)}
		for i := range b {
			bad = append(bad, b[:i])
		}
		for _, b := range bad {
			_, err := new(Table).Decode(b)
			require.Error(t, err, "%s: %x", name, b)
		}
	}
}

func FuzzProducerTable(f *testing.F) {
	for _, p := range samples() {
		f.Add(p.Encode(7))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var p, again Table
		next, err := p.Decode(b)
		if err != nil {
			return
		}
		if err := p.Validate(); err != nil {
			t.Fatal(err)
		}
		out := p.Encode(next)
		n, err := again.Decode(out)
		if err != nil || n != next || len(again.entries) != len(p.entries) {
			t.Fatalf("%d entries became %d, %v", len(p.entries), len(again.entries), err)
		}
		for id, e := range p.entries {
			if again.entries[id].stored() != e.stored() {
				t.Fatalf("producer %d: %+v became %+v", id, e, again.entries[id])
			}
			// The decoded table must be usable without a panic.
			_, _ = p.checkSequence(1, id, e.epoch, 0, 1)
			p.record(id, e.epoch, 5, 1, next, 0)
			p.Track(next, &layout.IndexEntry{ProducerID: id, ProducerEpoch: e.epoch, BaseSequence: -1, Txn: layout.TxnCommit}, 0)
		}
		if err := p.Validate(); err != nil {
			t.Fatal(err)
		}
	})
}
