package member

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/test/enginetest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/topic/consume"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// testLog is an engine with a group coordinator.
type testLog struct {
	*enginetest.Log
	env     Env
	service engine.Groups
}

func open(t *testing.T) *testLog { return openWith(t, groupconfig.Config{}, base.SystemClock{}) }

func openWith(t *testing.T, cfg groupconfig.Config, clock base.Clock) *testLog {
	t.Helper()
	l := enginetest.Open(t)
	cfg = cfg.WithDefaults()
	groups := coordhost.NewGroups(coordhost.GroupOptions{Config: &cfg, Admin: l.Admin, Backend: l.Engine, Configs: l.Engine, Clock: clock, Logger: l.Logger})
	t.Cleanup(func() { require.NoError(t, groups.Close()) })
	service, err := groups.Service(t.Context(), true)
	require.NoError(t, err)
	labels := goroutine.NewLabels("")
	return &testLog{Log: l, service: service, env: Env{
		Env:    consume.Env{Catalog: l.Catalog, Calls: l.Calls, Logger: l.Logger, Metrics: new(consume.Metrics)},
		Groups: groups, Config: &cfg, Committer: l.Engine, Clock: clock, Labels: &labels, Callouts: new(goroutine.Callouts), Counters: new(Counters),
		NewLostError: func(_, _ string, _ []base.TopicPartition, cause error) error { return errors.Join(ErrLost, cause) },
	}}
}

// memberOf returns a member of group g that is subscribed to topics t and u, has joined, and has no goroutine.
func memberOf(t *testing.T, l *testLog, coord engine.Groups, configure ...func(*Options)) *Member {
	t.Helper()
	opts := DefaultOptions()
	for _, f := range configure {
		f(&opts)
	}
	m := newMember(l.env, coord, "g", []string{"t", "u"}, opts)
	t.Cleanup(m.consumer.Close)
	require.NoError(t, m.heartbeat(t.Context()))
	return m
}

func parts(topic string, numbers ...int32) []base.TopicPartition {
	var tps []base.TopicPartition
	for _, n := range numbers {
		tps = append(tps, base.TopicPartition{Topic: topic, Partition: n})
	}
	return tps
}
