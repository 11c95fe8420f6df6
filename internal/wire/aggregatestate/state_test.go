package aggregatestate

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// Every later release must read this row.
const storedPosition = `{"source":"events","source_id":"AQAAAAAAAAAAAAAAAAAAAA","table_id":"AgAAAAAAAAAAAAAAAAAAAA",` +
	`"row_type":5,"partitions":[{"next":0},{"next":8,"read":7,"sum":11,"folded":12}],"wrote":{"from":3,"rows":2,"until":99},` +
	`"expired":50,"built":true,"skipped":1,"failure":{"text":"bug","partition":1,"offset":8}}`

func TestStoredPosition(t *testing.T) {
	want := Position{Source: "events", SourceID: ID([16]byte{1}), TableID: ID([16]byte{2}), RowType: 5, Partitions: []Progress{{}, {8, 7, 11, 12}},
		Wrote: Written{3, 2, 99}, Expired: 50, Built: true, Skipped: 1, Failure: Failure{"bug", 1, 8}}
	version, got, err := Decode([]byte("12"), []byte(storedPosition))
	require.NoError(t, err)
	require.Equal(t, 12, version)
	require.Equal(t, want, got)
	require.Equal(t, storedPosition, string(want.Encode()))
}

func TestNames(t *testing.T) {
	require.Equal(t, []string{"a", "b.v1"}, Names([]string{"b.v1.v20", "b.v1.positions", "a.v1", "a.positions", "a.v2",
		"car.positions", "car.v", "car.vx", "d.v1", ".positions"}))
	require.True(t, IsElection("a.v2", "a.positions"))
	require.False(t, IsElection("reader", "a.positions"))
}

func TestState(t *testing.T) {
	p := Position{Partitions: []Progress{{Next: 30}}}
	state := func(processes int, ends ...base.Offset) string {
		s := p.Status("a", 1, ends)
		s.Processes = processes
		return s.State()
	}
	require.Equal(t, "building, 25 %", state(1, 40, 80))
	require.Equal(t, "not running", state(0, 40))
	p.Built = true
	require.Equal(t, "running", state(1, 40, 80))
	require.Equal(t, "unknown", state(1))
	require.Equal(t, "unknown", state(-1, 30))
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("1"), []byte(storedPosition))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		version, p, err := Decode(key, value)
		if err != nil {
			return
		}
		_, again, err := Decode(Key(version), p.Encode())
		require.NoError(t, err)
		require.Equal(t, p.Status("a", version, []base.Offset{5}), again.Status("a", version, []base.Offset{5}))
	})
}
