package records

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// offsetsTest has groups with a committed offset of the topic "in", each from another source.
type offsetsTest struct {
	*testing.T
	clock *fakeclock.Manual
	nodes func() []*leat.Log
	admin *kadm.Client
}

func runOffsetsTest(t *testing.T, nodes int, retention time.Duration, fn func(x *offsetsTest)) {
	synctest.Test(t, func(t *testing.T) {
		x := &offsetsTest{T: t, clock: fakeclock.Running(t)}
		options := []leattest.Option{leattest.WithoutLeakCheck(), leattest.WithClock(x.clock), leattest.WithConfig(func(c *leat.Config) {
			c.Logger, c.Groups = slog.New(slog.DiscardHandler), leat.GroupsConfig{OffsetsPartitions: 1, OffsetsRetention: retention}
		})}
		var addr string
		var dial func(context.Context, string, string) (net.Conn, error)
		if nodes == 0 {
			l := fixture.New(t, options...)
			x.nodes = func() []*leat.Log { return []*leat.Log{l} }
			addr, dial = leattest.ServeKafkaInMemory(t, fixture.Server(l))
		} else {
			c := fixture.NewCluster(t, nodes, options...)
			x.nodes = func() []*leat.Log { return []*leat.Log{c.Node(1), c.Node(2)} } // one is not the coordinator
			addr, dial = c.ClientAddrs()[0], c.Dial
		}
		client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.Dialer(dial))
		require.NoError(t, err)
		defer client.Close()
		x.admin = kadm.NewClient(client)
		fixture.CreateTopic(t, x.nodes()[0], "in", leat.TopicConfig{Partitions: 1, Retention: leat.Forever})
		fixture.ProduceEach(t, x.nodes()[0], "in", 0, "a", "b")
		for i, l := range x.nodes() {
			x.consume(l, fmt.Sprint("plain-", i), func(g *leat.ConsumerGroup, rs []leat.Record) error { g.Mark(rs...); return nil })
			x.consume(l, fmt.Sprint("update-", i), func(g *leat.ConsumerGroup, rs []leat.Record) error {
				return l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Mark(g, rs...) })
			})
		}
		x.commitAsClient("client")
		x.commitAsClient("update-0") // a reset with Kafka's tools
		fn(x)
	})
}

func (x *offsetsTest) consume(l *leat.Log, group string, mark func(*leat.ConsumerGroup, []leat.Record) error) {
	g, err := l.JoinGroup(x.Context(), group, []string{"in"})
	require.NoError(x, err)
	rs, err := g.Poll(x.Context(), 1)
	require.NoError(x, err)
	require.NoError(x, mark(g, rs))
	require.NoError(x, g.Close())
}

func (x *offsetsTest) commitAsClient(group string) {
	require.NoError(x, x.admin.CommitAllOffsets(x.Context(), group, kadm.Offsets{"in": {0: {Topic: "in", At: 1, LeaderEpoch: -1}}}))
}

// requireAfterMonth lets a month pass, and requires that only the groups of the given kinds have offsets.
func (x *offsetsTest) requireAfterMonth(kinds ...string) {
	x.Helper()
	for range 10 {
		// Each leap can move the coordinator, and the new one must have loaded the groups before the next.
		_, err := x.admin.FetchOffsets(x.Context(), "client")
		require.NoError(x, err)
		x.clock.Advance(3 * fixture.Day)
		time.Sleep(2 * time.Second)
	}
	for i, l := range x.nodes() {
		for kind, group := range map[string]string{"client": "client", "plain": fmt.Sprint("plain-", i), "update": fmt.Sprint("update-", i)} {
			offsets, err := l.GroupOffsets(x.Context(), group)
			require.NoError(x, err)
			require.Equal(x, slices.Contains(kinds, kind), len(offsets) == 1, "group %s", group)
		}
	}
}

func TestOffsetsDoNotExpireByDefault(t *testing.T) {
	t.Parallel()
	for name, nodes := range map[string]int{"standalone": 0, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			runOffsetsTest(t, nodes, 0, func(x *offsetsTest) {
				x.requireAfterMonth("client", "plain", "update")
				in, err := x.nodes()[0].Topic(x.Context(), "in")
				require.NoError(x, err)
				p, err := in.Partition(0)
				require.NoError(x, err)
				require.NoError(x, p.DeleteRecords(x.Context(), 2))
				x.requireAfterMonth("client", "plain", "update")
			})
		})
	}
}

func TestOffsetsRetentionThatIsSet(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{0, 3} {
		runOffsetsTest(t, nodes, fixture.Day, func(x *offsetsTest) { x.requireAfterMonth("update") })
	}
	runOffsetsTest(t, 0, leat.Forever, func(x *offsetsTest) { x.requireAfterMonth("client", "plain", "update") })
}

func TestRecordsThatGroupLosesAreVisible(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	l := fixture.Open(t, leat.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	p, err := fixture.CreateTopic(t, l, "in", leat.TopicConfig{}).Partition(0)
	require.NoError(t, err)
	fixture.ProduceEach(t, l, "in", 0, "a", "b", "c", "d")
	require.NoError(t, l.SetGroupOffsets(t.Context(), "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {Offset: 1}}))
	require.NoError(t, p.DeleteRecords(t.Context(), 3))
	g, err := l.JoinGroup(t.Context(), "billing", []string{"in"}, leat.WithResetPolicy(leat.ResetEarliest))
	require.NoError(t, err)
	_, err = g.Poll(t.Context(), 1)
	require.NoError(t, err)
	require.EqualValues(t, 2, l.Metrics().Fetch.SkippedOffsets)
	require.NoError(t, l.Close())
	require.Contains(t, logged.String(), `msg="consumer position reset" group=billing topic=in`)
}
