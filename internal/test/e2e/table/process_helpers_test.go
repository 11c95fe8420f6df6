package table

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// processTest is a Log in virtual time, with the table "rows" and the topics "in" and "out". "in" has two
// partitions.
type processTest struct {
	*testing.T
	l       *leat.Log
	rows    *leat.Table
	cluster *fixture.Cluster // nil for a standalone Log
}

func runProcessTest(t *testing.T, nodes int, fn func(x *processTest), options ...leattest.Option) {
	synctest.Test(t, func(t *testing.T) {
		x := &processTest{T: t}
		options = append(options, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) {
			c.Logger, c.Groups.OffsetsPartitions = nil, 1
		}))
		if nodes == 0 {
			x.l = fixture.New(t, options...)
		} else {
			x.cluster = fixture.NewCluster(t, nodes, options...)
			x.l = x.cluster.Node(1)
		}
		fixture.CreateTopic(t, x.l, "in", leat.TopicConfig{Partitions: 2})
		fixture.CreateTopic(t, x.l, "out", leat.TopicConfig{})
		fixture.CreateTopic(t, x.l, "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		var err error
		x.rows, err = x.l.Table(t.Context(), "rows")
		require.NoError(t, err)
		require.NoError(t, x.increment("warm-up")) // creates the transaction coordinator
		fn(x)
	})
}

func processOnBothEngines(t *testing.T, fn func(x *processTest)) {
	t.Run("standalone", func(t *testing.T) { runProcessTest(t, 0, fn) })
	t.Run("cluster", func(t *testing.T) { runProcessTest(t, 3, fn) })
}

// processCall is a running call of Process.
type processCall struct {
	cancel context.CancelFunc
	done   chan error
}

// start processes "in" as a member of the group "g".
func (x *processTest) start(fn func(*leat.Tx, leat.Record) error, opts ...leat.GroupOption) processCall {
	ctx, cancel := context.WithTimeout(x.Context(), 12*time.Hour)
	c, l := processCall{cancel, make(chan error, 1)}, x.l
	go func() { c.done <- l.Process(ctx, "g", []string{"in"}, fn, opts...) }()
	return c
}

func (x *processTest) stop(c processCall) {
	x.Helper()
	c.cancel()
	require.ErrorIs(x, <-c.done, context.Canceled)
}

func (x *processTest) increment(key string) error {
	return x.l.Update(x.Context(), func(tx *leat.Tx) error { return incrementRow(tx, x.rows, key) })
}

// row returns the number in a row, or 0.
func (x *processTest) row(key string) int {
	x.Helper()
	r, _, err := x.rows.Get(x.Context(), []byte(key))
	require.NoError(x, err)
	n, _ := strconv.Atoi(string(r.Value))
	return n
}

// awaitOffsets waits until the group has committed the given offsets of "in".
func (x *processTest) awaitOffsets(want ...leat.Offset) {
	x.Helper()
	got := make([]leat.Offset, len(want))
	for range 3000 {
		offsets, _ := x.l.GroupOffsets(x.Context(), "g") // the group may not exist yet
		same := true
		for p := range want {
			got[p] = offsets[leat.TopicPartition{Topic: "in", Partition: int32(p)}].Offset
			same = same && got[p] == want[p]
		}
		if same {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	require.Equal(x, want, got)
}

func (x *processTest) records(topic string) (rs []leat.Record) {
	x.Helper()
	c, err := x.l.NewConsumer(leat.Assign(topic))
	require.NoError(x, err)
	for r, err := range c.RecordsToEnd(x.Context()) {
		require.NoError(x, err)
		rs = append(rs, r)
	}
	require.NoError(x, c.Close())
	return rs
}

func (x *processTest) values(topic string) (values []string) {
	x.Helper()
	for _, r := range x.records(topic) {
		values = append(values, string(r.Value))
	}
	return values
}

func headerMap(r leat.Record) map[string]string {
	m := make(map[string]string)
	for _, h := range r.Headers {
		m[h.Key] = string(h.Value)
	}
	return m
}

func copyToOut(tx *leat.Tx, r leat.Record) error {
	return tx.Produce(leat.Record{Topic: "out", Value: r.Value})
}
