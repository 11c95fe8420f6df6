package dialed

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestProducerContinuesAfterDeletionIsRolledBack(t *testing.T) {
	for _, meanwhile := range list("in", "other") { // a lookup or a dispatch releases the deleted topic's state
		run(t, func(t *testing.T, s *site) {
			fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
			fixture.CreateTopic(t, s.log, "other", leat.TopicConfig{})
			p, err := s.dial("a").NewProducer()
			require.NoError(t, err)
			produce := func(topic, value string) error {
				return fixture.OnlyError(p.ProduceSync(t.Context(), leat.Record{Topic: topic, Value: []byte(value)}))
			}
			require.NoError(t, produce("in", "before"))
			s.rollBack(0, func() {
				require.NoError(t, s.log.DeleteTopic(t.Context(), "in"))
				time.Sleep(time.Second)
				require.Equal(t, meanwhile == "in", produce(meanwhile, "lost") != nil)
			})
			time.Sleep(time.Minute)
			require.NoError(t, produce("in", "after"))
			require.Equal(t, list("before", "after"), fixture.CommittedValues(t, s.log, "in"))
		})
	}
}

func TestRollbackReusesNoProducerID(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		l := s.dial("a")
		var p *leat.Producer
		var err error
		s.rollBack(1, func() { p, err = l.NewProducer() })
		require.NoError(t, err)
		require.NoError(t, fixture.OnlyError(p.ProduceSync(t.Context(), leat.Record{Topic: "in", Value: []byte("kept")})))
		require.Contains(t, fixture.CommittedValues(t, s.log, "in"), "kept")
	})
}
