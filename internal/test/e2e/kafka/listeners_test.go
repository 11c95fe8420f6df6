package kafka

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

const outsidePort = 9094

func outsideAddr(node int) string { return fmt.Sprintf("node%d:%d", node, outsidePort) }

// nodeListeners configures the listeners of a node.
type nodeListeners struct {
	main, outside leat.KafkaOption
	noOutside     bool
}

// listenerCluster is a cluster of three nodes that have a listener named outside.
type listenerCluster struct {
	*replicationtest.Cluster
	t     *testing.T
	nodes sync.Map // node ID to nodeListeners
}

func newListenerCluster(t *testing.T) *listenerCluster {
	c := &listenerCluster{t: t}
	c.Cluster = replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
		stored, _ := c.nodes.Load(node)
		n, _ := stored.(nodeListeners)
		cfg.Cluster = &replication.Config{HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 3 * time.Second, Kafka: []leat.KafkaOption{n.main}}
		if name := []string{"outside", "OUTSIDE"}[node%2]; !n.noOutside {
			replication.ConfigOf(cfg.Cluster).Listeners = []replication.KafkaListener{{Name: name, Addr: outsideAddr(node), Kafka: []leat.KafkaOption{n.outside}}}
		}
	}))
	return c
}

func (c *listenerCluster) restartWith(node int, n nodeListeners) {
	c.nodes.Store(node, n)
	c.Restart(node)
}

// ask sends a request to one address.
func (c *listenerCluster) ask(addr string, req kmsg.Request, opts ...kgo.Opt) (kmsg.Response, error) {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.Dialer(c.Dial))...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return client.SeedBrokers()[0].Request(kafkatest.Context(c.t), req)
}

func (c *listenerCluster) must(addr string, req kmsg.Request) kmsg.Response {
	c.t.Helper()
	resp, err := c.ask(addr, req)
	require.NoError(c.t, err)
	return resp
}

func (c *listenerCluster) await(addr string, served bool, opts ...kgo.Opt) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		_, err := c.ask(addr, kmsg.NewPtrMetadataRequest(), opts...)
		return (err == nil) == served
	}, time.Minute, 10*time.Millisecond, addr)
}

// awaitLeader returns the metadata at addr once the partitions of the only topic satisfy ok.
func (c *listenerCluster) awaitLeader(addr string, ok func(kmsg.MetadataResponseTopicPartition) bool) (m *kmsg.MetadataResponse, p kmsg.MetadataResponseTopicPartition) {
	c.t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("t")}}
	for range 600 {
		m = c.must(addr, req).(*kmsg.MetadataResponse)
		if i := slices.IndexFunc(m.Topics[0].Partitions, ok); i >= 0 {
			return m, m.Topics[0].Partitions[i]
		}
		time.Sleep(100 * time.Millisecond)
	}
	require.FailNow(c.t, "no such partition", "%+v", m)
	return m, p
}

