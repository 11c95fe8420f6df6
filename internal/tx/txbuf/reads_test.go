package txbuf

import (
	"iter"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

type remotePartition struct{ engine.Partition }

func (remotePartition) Local() (engine.LocalReplica, error) { return nil, engine.ErrNoReplica }

// busyLeader is a view of a partition in which every row is rewritten between any two calls.
type busyLeader struct {
	snapshot
	newest base.Offset
}

func (l *busyLeader) Row(p engine.Partition, key []byte) (storetype.Row, bool, error) {
	at, err := l.Newest(p)
	return storetype.Row{Key: key, Offset: at}, true, err
}

func (l *busyLeader) Newest(engine.Partition) (base.Offset, error) {
	l.newest++
	return l.newest, nil
}

func (*busyLeader) Prefetch(engine.Read, iter.Seq[engine.Read]) error { return nil }

func (*busyLeader) AsOf() uint64 { return 0 }

// A whole partition in the read set covers only the rows that were read after its end offset.
func TestReadSetKeepsRowsReadBeforeTheLimit(t *testing.T) {
	u := new(Factory).New()
	u.View = func() (engine.Rows, error) { return new(busyLeader), nil }
	var read []base.Offset
	for i := range rowsReadMax + 5 {
		row, _, err := u.Get(remotePartition{}, []byte(strconv.Itoa(i)))
		require.NoError(t, err)
		read = append(read, row.Offset)
	}
	seen := u.appendReadSet(engine.Seen{})
	require.Len(t, seen.Ranges, 1)
	require.Equal(t, rowsReadMax, len(seen.Rows))
	for i, r := range seen.Rows {
		require.Equal(t, read[i], r.Offset)
	}
	require.GreaterOrEqual(t, read[len(seen.Rows)], seen.Ranges[0].Newest)
}
