package compattest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestQueuesOfUpgrade is a step of tools/upgrade.sh. Share groups must be rejected until all nodes
// support them, and must work afterwards, also between two versions.
func TestQueuesOfUpgrade(t *testing.T) {
	if *brokers == "" {
		t.Skip("-leat.brokers is not set")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const topic, group = "upgrade", "upgrade-queue" // the script keeps producing to the topic
	work := func() {
		c := client(t, kgo.ShareGroup(group), kgo.ConsumeTopics(topic))
		fetches := c.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		require.NotZero(t, fetches.NumRecords())
		c.MarkAcks(kgo.AckAccept)
		require.NoError(t, c.FlushAcks(ctx))
	}
	if !*mixed {
		work()
		return
	}
	c := client(t)
	nodes, err := kadm.NewClient(c).ApiVersions(ctx)
	require.NoError(t, err)
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.SubscribedTopicNames = group, "member", []string{topic}
	var upgraded []int
	for id, node := range nodes {
		require.NoError(t, node.Err)
		if _, ok := node.KeyMaxVersion(req.Key()); ok {
			upgraded = append(upgraded, int(id))
		}
	}
	if len(upgraded) == len(nodes) {
		work() // the older commit also supports share groups
		return
	}
	require.NotEmpty(t, upgraded)
	for _, id := range upgraded {
		resp, err := req.RequestWith(ctx, c.Broker(id))
		require.NoError(t, err)
		require.Equal(t, kerr.UnsupportedVersion, kerr.ErrorForCode(resp.ErrorCode), "node %d", id)
		require.NotNil(t, resp.ErrorMessage, "node %d", id)
		require.Contains(t, *resp.ErrorMessage, "not supported by every node", "node %d", id)
	}
}
