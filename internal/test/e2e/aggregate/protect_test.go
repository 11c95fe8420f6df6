package aggregate

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/leattest"
)

func TestChangesThatBreakAnAggregateAreRefused(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(50)
		a, adm := s.exact(s.open(config{}), 1), kadm.NewClient(s.kafkaClient())
		requireKept := func(topic string) {
			assert.ErrorContains(s, s.log.DeleteTopic(s.ctx, topic), `aggregate "totals"`)
			deleted, _ := adm.DeleteTopic(s.ctx, topic)
			assert.Contains(s, deleted.ErrMessage, `aggregate "totals"`)
			require.True(s, s.exists(topic))
		}
		requireKept("totals.positions")

		for _, compact := range []func(*leat.TopicConfig){
			func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Compact },
			func(c *leat.TopicConfig) { c.Table, c.CleanupPolicy = true, leat.Compact },
		} {
			assert.ErrorContains(s, s.log.AlterTopic(s.ctx, "events", compact), `source of aggregate "totals"`)
		}
		altered, err := adm.AlterTopicConfigs(s.ctx, []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact,delete")}}, "events")
		require.NoError(s, err)
		assert.Contains(s, altered[0].ErrMessage, `source of aggregate "totals"`)
		assert.ErrorIs(s, s.log.AlterTopic(s.ctx, "totals.v1", func(c *leat.TopicConfig) { c.MaxMessageBytes = 100 }), leat.ErrInvalidConfig)

		s.trim()
		requireKept("totals.v1")
		s.add(5)
		require.Equal(s, int64(55), s.count(a))
		require.NoError(s, s.log.DeleteTopic(s.ctx, "events"))
		requireKept("totals.v1")
	})
}

func TestDeleteAggregate(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(50)
		one, two := s.exact(s.open(config{}), 1), s.exact(s.open(config{Version: 2}), 2)
		s.trim()
		require.NoError(s, one.Close())
		require.ErrorIs(s, s.log.DeleteAggregate(s.ctx, "totals"), leat.ErrGroupNotEmpty)
		require.True(s, s.exists("totals.v1"))
		require.ErrorIs(s, s.log.DeleteAggregate(s.ctx, "totals", 3), leat.ErrUnknownTopic)

		require.NoError(s, s.log.DeleteAggregate(s.ctx, "totals", 1))
		require.False(s, s.exists("totals.v1"))
		require.Equal(s, int64(50), s.count(two))

		require.NoError(s, two.Close())
		require.NoError(s, s.log.DeleteAggregate(s.ctx, "totals"))
		require.False(s, s.exists("totals.v2") || s.exists("totals.positions"))
		groups, err := s.log.Groups(s.ctx)
		require.NoError(s, err)
		require.Empty(s, groups)
		require.NoError(s, s.log.AlterTopic(s.ctx, "events", func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Compact }))
	})
}

func TestDeleteAggregateLeavesTablesOfTheProgram(t *testing.T) {
	standalone(t, func(s *site) {
		s.openByName()
		require.ErrorIs(s, s.log.DeleteAggregate(s.ctx, "totals"), leat.ErrUnknownTopic)
		require.True(s, s.exists("totals.v1"))
	})
}

func TestSourceDoesNotInheritCompaction(t *testing.T) {
	dir := t.TempDir()
	for _, policy := range []leat.CleanupPolicy{leat.Delete, leat.Compact} {
		standalone(t, func(s *site) {
			s.add(50)
			s.exact(s.open(config{}), 1)
		}, leattest.WithDir(dir), leattest.WithConfig(func(c *leat.Config) { c.TopicDefaults.CleanupPolicy = policy }))
	}
}

// A client from which ACLs hide version 2 takes version 1 for the whole aggregate.
func TestPositionsStayWhileAVersionNeedsThem(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(50)
		require.NoError(s, s.exact(s.open(config{}), 1).Close())
		two := s.exact(s.open(config{Version: 2}), 2)
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: new("totals.v1")}, {Topic: new("totals.positions")}}
		wire.SetAggregateDeletion(req)
		_, err := req.RequestWith(s.ctx, s.kafkaClient())
		require.NoError(s, err)
		require.False(s, s.exists("totals.v1"))
		require.True(s, s.exists("totals.positions"))

		require.NoError(s, s.exact(two, 2).Close())
		require.NoError(s, s.log.DeleteAggregate(s.ctx, "totals", 2))
		require.False(s, s.exists("totals.positions"))
	})
}
