package cluster_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// The controller fails while it also leads partitions. With four nodes, each shard has a node
// without a replica, whose next heartbeat is seconds away.
func TestFailoverPause(t *testing.T) {
	t.Parallel()
	const tick = multiraft.DefaultTick
	for _, tt := range []struct {
		name            string
		unsyncedPercent int
		least, most     time.Duration
	}{
		{"killed process", 100, 0, 350 * time.Millisecond}, // less than any election timeout
		{"power loss", 0, (multiraft.DefaultElectionTicks - 1) * tick, time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const nodes, partitions = 4, 4
				c := replicationtest.NewCluster(t, nodes, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
					cfg.Cluster = &replication.Config{HeartbeatInterval: 2 * time.Second, SessionTimeout: 9 * time.Second}
				}))
				ctx := kafkatest.Context(t)
				_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: partitions, ReplicationFactor: 3})
				require.NoError(t, err)
				awaitPreferred(t, c)
				info, err := c.Node(1).ClusterInfo(ctx)
				require.NoError(t, err)
				victim := int(info.Controller)

				placements := func(client *kgo.Client) []kmsg.MetadataResponseTopicPartition {
					req := kmsg.NewPtrMetadataRequest()
					req.Topics = []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("t")}}
					resp, err := req.RequestWith(ctx, client.SeedBrokers()[0])
					if !assert.NoError(t, err) {
						return nil
					}
					return resp.Topics[0].Partitions
				}
				var requests []func()
				for id := 1; id <= nodes; id++ {
					if id == victim {
						continue
					}
					p, err := c.Node(id).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
					require.NoError(t, err)
					for n := range int32(partitions) {
						produce := func() {
							_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: fmt.Append(nil, id)})
							assert.NoError(t, err)
						}
						produce()
						requests = append(requests, produce)
					}
					if tt.unsyncedPercent < 100 {
						continue
					}
					client := kafkatest.Client(t, c.ClientAddrs()[id-1], kgo.Dialer(c.Dial))
					before := placements(client)
					requests = append(requests, func() {
						for n, now := range placements(client) {
							if was := before[n]; was.Leader == int32(victim) {
								assert.NotContains(t, []int32{-1, was.Leader}, now.Leader, "node %d, partition %d", id, n)
								assert.Equal(t, was.LeaderEpoch+1, now.LeaderEpoch, "node %d, partition %d", id, n)
							} else {
								assert.Equal(t, was.LeaderEpoch, now.LeaderEpoch, "node %d, partition %d", id, n)
							}
						}
					}, func() {
						assert.NoError(t, c.Node(id).Ready(ctx)) // needs a controller
					})
				}

				began := time.Now()
				c.Crash(tt.unsyncedPercent, victim)
				time.Sleep(time.Millisecond)
				var all sync.WaitGroup
				for _, request := range requests {
					all.Go(request)
				}
				all.Wait()
				t.Log("pause:", time.Since(began))
				require.Greater(t, time.Since(began), tt.least)
				require.Less(t, time.Since(began), tt.most)
			})
		})
	}
}
