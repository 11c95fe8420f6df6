package cluster_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// While a replica is built on a new node, ClusterInfo, the metrics and Kafka's protocol report
// progress, and the sender respects its throttle.
func TestMoveShowsProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, size = 2 << 20, 5 << 20
		c := newCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, SnapshotBytesPerSecond: limit}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1, DedicatedShards: 1})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for range size / (64 << 10) {
			p.Produce(t.Context(), leat.Record{Topic: "t", Value: make([]byte, 64<<10)}, nil)
		}
		require.NoError(t, p.Flush(t.Context()))
		four := c.AddNode()
		require.Equal(t, 4, four)
		drained := make(chan error, 1)
		go func() { drained <- c.Node(1).DrainNode(t.Context(), 3) }()

		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
		require.NoError(t, err)
		defer client.Close()
		type transfer struct {
			Shard    uint64 `json:"shard"`
			Node     uint64 `json:"node"`
			Incoming bool   `json:"incoming"`
			Bytes    int64  `json:"bytes"`
			Total    int64  `json:"total"`
			Millis   int64  `json:"ms"`
			Left     int64  `json:"remaining_ms"`
		}
		overWire := func() (list []transfer) {
			req := kmsg.NewPtrDescribeConfigsRequest()
			r := kmsg.NewDescribeConfigsRequestResource()
			r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, "4"
			r.ConfigNames = []string{"leat.node.transfers"}
			req.Resources = append(req.Resources, r)
			resp, err := client.Broker(four).Request(t.Context(), req)
			require.NoError(t, err)
			o := resp.(*kmsg.DescribeConfigsResponse).Resources[0]
			require.Zero(t, o.ErrorCode)
			require.Len(t, o.Configs, 1)
			require.NoError(t, json.Unmarshal([]byte(*o.Configs[0].Value), &list))
			return list
		}
		// Watch the large shard; others may move for balance.
		var seen []int64
		wire, remaining := false, false
		require.Eventually(t, func() bool {
			info, err := c.Node(four).ClusterInfo(t.Context())
			require.NoError(t, err)
			for _, tr := range info.Transfers {
				require.True(t, tr.Incoming)
				if tr.TotalBytes < size {
					continue
				}
				require.NotZero(t, tr.Node)
				if tr.Bytes < tr.TotalBytes && (len(seen) == 0 || tr.Bytes > seen[len(seen)-1]) {
					seen = append(seen, tr.Bytes)
				}
				for _, w := range overWire() {
					wire = wire || w.Shard == tr.Shard && w.Node == tr.Node && w.Incoming && w.Bytes >= tr.Bytes && w.Total == tr.TotalBytes && w.Millis >= 0 && w.Left > 0
				}
				m := c.Node(four).Metrics().Cluster
				remaining = remaining || m.SnapshotBytesRemaining > 0 && m.SnapshotBytesReceived > 0 && m.SnapshotTimeRemaining > 0 && tr.Remaining > 0
			}
			select {
			case err := <-drained:
				require.NoError(t, err)
				return true
			default:
				return false
			}
		}, 60*time.Second, 20*time.Millisecond)
		require.Greater(t, len(seen), 5)
		require.True(t, wire)
		require.True(t, remaining)
		v, err := c.at(four).View()
		require.NoError(t, err)
		for _, tr := range v.Transfers {
			if tr.Total >= size && tr.Done {
				took := tr.Updated.Sub(tr.Started)
				require.Greater(t, took, time.Duration(float64(tr.Bytes)/limit*0.9*float64(time.Second)))
				return
			}
		}
		t.Errorf("nothing large was sent: %+v", v.Transfers)
	})
}
