package kafka

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// remove deletes a topic from the cluster.
func (fc *fakeCluster) remove(t *fakeTopic) {
	fc.mu.Lock()
	t.gone = true
	fc.mu.Unlock()
	for _, p := range t.parts {
		for _, r := range p.replicas {
			r.wake()
		}
	}
}

// awaitWatched blocks until a Fetch is watching the replica.
func awaitWatched(t testing.TB, r *fakeReplica) {
	t.Helper()
	require.Eventually(t, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.watchers) > 0
	}, 20*time.Second, time.Millisecond, "the Fetch does not wait")
}

// Deleting a topic completes a Fetch that waits for it. The client keeps requesting the topic until
// it refreshes its metadata; those Fetches must wait for the other topics, or the client would
// spin.
func TestFetchWithDeletedTopic(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	stays := fc.addTopic(t, "stays", 1, 1)
	p, c := fc.nodes[0].dial(t), fc.nodes[0].dial(t)
	for _, tt := range []struct {
		version int16
		session bool
		want    kafkatype.Code // for the deleted topic
	}{
		{4, false, kafkatype.UnknownTopicOrPartition},
		{12, false, kafkatype.UnknownTopicOrPartition},
		{12, true, kafkatype.UnknownTopicOrPartition},
		{13, false, kafkatype.UnknownTopicID},
		{18, true, kafkatype.UnknownTopicID},
	} {
		goes := fc.addTopic(t, "goes", 1, 1)
		replica := stays.parts[0].replicas[1]
		at := int64(replica.HighWatermark())
		id, epoch := int32(0), int32(-1)
		next := func() *kmsg.FetchRequest {
			req := fetchRequest(tt.version, stays, 0)
			req.Topics[0].Partitions[0].FetchOffset = at
			req.Topics = append(req.Topics, fetchRequest(tt.version, goes, 0).Topics...)
			req.MaxWaitMillis = 60_000
			if tt.session && epoch > 0 {
				req.Topics = nil
			}
			inSession(req, id, epoch)
			epoch++
			if !tt.session {
				epoch = -1
			}
			return req
		}
		if tt.session {
			epoch = 0
			first := next()
			first.MaxWaitMillis = 0
			id = ask[*kmsg.FetchResponse](c, first).SessionID
			require.Positive(t, id)
		}
		codes := func(req *kmsg.FetchRequest) (codes map[kafkatype.Code]int) {
			codes = make(map[kafkatype.Code]int)
			for _, rt := range c.Receive(req).(*kmsg.FetchResponse).Topics {
				for _, rp := range rt.Partitions {
					codes[kafkatype.Code(rp.ErrorCode)] += 1 + len(rp.RecordBatches)
				}
			}
			return codes
		}
		req := next()
		c.Send(req)
		awaitWatched(t, goes.parts[0].replicas[1])
		fc.remove(goes)
		require.Equal(t, 1, codes(req)[kafkatype.UnknownTopicOrPartition], "version %d", tt.version)

		for range 2 {
			req = next()
			c.Send(req)
			awaitWatched(t, replica)
			p.produce(stays, 0, 1)
			got := codes(req)
			require.Equal(t, 1, got[tt.want], "version %d: %v", tt.version, got)
			require.Greater(t, got[kafkatype.None], 1, "version %d: it waited for the record", tt.version)
			if at++; tt.session { // send the new offset to the session
				moved := fetchRequest(tt.version, stays, 0)
				moved.Topics[0].Partitions[0].FetchOffset = at
				ask[*kmsg.FetchResponse](c, inSession(moved, id, epoch))
				epoch++
			}
		}

		// A Fetch of only the deleted topic has nothing to wait for.
		only := fetchRequest(tt.version, goes, 0)
		only.MaxWaitMillis = int32(fetchWaitMax.Milliseconds())
		c.Send(inSession(only, 0, -1))
		require.Equal(t, map[kafkatype.Code]int{tt.want: 1}, codes(only))
	}
}

// An unknown partition does not complete a Fetch early either. For a duplicated partition the last
// entry wins.
func TestFetchWithMissingPartition(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	p, c := fc.nodes[0].dial(t), fc.nodes[0].dial(t)
	p.produce(topic, 0, 1)
	req := fetchRequest(12, topic, 0, 9, 0)
	req.Topics[0].Partitions[2].FetchOffset = 1
	req.MaxWaitMillis = 60_000
	c.Send(req)
	awaitWatched(t, topic.parts[0].replicas[1])
	p.produce(topic, 0, 1)
	parts := c.Receive(req).(*kmsg.FetchResponse).Topics[0].Partitions
	require.Len(t, parts, 2)
	require.Zero(t, parts[0].ErrorCode)
	require.NotEmpty(t, parts[0].RecordBatches)
	require.EqualValues(t, kafkatype.UnknownTopicOrPartition, parts[1].ErrorCode)
}