func TestClientsGetAddressesOfTheirListener(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newListenerCluster(t)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		for _, port := range []int32{9092, outsidePort} {
			addr := fmt.Sprint("node1:", port)
			named := 0
			check := func(node int32, host string, got int32) {
				t.Helper()
				require.Equal(t, fmt.Sprintf("node%d:%d", node, port), fmt.Sprintf("%s:%d", host, got))
				named++
			}
			m, remote := c.awaitLeader(addr, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == 3 })
			for _, b := range m.Brokers {
				check(b.NodeID, b.Host, b.Port)
			}
			for _, b := range c.must(addr, kmsg.NewPtrDescribeClusterRequest()).(*kmsg.DescribeClusterResponse).Brokers {
				check(b.NodeID, b.Host, b.Port)
			}
			find := kmsg.NewPtrFindCoordinatorRequest()
			find.CoordinatorKeys = []string{"g"}
			coordinator := c.must(addr, find).(*kmsg.FindCoordinatorResponse).Coordinators[0]
			check(coordinator.NodeID, coordinator.Host, coordinator.Port)

			produce := kmsg.NewPtrProduceRequest()
			produce.Acks, produce.TimeoutMillis = -1, 1000
			produce.Topics = []kmsg.ProduceRequestTopic{{Topic: "t", TopicID: m.Topics[0].TopicID, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: remote.Partition}}}}
			for _, b := range c.must(addr, produce).(*kmsg.ProduceResponse).Brokers {
				check(b.NodeID, b.Host, b.Port)
			}
			fetch, part := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
			part.Partition, part.CurrentLeaderEpoch = remote.Partition, 0 // fenced, so the response names the leader
			fetch.Topics = []kmsg.FetchRequestTopic{{Topic: "t", TopicID: m.Topics[0].TopicID, Partitions: []kmsg.FetchRequestTopicPartition{part}}}
			for _, b := range c.must(addr, fetch).(*kmsg.FetchResponse).Brokers {
				check(b.NodeID, b.Host, b.Port)
			}
			share := kmsg.NewPtrShareFetchRequest()
			share.GroupID, share.MemberID, share.MaxRecords, share.MaxBytes = kmsg.StringPtr("s"), kmsg.StringPtr("m"), 1, 1024
			share.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: m.Topics[0].TopicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: remote.Partition}}}}
			for _, b := range c.must(addr, share).(*kmsg.ShareFetchResponse).NodeEndpoints {
				check(b.NodeID, b.Host, b.Port)
			}
			require.Equal(t, 3+3+1+1+1+1, named)
		}

		t.Log("a node restarts without the listener")
		c.restartWith(3, nodeListeners{noOutside: true})
		time.Sleep(time.Minute)
		m, _ := c.awaitLeader(outsideAddr(1), func(kmsg.MetadataResponseTopicPartition) bool { return true })
		for _, p := range m.Topics[0].Partitions {
			require.Contains(t, []int32{1, 2}, p.Leader)
		}

		t.Log("no other node can lead its partition")
		require.NoError(t, c.Node(1).DeleteTopic(t.Context(), "t"))
		_, err = c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1})
		require.NoError(t, err)
		m, hidden := c.awaitLeader(outsideAddr(1), func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode == kerr.ListenerNotFound.Code })
		require.EqualValues(t, -1, hidden.Leader)
		require.Len(t, m.Brokers, 2)
		require.Contains(t, []int32{1, 2}, m.ControllerID)
		m, _ = c.awaitLeader("node1:9092", func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == 3 })
		require.Len(t, m.Brokers, 3)
		info, err := c.Node(1).ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Contains(t, strings.Join(info.Alerts, "\n"), `node 3 has no listener "outside"`)
	})
}

func TestListenerAuthenticationInCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newListenerCluster(t)
		root, access := kgo.SASL(scramOf("root", "r00t")), leat.WithKafkaAccess(rootAccess)
		inside := c.ClientAddrs()

		t.Log("a listener's requirement extends to all listeners that do not turn authentication off")
		c.restartWith(3, nodeListeners{main: leat.WithKafkaNoAuthentication()})
		c.restartWith(1, nodeListeners{outside: access})
		for node := 1; node <= 3; node++ {
			c.await(outsideAddr(node), false)
			c.await(outsideAddr(node), true, root)
			c.await(inside[node-1], node == 3)
		}
		c.await(inside[1], true, root)
		c.restartWith(1, nodeListeners{})
		c.await(outsideAddr(1), false)
		c.restartWith(1, nodeListeners{outside: leat.WithKafkaNoAuthentication()})
		c.await(outsideAddr(2), true)
		c.await(inside[1], true)

		t.Log("the main listener's requirement extends to all, and no other can withdraw it")
		c.restartWith(1, nodeListeners{main: access, outside: leat.WithKafkaNoAuthentication()})
		for node := 1; node <= 3; node++ {
			c.await(outsideAddr(node), false)
			c.await(outsideAddr(node), true, root)
		}
	})
}

func TestOpenRejectsListenerThatCannotInherit(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var cfg leat.Config
		c := replicationtest.NewCluster(t, 1, replicationtest.WithNodeConfig(func(_ int, node *leat.Config) { cfg = *node }))
		c.Stop(1)
		fixed := leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{{Name: "a", Password: "b"}}, SuperUsers: []string{"a"}})
		cfg.Cluster = &replication.Config{NodeID: 1, RaftAddr: "node1:7001", ClientAddr: "node1:9092", Seeds: map[uint64]string{1: "node1:7001"}, Insecure: true,
			Kafka: []leat.KafkaOption{fixed}, Listeners: []replication.KafkaListener{{Name: "outside", Addr: outsideAddr(1)}}}
		_, err := leat.Open(t.Context(), cfg)
		require.ErrorIs(t, err, leat.ErrAuthenticationRequired)
		require.ErrorContains(t, err, `listener "outside"`)
	})
}

