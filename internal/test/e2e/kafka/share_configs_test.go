package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

func TestShareFetchWaitsWhilePaused(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		pause := func(paused bool) {
			require.NoError(x, x.log.AlterQueue(x.Context(), "g", func(c *leat.QueueConfig) { c.Paused = paused }))
		}
		m := x.member("m")
		x.produce(0, "a", "b")
		require.Equal(x, "a#1 b#1", m.fetch(m.request(10, 0)))
		pause(true)
		_, err := x.log.CancelJob(x.Context(), "g", leat.JobID{Topic: "t"})
		require.NoError(x, err)
		start := time.Now()
		require.Empty(x, m.fetch(m.acknowledging(10, 0, 1, kgo.AckRelease)))
		require.Equal(x, time.Minute, time.Since(start))

		m.Send(m.request(10))
		synctest.Wait()
		pause(false)
		require.Equal(x, "b#2", m.receive())
		require.Equal(x, time.Minute, time.Since(start))
	})
}

func TestShareGroupSessionTimeout(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		c := &configClient{x, x.client(), x.Context()}
		require.NoError(x, c.alter(groupKind, "g", setConfig, "share.heartbeat.interval.ms", "500"))
		require.NoError(x, c.alter(groupKind, "g", setConfig, "share.session.timeout.ms", "2000"))
		m := x.member("m")
		beat := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g", MemberID: "m", SubscribedTopicNames: []string{"t"}}
		joined := m.RoundTrip(beat).(*kmsg.ShareGroupHeartbeatResponse)
		require.EqualValues(x, 500, joined.HeartbeatIntervalMillis)
		beat.MemberEpoch = joined.MemberEpoch
		time.Sleep(1900 * time.Millisecond)
		require.Zero(x, m.RoundTrip(beat).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode)
		time.Sleep(2100 * time.Millisecond)
		require.EqualValues(x, kafkatype.UnknownMemberID, m.RoundTrip(beat).(*kmsg.ShareGroupHeartbeatResponse).ErrorCode)
	})
}

// Values that versions without share groups accepted are still accepted, and clamped.
func TestShareGroupConfigsAreClamped(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		c, m := &configClient{x, x.client(), x.Context()}, x.member("m")
		for _, name := range []string{"share.delivery.count.limit", "share.partition.max.record.locks", "share.record.lock.duration.ms"} {
			require.NoError(x, c.alter(groupKind, "g", setConfig, name, "2147483647"))
			require.ErrorIs(x, c.alter(groupKind, "g", setConfig, name, "2147483648"), kerr.InvalidConfig)
		}
		x.alter(func(c *leat.QueueConfig) {
			require.Equal(x, []any{32767, 100_000, 12 * time.Hour}, []any{c.MaxAttempts, c.MaxLocks, c.LockDuration})
		})
		for session, heartbeat := range map[string]int32{"3000": 1000, "1": 333} {
			require.NoError(x, c.alter(groupKind, "g", setConfig, "share.session.timeout.ms", session))
			joined := m.RoundTrip(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g", MemberID: "m", SubscribedTopicNames: []string{"t"}})
			require.Equal(x, heartbeat, joined.(*kmsg.ShareGroupHeartbeatResponse).HeartbeatIntervalMillis)
		}
		resp := m.RoundTrip(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: groupKind, ResourceName: "g",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.delivery.count.limit", Value: new("0")}}}}})
		require.Equal(x, "Invalid value 0 for configuration share.delivery.count.limit: must be at least 1", *resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorMessage)
	})
}
