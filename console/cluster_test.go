package console_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// TestCluster views a three-node cluster through one node, while another is drained and then
// killed.
func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "secret"}})
		nodes := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, c *leat.Config) {
			// All clients must authenticate, and the console reaches the other nodes as a node.
			c.Cluster = &replication.Config{HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 2 * time.Second, Kafka: []leat.KafkaOption{access}}
		}))
		_, err := nodes.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 12})
		require.NoError(t, err)
		p, err := nodes.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for i := range int32(12) {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: i, Value: fmt.Append(nil, "in ", i, ".")})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
		v := visitInMemory(t, newConsole(t, nodes.Node(2), console.Login(leat.WithKafkaNoAuthentication())))
		page := v.see("records?topic=t")
		for i := range 12 {
			require.Contains(t, page, fmt.Sprint("in ", i, "."))
		}
		_, last := v.find("topic=t&text=in")
		require.Equal(t, 12, last.Found)
		require.Contains(t, words(v.see("cluster")), "3 nodes")
		require.Contains(t, words(v.see("cluster")), buildinfo.Version())
		require.Regexp(t, `Nodes Node Address State Leaders Size 1 node1:\d+ up .* 3 node3:\d+ up`, words(v.see("")))
		_, body := v.submit("cluster", "node", "3", "action", "drain")
		status, body := v.agree("cluster", body)
		require.Equal(t, 200, status)
		require.Contains(t, words(body), "draining")
		_, body = v.send("cluster", "node", "3", "action", "keep")
		require.NotContains(t, words(body), "draining,")

		// A logged-in user reads partitions that other nodes lead, under that user's ACLs.
		user := visitInMemory(t, newConsole(t, nodes.Node(2), console.Login(access)))
		_, body = user.send("login", "user", "root", "password", "secret")
		require.Contains(t, words(body), "root Log out")
		page = user.see("records?topic=t")
		for i := range 12 {
			require.Contains(t, page, fmt.Sprint("in ", i, "."))
		}

		nodes.Kill(3)
		// A dead node does not break the pages: see requires status 200.
		require.Eventually(t, func() bool {
			return containsAll(words(v.see("")), "Node 3 at node3:", "is down. Restart it.")
		}, time.Minute, time.Second)
		require.Contains(t, words(v.see("topic?name=t")), "in sync: ")
	})
}

// Nodes accept the console's connections but do not respond, as starting nodes do.
func TestPagesWithSilentNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(c *leat.Config) {
			c.Cluster, c.Groups.OffsetsPartitions = &replication.Config{DisableBalancing: true}, 1
		}))
		ctx, l := t.Context(), nodes.Node(1)
		_, err := l.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for i := range int32(6) {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: i % 3, Value: []byte("needle")})
			require.NoError(t, err)
		}
		require.NoError(t, l.SetGroupOffsets(ctx, "stopped", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
		member, err := l.JoinGroup(ctx, "new", []string{"t"}, leat.WithAutoCommit(time.Hour))
		require.NoError(t, err)
		_, err = member.Poll(ctx, 1)
		require.NoError(t, err)
		visit := func(silent ...int) *visitor {
			c, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(nodes.ClientAddrs()...), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				if slices.ContainsFunc(silent, func(n int) bool { return strings.HasPrefix(addr, fmt.Sprintf("node%d:", n)) }) {
					conn, _ := net.Pipe()
					return conn, nil
				}
				return nodes.Dial(ctx, network, addr)
			})}, console.WithSharedTemplates())
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, c.Close()) })
			return visitInMemory(t, c)
		}
		v := visit()
		require.Contains(t, words(v.see("group?name=stopped")), "lag of 5 records", "partitions without a commit count")
		require.Contains(t, words(v.see("group?name=new")), "lag of 6 records", "topics without a commit count")
		require.NoError(t, member.Close())

		time.Sleep(5 * time.Second) // until the preferred replicas lead
		silent := nodes.Leader("__consumer_offsets", 0)%3 + 1
		v = visit(silent)
		require.Regexp(t, fmt.Sprintf(`Node %d at \S+ is unreachable`, silent), words(v.see("")))
		require.Contains(t, v.see("records?topic=t"), "needle")
		for _, page := range []string{"cluster", "topics", "topic?name=t", "groups", "group?name=stopped", "queues"} {
			require.Contains(t, v.see(page), "unknown", page)
		}

		nodes.Kill(2, 3)
		time.Sleep(15 * time.Second)
		require.True(t, containsAll(words(visit(2, 3).see("")), "has no controller", "cannot be read or written: ", "t (3 of 3)"))
	})
}