func TestOpenRejectsMainListenerThatCannotInherit(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	mutual, lax := certtest.New(t).Config(t), rootAccess
	mutual.ClientAuth, lax.Anonymous = tls.RequireAndVerifyClientCert, true
	for name, options := range map[string][]leat.KafkaOption{
		"certificates": {leat.WithKafkaTLS(mutual)},
		"static users": {leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{rootAccess.Admin}, Rules: []leat.KafkaRule{}})},
		"two policies": {leat.WithKafkaAccess(rootAccess), leat.WithKafkaAccess(lax)},
	} {
		synctest.Test(t, func(t *testing.T) {
			var cfg leat.Config
			replicationtest.NewCluster(t, 1, replicationtest.WithNodeConfig(func(_ int, node *leat.Config) { cfg = *node })).Stop(1)
			cfg.Cluster = &replication.Config{NodeID: 1, RaftAddr: "node1:7001", ClientAddr: "node1:9092", Seeds: map[uint64]string{1: "node1:7001"}, Insecure: true}
			for i, option := range options {
				replication.ConfigOf(cfg.Cluster).Listeners = append(replication.ConfigOf(cfg.Cluster).Listeners,
					replication.KafkaListener{Name: fmt.Sprint("l", i), Addr: fmt.Sprint("node1:", outsidePort+i), Kafka: []leat.KafkaOption{option}})
			}
			_, err := leat.Open(t.Context(), cfg)
			require.ErrorIs(t, err, leat.ErrAuthenticationRequired, name)

			replication.ConfigOf(cfg.Cluster).Kafka = []leat.KafkaOption{leat.WithKafkaNoAuthentication()}
			log, err := leat.Open(t.Context(), cfg)
			require.NoError(t, err, name)
			require.NoError(t, log.Close())
		})
	}
}

// On loopback, nodes need no certificates.
func TestJoinWithoutTLSNeedsSuperuser(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		host := faultnet.New(1).Node(loopback)
		open := func(id uint64, user, password string) (*leat.Log, error) {
			cfg := leat.Config{InMemory: true, Cluster: &replication.Config{NodeID: id, Join: id > 1, Seeds: map[uint64]string{1: loopback + ":7001"},
				RaftAddr: fmt.Sprint(loopback, ":", 7000+id), ClientAddr: fmt.Sprint(loopback, ":", 9000+id), ShardsPerFactor: 1}}
			if user != "" {
				replication.ConfigOf(cfg.Cluster).Kafka = []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: user, Password: password}})}
			}
			seam.Of(&cfg).Network = host.Process()
			return leat.Open(t.Context(), cfg)
		}
		early := make(chan error, 1)
		go func() {
			_, err := open(3, "", "")
			early <- err
		}()
		first, err := open(1, "root", "r00t")
		require.NoError(t, err)
		defer func() { require.NoError(t, first.Close()) }()
		require.ErrorContains(t, <-early, "no superuser's password", "the node has started before the cluster")

		client, err := kgo.NewClient(kgo.SeedBrokers(loopback+":9001"), kgo.SASL(scramOf("root", "r00t")),
			kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }))
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, accessadmin.SetPassword(t.Context(), client, "shop", "sh0p"))
		for user, password := range map[string]string{"root": "guess", "shop": "sh0p", "stranger": "r00t"} {
			_, err := open(2, user, password)
			require.ErrorContains(t, err, fmt.Sprintf("%q is not a superuser, or its password is wrong or outdated", user))
		}
		_, err = open(2, "", "")
		require.ErrorContains(t, err, "no superuser's password")
		require.ErrorContains(t, err, "KafkaAccess.Admin (--admin)")
		second, err := open(2, "root", "r00t")
		require.NoError(t, err)
		require.NoError(t, second.Close())
	})
}

func TestInvalidListeners(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	const addr = "127.0.0.1:3"
	with := func(o ...leat.KafkaOption) []replication.KafkaListener {
		return []replication.KafkaListener{{Name: "a", Addr: addr, Kafka: o}}
	}
	for want, listeners := range map[string][]replication.KafkaListener{
		"must have a name":      {{Name: "a/b", Addr: addr}},
		"of another listener":   {{Name: "a", Addr: addr}, {Name: "A", Addr: "127.0.0.1:4"}},
		`reach, not ":3"`:       {{Name: "a", Addr: ":3"}},
		`reach, not "[::]:3"`:   {{Name: "a", Addr: "[::]:3"}},
		"must listen on host":   {{Name: "a", Addr: addr, Listen: "127.0.0.1:0"}},
		"on a loopback address": {{Name: "a", Addr: addr, Listen: ":3"}},
		"more than 16":          make([]replication.KafkaListener, 17),
		"set Addr":              with(leat.WithKafkaAdvertised("b:1")),
		"must not combine":      with(leat.WithKafkaAccess(leat.KafkaAccess{}), leat.WithKafkaNoAuthentication()),
		"Limits.Connections":    with(leat.WithKafkaLimits(leat.KafkaLimits{Connections: -1})),
	} {
		cfg := leat.Config{InMemory: true, Cluster: &replication.Config{NodeID: 1, RaftAddr: "127.0.0.1:1", ClientAddr: "127.0.0.1:2",
			Seeds: map[uint64]string{1: "127.0.0.1:1"}, Listeners: listeners}}
		require.ErrorContains(t, cfg.Validate(), want)
	}
}
