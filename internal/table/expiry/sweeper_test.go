package expiry

import (
	"errors"
	"math/rand/v2"
	"sort"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// fakePartition has one batch per record.
type fakePartition struct {
	batches   [][]byte
	rows      map[string]storetype.Row
	deadlines map[string]int64
	corrupt   map[base.Offset]bool
	size      int
	read      int // bytes
}

func newFakePartition() *fakePartition {
	return &fakePartition{rows: make(map[string]storetype.Row), deadlines: make(map[string]int64)}
}

func (p *fakePartition) put(t *testing.T, key string, valueBytes int, deadline int64) {
	var b recordbatch.Builder
	b.Reset(nil)
	require.NoError(t, b.Append(0, []byte(key), make([]byte, valueBytes), []recordbatch.RecordHeader{{Key: Header, Value: strconv.AppendInt(nil, deadline, 10)}}))
	batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID})
	require.NoError(t, err)
	recordbatch.SetBaseOffset(batch, p.LastStable())
	p.rows[key], p.deadlines[key] = storetype.Row{Offset: p.LastStable()}, deadline
	p.batches, p.size = append(p.batches, batch), p.size+len(batch)
}

func (p *fakePartition) LogStart() base.Offset   { return 0 }
func (p *fakePartition) LastStable() base.Offset { return base.Offset(len(p.batches)) }

func (p *fakePartition) NextBatch(after base.Offset) (base.Offset, error) { return after + 1, nil }

func (p *fakePartition) Row(key []byte) (storetype.Row, bool, error) {
	r, ok := p.rows[string(key)]
	return r, ok, nil
}

func (p *fakePartition) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	for f.Batches, f.Bytes = nil, 0; from < p.LastStable() && f.Bytes < maxBytes; from++ {
		if p.corrupt[from] {
			return storetype.ErrCorrupt
		}
		f.Batches, f.Bytes = append(f.Batches, p.batches[from]), f.Bytes+len(p.batches[from])
		p.read += len(p.batches[from])
	}
	return nil
}

// sweep steps until nothing is due, and returns the first error.
func (p *fakePartition) sweep(t *testing.T, s *Sweeper, now int64, removeErr error) (first error) {
	for {
		res, err := s.Step(p, clockguard.At(now), nil, func(keys [][]byte) error {
			require.LessOrEqual(t, len(keys), stepRows)
			for _, key := range keys {
				if deadline, ok := p.deadlines[string(key)]; !ok || deadline > now {
					t.Fatalf("row %s with deadline %d is removed at %d", key, deadline, now)
				}
				if removeErr == nil {
					delete(p.rows, string(key))
					delete(p.deadlines, string(key))
				}
			}
			return removeErr
		})
		require.LessOrEqual(t, len(s.index), spansMax)
		if first = errors.Join(first, err); !res.More && err == nil {
			return first
		}
	}
}

func TestSweeperModel(t *testing.T) {
	rng, p, s := rand.New(rand.NewPCG(1, 2)), newFakePartition(), &Sweeper{TTL: -1}
	failure, full := errors.New("failure"), false
	for now := int64(0); now < 900_000; now += 1000 {
		for range 3 {
			p.put(t, strconv.Itoa(rng.IntN(2000)), 200, now+rng.Int64N(2_000_000))
		}
		switch {
		case now == 800_000:
			s = &Sweeper{TTL: -1} // a restart
		case rng.IntN(10) == 0:
			_ = p.sweep(t, s, now, failure) // the next sweep must find the same rows
			continue
		}
		require.NoError(t, p.sweep(t, s, now, nil))
		full = full || len(s.index) == spansMax
		for key, deadline := range p.deadlines {
			if deadline <= now {
				t.Fatalf("row %s with deadline %d remains at %d", key, deadline, now)
			}
		}
		require.True(t, sort.SliceIsSorted(s.index, func(i, j int) bool { return s.index[i].to <= s.index[j].from }))
	}
	require.True(t, full, "no spans were merged")
}

