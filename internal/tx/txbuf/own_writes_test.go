package txbuf

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/topic/produce"
)

// sortedTable is the host and the view of a table with one partition.
type sortedTable struct {
	produce.Host
	snapshot
	topic produce.Topic
	keys  []string // sorted; each is also its row's value
	read  int      // rows yielded
}

var oneRemotePartition = []engine.Partition{remotePartition{}}

func (s *sortedTable) begin() *Buffer {
	s.topic.Set(&produce.State{Parts: oneRemotePartition, MaxMessageBytes: BytesMax, Table: true})
	u := (&Factory{Host: s, Clock: base.SystemClock{}}).New()
	u.View = func() (engine.Rows, error) { return s, nil }
	return u
}

func (s *sortedTable) Topic(context.Context, string) (*produce.Topic, error) { return &s.topic, nil }

func (*sortedTable) Newest(engine.Partition) (base.Offset, error) { return 0, nil }

func (*sortedTable) Prefetch(engine.Read, iter.Seq[engine.Read]) error { return nil }

func (s *sortedTable) Rows(_ engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	return func(yield func(storetype.Row, error) bool) {
		for _, key := range inRange(s.keys, keys) {
			if s.read++; !yield(storetype.Row{Key: []byte(key), Value: []byte(key)}, nil) {
				return
			}
		}
	}
}

func inRange(sorted []string, keys storetype.KeyRange) iter.Seq2[int, string] {
	if keys.To != nil {
		to, _ := slices.BinarySearch(sorted, string(keys.To))
		sorted = sorted[:to]
	}
	from, _ := slices.BinarySearch(sorted, string(keys.From))
	if keys.Reverse {
		return slices.Backward(sorted[from:])
	}
	return slices.All(sorted[from:])
}

// Each scan sees the writes before its start and no others, while other scans are open and writes are undone.
func TestScanOfOwnWritesModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	all := []string{"", "a", "a\x00", "b", "c", "d", "e", "f", "g", "h"}
	bound := func() []byte {
		if rnd.IntN(2) == 0 {
			return nil
		}
		return []byte(all[rnd.IntN(len(all))])
	}
	for range 200 {
		table, model := &sortedTable{}, map[string]string{}
		for _, key := range all {
			if rnd.IntN(3) > 0 {
				table.keys, model[key] = append(table.keys, key), key
			}
		}
		u := table.begin()
		var history []map[string]string // the model before each record
		type openScan struct {
			*Rows
			want []string
		}
		var scans []*openScan
		closeScans := func() {
			for _, s := range scans {
				s.Close()
			}
			scans = nil
		}
		for step := range 100 {
			switch n := rnd.IntN(100); {
			case n < 25:
				history = append(history, maps.Clone(model))
				r := engine.Record{Key: []byte(all[rnd.IntN(len(all))])}
				if delete(model, string(r.Key)); n < 10 {
					r.Value, model[string(r.Key)] = fmt.Append(nil, step), fmt.Sprint(step)
				}
				require.NoError(t, u.Add(t.Context(), &r))
			case n < 28 && len(history) > 0:
				closeScans()
				to := rnd.IntN(len(history))
				u.Undo(to)
				model, history = history[to], history[:to]
			case n < 45 || len(scans) == 0:
				keys := storetype.KeyRange{From: bound(), To: bound(), Reverse: rnd.IntN(2) == 0}
				rows, err := u.Scan(oneRemotePartition, keys)
				require.NoError(t, err)
				s := &openScan{Rows: rows}
				for _, key := range inRange(slices.Sorted(maps.Keys(model)), keys) {
					s.want = append(s.want, key+"="+model[key])
				}
				scans = append(scans, s)
			default:
				s := scans[max(0, len(scans)-1-rnd.IntN(3))]
				r, ok, err := s.Next()
				require.NoError(t, err)
				if require.Equal(t, len(s.want) > 0, ok); ok {
					require.Equal(t, s.want[0], fmt.Sprintf("%s=%s", r.Key, r.Value))
					s.want = s.want[1:]
				}
			}
		}
		closeScans()
	}
}

// A scan that reads one row costs about the same however much the transaction has written.
func TestScanCostIsIndependentOfWrites(t *testing.T) {
	key := func(i int) []byte { return fmt.Appendf(nil, "%06d", i) }
	for name, c := range map[string]struct {
		keys  storetype.KeyRange
		write func(i, n int) engine.Record
	}{
		"append":       {storetype.KeyRange{Reverse: true}, func(i, n int) engine.Record { return engine.Record{Key: key(n + i), Value: []byte{}} }},
		"delete first": {storetype.KeyRange{}, func(i, _ int) engine.Record { return engine.Record{Key: key(i)} }},
		"delete last":  {storetype.KeyRange{Reverse: true}, func(i, n int) engine.Record { return engine.Record{Key: key(n - 1 - i)} }},
		"replace":      {storetype.KeyRange{}, func(i, _ int) engine.Record { return engine.Record{Key: key(i), Value: []byte{}} }},
	} {
		bytesPerRow := func(n int) uint64 {
			table := &sortedTable{}
			for i := range n {
				table.keys = append(table.keys, string(key(i)))
			}
			u := table.begin()
			bytes := alloctest.Of(func() {
				for i := range n {
					rows, err := u.Scan(oneRemotePartition, c.keys)
					require.NoError(t, err)
					_, _, err = rows.Next()
					require.NoError(t, err)
					rows.Close()
					r := c.write(i, n)
					require.NoError(t, u.Add(t.Context(), &r))
				}
			})
			require.LessOrEqual(t, table.read, 2*n, name)
			return bytes / uint64(n)
		}
		require.Less(t, bytesPerRow(2000), 2*bytesPerRow(200), name)
	}
}
