package degraded

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

func mapped[A, B any](from []A, f func(A) B) (to []B) {
	for _, a := range from {
		to = append(to, f(a))
	}
	return to
}

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// createTopics creates topics with one partition in one request, and returns the error codes.
func (c *linkedCluster) createTopics(timeout time.Duration, names ...string) []int16 {
	resp := c.connect(1).RoundTrip(&kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: int32(timeout.Milliseconds()), Topics: mapped(names, func(name string) kmsg.CreateTopicsRequestTopic {
		return kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 1, ReplicationFactor: 3}
	})})
	return mapped(resp.(*kmsg.CreateTopicsResponse).Topics, func(r kmsg.CreateTopicsResponseTopic) int16 { return r.ErrorCode })
}

func TestItemsOfRequestShareRoundTrips(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("t", leat.TopicConfig{Partitions: 3})
		c.roles("t")
		c.SlowAll(replicationtest.Link{Latency: 20 * time.Millisecond})
		conn := c.connect(1)
		compare := func(api string, send func(names []string) (codes []int16)) {
			measure := func(names []string) time.Duration {
				began := time.Now()
				require.NoError(t, errors.Join(mapped(send(names), kerr.ErrorForCode)...), api)
				return time.Since(began)
			}
			one, many := measure(numbered("one", 1)), measure(numbered("many", 30))
			t.Logf("%s: %v for one item, %v for 30", api, one, many)
			assert.Less(t, many, 4*one, api)
		}
		compare("CreateTopics", func(names []string) []int16 { return c.createTopics(time.Minute, names...) })
		compare("CreatePartitions", func(names []string) []int16 {
			resp := conn.RoundTrip(&kmsg.CreatePartitionsRequest{Topics: mapped(names, func(name string) kmsg.CreatePartitionsRequestTopic {
				return kmsg.CreatePartitionsRequestTopic{Topic: name, Count: 2}
			})})
			return mapped(resp.(*kmsg.CreatePartitionsResponse).Topics, func(r kmsg.CreatePartitionsResponseTopic) int16 { return r.ErrorCode })
		})
		compare("AlterConfigs", func(names []string) []int16 {
			resp := conn.RoundTrip(&kmsg.AlterConfigsRequest{Resources: mapped(names, func(name string) kmsg.AlterConfigsRequestResource {
				return kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name,
					Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("3600000")}}}
			})})
			return mapped(resp.(*kmsg.AlterConfigsResponse).Resources, func(r kmsg.AlterConfigsResponseResource) int16 { return r.ErrorCode })
		})
		compare("AlterClientQuotas", func(names []string) []int16 {
			resp := conn.RoundTrip(&kmsg.AlterClientQuotasRequest{Entries: mapped(names, func(name string) kmsg.AlterClientQuotasRequestEntry {
				return kmsg.AlterClientQuotasRequestEntry{Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id", Name: &name}},
					Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1000}}}
			})})
			return mapped(resp.(*kmsg.AlterClientQuotasResponse).Entries, func(r kmsg.AlterClientQuotasResponseEntry) int16 { return r.ErrorCode })
		})
		compare("DeleteTopics", func(names []string) []int16 {
			resp := conn.RoundTrip(&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: names})
			return mapped(resp.(*kmsg.DeleteTopicsResponse).Topics, func(r kmsg.DeleteTopicsResponseTopic) int16 { return r.ErrorCode })
		})
	})
}

// Plans that ignored each other would all choose the same shard.
func TestTopicsOfRequestAreSpread(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		require.Equal(t, make([]int16, 29), c.createTopics(time.Minute, numbered("t", 29)...))
		for _, s := range c.info(1).Shards[1:] {
			require.Equal(t, 10, s.Partitions)
		}
		require.Equal(t, []int16{0, kerr.InvalidTopicException.Code}, c.createTopics(time.Minute, "a.b", "a_b"))
	})
}

func TestCreateTopicsEndsAtItsTimeout(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.Kill(2, 3)
		began := time.Now()
		require.Equal(t, []int16{kerr.RequestTimedOut.Code, kerr.RequestTimedOut.Code}, c.createTopics(3*time.Second, "a", "b"))
		require.Less(t, time.Since(began), 4*time.Second)
	})
}

func TestTopicRequestsOutlastAShortTimeout(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.roles("rows")
		c.SlowAll(replicationtest.Link{Latency: 20 * time.Millisecond})
		require.Equal(t, []int16{0}, c.createTopics(time.Millisecond, "a"))
		grown := c.connect(1).RoundTrip(&kmsg.CreatePartitionsRequest{TimeoutMillis: 1, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "a", Count: 2}}})
		require.Zero(t, grown.(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode)
		deleted := c.connect(1).RoundTrip(&kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: 1, TopicNames: []string{"a"}})
		require.Zero(t, deleted.(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode)

		c.Kill(2, 3)
		began := time.Now()
		require.Equal(t, []int16{kerr.RequestTimedOut.Code}, c.createTopics(time.Millisecond, "b"))
		require.Equal(t, 3*time.Second, time.Since(began).Truncate(time.Second))
	})
}

// A coordinator confirms its leadership before it reports that it does not know a name.
func TestDescriptionsShareRoundTrips(t *testing.T) {
	withCluster(t, func(t *testing.T, c *linkedCluster) {
		c.create("t", leat.TopicConfig{Partitions: 3})
		_, err := (&kmsg.InitProducerIDRequest{TransactionalID: new("id"), TransactionTimeoutMillis: 60000, ProducerID: -1, ProducerEpoch: -1}).RequestWith(c.ctx, c.client())
		require.NoError(t, err)
		w, err := c.Node(1).NewWorker(c.ctx, "q", []string{"t"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		c.roles("t")
		const roundTrip = 40 * time.Millisecond
		c.SlowAll(replicationtest.Link{Latency: roundTrip / 2})
		conn, names := c.connect(1), numbered("name", 90)
		for _, req := range []kmsg.Request{
			&kmsg.DescribeTransactionsRequest{TransactionalIDs: names},
			&kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: names},
			&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: names},
		} {
			conn.RoundTrip(req) // loads the coordinators
			began := time.Now()
			conn.RoundTrip(req)
			assert.Less(t, time.Since(began), 10*roundTrip, "%T", req)
		}
	})
}