func TestSweeperReadsLittleWithOneTTL(t *testing.T) {
	const rows = 3000
	p, s := newFakePartition(), &Sweeper{TTL: -1}
	for i := range int64(2 * rows) {
		if i < rows {
			p.put(t, strconv.FormatInt(i, 10), readBytes/4, (i+rows)*1000)
		}
		require.NoError(t, p.sweep(t, s, i*1000, nil))
	}
	require.Empty(t, p.rows)
	require.Empty(t, s.index)
	t.Logf("read the log %.1f times", float64(p.read)/float64(p.size))
	require.Less(t, p.read, 12*p.size) // a scan per interval would read it 3,000 times
}

func TestSweeperLimitsStep(t *testing.T) {
	p, s := newFakePartition(), &Sweeper{TTL: -1}
	for i := range stepRows + 10 {
		p.put(t, strconv.Itoa(i), 0, 5)
	}
	require.NoError(t, p.sweep(t, s, 4, nil))
	read := p.read
	require.NoError(t, p.sweep(t, s, 4, nil))
	require.Equal(t, read, p.read, "nothing is due")
	require.NoError(t, p.sweep(t, s, 5, nil))
	require.Empty(t, p.rows)
}

func TestSweeperPostponesCorruptBatch(t *testing.T) {
	p, s := newFakePartition(), &Sweeper{TTL: -1}
	for _, key := range []string{"a", "b", "c"} {
		p.put(t, key, 0, 0)
	}
	p.corrupt = map[base.Offset]bool{1: true}
	require.ErrorIs(t, p.sweep(t, s, 0, nil), storetype.ErrCorrupt)
	require.Equal(t, map[string]int64{"b": 0}, p.deadlines)
	p.corrupt = nil
	require.NoError(t, p.sweep(t, s, readRetryMillis, nil))
	require.Empty(t, p.rows)
}

// Reads and the Sweeper must agree on every deadline, or a row would be hidden and never deleted.
func FuzzDeadline(f *testing.F) {
	for _, header := range []string{"", "5", "-5", "5.0", " 5", "9223372036854775808"} {
		f.Add([]byte(header), int64(1), uint32(1000))
	}
	f.Fuzz(func(t *testing.T, header []byte, timestamp int64, ms uint32) {
		ttl := TTL(time.Duration(ms+1) * time.Millisecond)
		row := storetype.Row{Timestamp: timestamp, Headers: []recordbatch.RecordHeader{{Key: Header, Value: []byte("0")}, {Key: Header, Value: header}}}
		var b recordbatch.Builder
		b.Reset(nil)
		if ttl == 0 || b.Append(timestamp, nil, nil, row.Headers) != nil {
			t.Skip()
		}
		batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID})
		require.NoError(t, err)
		var it recordbatch.Iterator
		require.NoError(t, it.Reset(batch, nil))
		require.True(t, it.Next())
		deadline, _ := ttl.deadline(it.Record())
		require.True(t, ttl.Expired(&row, deadline))
		require.False(t, deadline-1 < deadline && ttl.Expired(&row, deadline-1))
	})
}

func TestSweeperRemovesRowsAsSoonAsClockIsConfirmed(t *testing.T) {
	const day = 86_400_000
	p, s := newFakePartition(), &Sweeper{TTL: -1}
	p.put(t, "expired", readBytes, day)
	p.put(t, "live", readBytes, 20*day)
	for now := int64(10 * day); now < 10*day+3000; now += 1000 {
		_, err := s.Step(p, clockguard.Reading{Wall: now, Confirmed: now - 10*day, Resumed: 10 * day}, nil, func([][]byte) error {
			return errors.New("a row is removed before the clock is confirmed")
		})
		require.NoError(t, err)
	}
	require.Equal(t, p.size, p.read, "bytes read while the row waits")

	require.NoError(t, p.sweep(t, s, 10*day+3000, nil))
	require.Equal(t, map[string]int64{"live": 20 * day}, p.deadlines)
	require.Equal(t, p.size+len(p.batches[0]), p.read, "only the expired row is read again")
}
