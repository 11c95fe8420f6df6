package aggregatestate

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// Every later release must read this row.
const storedPosition = `{"source":"events","source_id":"AQAAAAAAAAAAAAAAAAAAAA","table_id":"AgAAAAAAAAAAAAAAAAAAAA",` +
	`"row_type":5,"partitions":[{"next":0},{"next":8,"read":7,"sum":11,"folded":12}],"wrote":{"from":3,"rows":2,"until":99},` +
	`"expired":50,"built":true,"skipped":1,"failure":{"text":"bug","partition":1,"offset":8}}`

func TestPositionOfRelease070(t *testing.T) {
	want := Position{Source: "events", SourceID: ID([16]byte{1}), TableID: ID([16]byte{2}), ZeroRow: 5, Partitions: []Progress{{}, {8, 7, 11}},
		Wrote: Written{3, 2, 99}, Expired: 50, Built: true, Skipped: 1, Failure: Failure{Text: "bug", Partition: 1, Offset: 8}}
	got := make(Versions)
	require.NoError(t, got.Apply([]byte("12"), []byte(storedPosition), 4))
	require.Equal(t, Versions{12: {want, 4}}, got)
	require.JSONEq(t, strings.Replace(storedPosition, `,"folded":12`, "", 1), string(want.Rows(12, &Position{})[0].Value))
}

// Every later release must read these rows too.
func TestPagedPosition(t *testing.T) {
	old := Position{TableID: "t", Paged: true, RowType: 6, Late: 2}
	old.Extend(34)
	next := old
	next.Partitions = slices.Clone(old.Partitions)
	next.Partitions[33] = Progress{8, 7, 11}
	changed := next.Rows(1, &old)
	require.Equal(t, []Row{
		{[]byte("1/2"), []byte(`[{"next":0},{"next":8,"read":7,"sum":11}]`)},
		{[]byte("1"), []byte(`{"source":"","source_id":"","table_id":"t","type":6,"wrote":{"from":0,"rows":0,"until":0},"late":2,"partitions":34}`)},
	}, changed)
	sample := (&Sample{"t", []Sampled{{1, 2, 3}}}).Row(1)
	require.Equal(t, Row{[]byte("1000000001"), []byte(`{"table_id":"t","samples":[{"p":1,"o":2,"s":3}]}`)}, sample)

	rows := append(next.Rows(1, &Position{}), sample, (&Sample{TableID: "t"}).Row(2))
	for range 2 { // a watch gets the head last, and a scan first
		got := make(Versions)
		for _, r := range rows {
			require.NoError(t, got.Apply(r.Key, r.Value, 9))
		}
		require.Equal(t, Versions{1: {next, 9}}, got)
		slices.Reverse(rows)
	}

	var deleted []string
	for _, r := range new(Position).Rows(1, &next) {
		require.Nil(t, r.Value)
		deleted = append(deleted, string(r.Key))
	}
	require.Equal(t, []string{"1/0", "1/1", "1/2", "1000000001", "1"}, deleted)

	var ofRelease070 struct{ Partitions []Progress }
	require.Error(t, json.Unmarshal(changed[1].Value, &ofRelease070), "that release would count all records again")
}

func TestTablesToDelete(t *testing.T) {
	topics := []string{"a.positions", "a.v2", "a.v1", "ab.v1", "b.positions"}
	require.Equal(t, []string{"a.v1", "a.v2", "a.positions"}, TablesToDelete(topics, "a", nil))
	require.Equal(t, []string{"a.v1", "a.v2"}, TablesToDelete(topics, "a", []int{2, 1}))
	require.Equal(t, []string{"a.v2"}, TablesToDelete(topics, "a", []int{2}))
	require.Equal(t, []string{"b.positions"}, TablesToDelete(topics, "b", nil))
	require.Empty(t, TablesToDelete(topics, "a", []int{3}))
	require.Empty(t, TablesToDelete(append(topics, "other"), "", nil))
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
		s := p.Status("a", 1, ends, time.UnixMilli(10))
		s.Processes = processes
		return s.State()
	}
	require.Equal(t, "building, 25 %", state(1, 40, 80))
	require.Equal(t, "not running", state(0, 40))
	p.Built = true
	require.Equal(t, "running", state(1, 40, 80))
	p.CurrentUntil = 9
	require.Equal(t, "catching up", state(1, 40, 80))
	require.Equal(t, "running", state(1, 30))
	require.Equal(t, "unknown", state(1))
	require.Equal(t, "unknown", state(-1, 30))
}

func FuzzApply(f *testing.F) {
	f.Add([]byte("1"), []byte(storedPosition))
	f.Add([]byte("1/2"), []byte(`[{"next":8}]`))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		all, again := make(Versions), make(Versions)
		if all.Apply(key, value, 0) != nil {
			return
		}
		for version, p := range all {
			if p.TableID == "" { // only a page
				return
			}
			for _, r := range p.Rows(version, &Position{}) {
				require.NoError(t, again.Apply(r.Key, r.Value, 0))
			}
			q := again[version]
			require.Equal(t, p.Status("a", version, []base.Offset{5}, time.Time{}), q.Status("a", version, []base.Offset{5}, time.Time{}))
		}
	})
}
