package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// Compaction keeps the log's last batch, which need not be its last committed one.
func TestLastRecordCoversCompactedTombstone(t *testing.T) {
	for name, records := range map[string][]keyValue{
		"older row remains": {{key: "a", value: "1"}, {key: "b", value: "1"}, {key: "b", value: "-"}},
		"no row remains":    {{key: "b", value: "1"}, {key: "b", value: "2"}, {key: "b", value: "-"}},
	} {
		t.Run(name, func(t *testing.T) {
			s, p := openPartition(t, db.Options{})
			for i, r := range records {
				appendTo(t, p, inTransaction(t, p, 1, 0, int32(i), r))
				appendTo(t, p, marker(t, p, 1, 0, commits))
			}
			for range 3 {
				compact(t, p, CompactOptions{Now: 1000})
			}
			left, _, err := readCommitted(p, 2, 1<<20)
			require.NoError(t, err)
			require.Empty(t, left)
			v := s.RowView()
			last, err := v.LastRecord(p)
			require.NoError(t, err)
			require.Equal(t, base.Offset(4), last.Offset)
			require.NoError(t, v.Close())
			require.NoError(t, s.Close())
		})
	}
}

func TestHashCoversTrackedLastRecord(t *testing.T) {
	sums := make(map[[32]byte]bool)
	for _, u := range []*storetype.UpdateConditions{nil, {Last: &storetype.LastRecord{Offset: -1, Newest: 0}}, {Last: &storetype.LastRecord{Offset: 0, Newest: 0}}} {
		s := openMem(t, db.NewMemFS())
		r := newReplica(t, s, 16)
		r.create(7)
		r.mustAppend(7, "plain")
		x := inTransaction(t, r.partition(7), 1, 0, 0, keyValue{key: "a", value: "open"})
		i := r.save(7, x)
		r.apply(func(a *Apply) {
			c := r.command(7, i, x)
			c.Transactional, c.Ended, c.Update = true, x.Ended, u
			_, _, err := a.Append(c)
			require.NoError(t, err)
		})
		sums[hashOf(t, s, 16, nil)] = true
	}
	require.Len(t, sums, 3)
}
