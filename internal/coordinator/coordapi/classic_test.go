package coordapi_test

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// Covers the classic protocol's initial rebalance delay and session timeout limits.
func TestClassicSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) {
			c.Groups = leat.GroupsConfig{OffsetsPartitions: 1, InitialRebalanceDelay: -1,
				MinSessionTimeout: 2 * time.Second, MaxSessionTimeout: 5 * time.Second}
		}))
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		conn, err := dial(t.Context(), "", addr)
		require.NoError(t, err)
		c := kafkatest.Wrap(t, conn)
		join := func(session time.Duration) *kmsg.JoinGroupResponse {
			req := kmsg.NewPtrJoinGroupRequest()
			req.Version, req.Group, req.ProtocolType = 3, "g", "consumer"
			req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = int32(session.Milliseconds()), 60_000
			p := kmsg.NewJoinGroupRequestProtocol()
			p.Name = "range"
			req.Protocols = append(req.Protocols, p)
			return c.RoundTrip(req).(*kmsg.JoinGroupResponse)
		}
		for _, bad := range []time.Duration{1999 * time.Millisecond, 5001 * time.Millisecond} {
			require.Equal(t, kerr.InvalidSessionTimeout.Code, join(bad).ErrorCode)
		}
		begin := time.Now()
		joined := join(2 * time.Second)
		require.Zero(t, joined.ErrorCode)
		require.Less(t, time.Since(begin), 2*time.Second, "the default of the delay is 3 s")
		require.EqualValues(t, 1, joined.Generation)

		for _, bad := range []leat.GroupsConfig{{MinSessionTimeout: -1}, {MinSessionTimeout: 1}, {MaxSessionTimeout: -1},
			{MinSessionTimeout: time.Hour}, {MaxSessionTimeout: time.Second}, {MaxSessionTimeout: (math.MaxInt32 + 1) * time.Millisecond}} {
			_, err := leat.Open(t.Context(), leat.Config{InMemory: true, Groups: bad})
			require.ErrorIs(t, err, leat.ErrInvalidConfig)
		}
	})
}

// Oversized member metadata and assignments are rejected, and the group keeps working.
func TestHugeGroupMetadata(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = -1 }))
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	c := kafkatest.Dial(t, addr)
	huge := make([]byte, 2<<20)
	kafkatest.WithGoodClient(t, addr, "t", kafkatest.MaxHeapGrowth, func() {
		join := func(metadata []byte) *kmsg.JoinGroupResponse {
			req := kmsg.NewPtrJoinGroupRequest()
			req.Version, req.Group, req.SessionTimeoutMillis, req.ProtocolType = 3, "g", 60_000, "consumer"
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: "range", Metadata: metadata})
			return c.RoundTrip(req).(*kmsg.JoinGroupResponse)
		}
		require.ErrorIs(t, kerr.ErrorForCode(join(huge).ErrorCode), kerr.InvalidRequest)
		member := join([]byte("some"))
		require.Zero(t, member.ErrorCode)
		sync := func(assignment []byte) *kmsg.SyncGroupResponse {
			req := kmsg.NewPtrSyncGroupRequest()
			req.Version, req.Group, req.Generation, req.MemberID = 2, "g", member.Generation, member.MemberID
			req.GroupAssignment = append(req.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: member.MemberID, MemberAssignment: assignment})
			return c.RoundTrip(req).(*kmsg.SyncGroupResponse)
		}
		require.ErrorIs(t, kerr.ErrorForCode(sync(huge).ErrorCode), kerr.InvalidRequest)
		given := sync([]byte("all"))
		require.Zero(t, given.ErrorCode)
		require.Equal(t, "all", string(given.MemberAssignment))
	})
}
