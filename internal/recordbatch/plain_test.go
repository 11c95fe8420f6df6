package recordbatch

import (
	"bytes"
	"math"
	"testing"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

const plainTime = 1_700_000_000_000

// requireSkipsOnlyPlain checks skipPlain against Next, and returns the number of skipped records.
func requireSkipsOnlyPlain(t *testing.T, batch []byte, lo, hi int64, requireKeys bool) int {
	t.Helper()
	var fast Iterator
	if fast.Reset(batch, NewDecompressor(fuzzLimit)) != nil || producerRule(&fast.hdr, &Limits{}) != "" {
		return 0
	}
	slow := fast
	n, maxTS := fast.skipPlain(lo, hi, requireKeys)
	want := int64(math.MinInt64)
	for i := range n {
		if !slow.Next() {
			t.Fatalf("skipped record %d of %x: %v", i, batch, slow.Err())
		}
		r := slow.Record()
		if r.Offset != base.Offset(i) || r.NumHeaders != 0 || r.Timestamp < lo || r.Timestamp > hi || requireKeys && r.Key == nil {
			t.Fatalf("skipped record %d of %x: %+v", i, batch, r)
		}
		want = max(want, r.Timestamp)
	}
	if maxTS != want || fast.pos != slow.pos || fast.left != slow.left {
		t.Fatalf("%x: timestamp %d, position %d, %d left; want %d, %d, %d", batch, maxTS, fast.pos, fast.left, want, slow.pos, slow.left)
	}
	return n
}

func TestSkipPlainWithVarintsOfEachLength(t *testing.T) {
	records := plainRecords(8200) // the last offset deltas and timestamp deltas take three bytes
	records[1].key, records[2].value, records[3].key, records[4].value = nil, nil, []byte{}, []byte{}
	records[5].key, records[6].value, records[7].ts = make([]byte, 9000), make([]byte, 9000), plainTime-100
	for _, tt := range []struct {
		lo, hi      int64
		requireKeys bool
		want        int
	}{
		{math.MinInt64, math.MaxInt64, false, len(records) - 1},
		{math.MinInt64, math.MaxInt64, true, 1},
		{plainTime, math.MaxInt64, false, 7},
		{math.MinInt64, plainTime + 100, false, 101},
	} {
		if n := requireSkipsOnlyPlain(t, mustBuild(t, records, FinishOptions{}), tt.lo, tt.hi, tt.requireKeys); n != tt.want {
			t.Errorf("%+v: skipped %d", tt, n)
		}
	}
	records[9].ts = plainTime + 1<<20 // four bytes
	if n := requireSkipsOnlyPlain(t, mustBuild(t, records, FinishOptions{}), math.MinInt64, math.MaxInt64, false); n != 9 {
		t.Errorf("skipped %d", n)
	}
}

func TestSkipPlainWithAnyByteChanged(t *testing.T) {
	testenv.Sequential(t)
	records := plainRecords(5)
	records[1].key, records[1].value, records[2].value, records[2].ts = nil, nil, bytes.Repeat([]byte{0x80}, 70), plainTime+9000
	records[4].key, records[4].value = nil, nil
	batch := mustBuild(t, records, FinishOptions{})
	for at := HeaderSize; at < len(batch); at++ {
		for range 256 {
			batch[at]++
			requireSkipsOnlyPlain(t, batch, math.MinInt64, math.MaxInt64, false)
		}
	}
}

func FuzzSkipPlain(f *testing.F) {
	addBatches(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		requireSkipsOnlyPlain(t, fitted(b), math.MinInt64, math.MaxInt64, false)
		requireSkipsOnlyPlain(t, fitted(b), plainTime, plainTime+100, true)
	})
}
