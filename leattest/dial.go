package leattest

import (
	"testing"

	"github.com/leatlog/leat"
)

// Dial returns a Log that reaches log as a second process would; see [leat.Dial]. It is closed when the test ends. The
// connection is in memory, so it also works under testing/synctest. It needs no authentication.
//
// Of the options, only the Clock, Logger, Hooks and MemoryBudget apply. Pass the [WithClock] of log here too.
func Dial(t testing.TB, log *leat.Log, options ...Option) *leat.Log {
	t.Helper()
	addr, dialer := ServeKafkaInMemory(t, log, leat.WithKafkaDial(), leat.WithKafkaNoAuthentication())
	return dial(t, leat.DialConfig{Addrs: []string{addr}, Dialer: dialer}, options)
}

// DialLog is [Dial] for a cluster. The Log knows all current nodes, and starts with the first one that responds. For a
// cluster with TLS or authentication, call [leat.Dial] with [Cluster.ClientAddrs] and [Cluster.Dial].
func (c *Cluster) DialLog(options ...Option) *leat.Log {
	c.t.Helper()
	return dial(c.t, leat.DialConfig{Addrs: c.ClientAddrs(), Dialer: c.Dial}, options)
}

func dial(t testing.TB, cfg leat.DialConfig, options []Option) *leat.Log {
	t.Helper()
	s := newSettings(t)
	for _, o := range options {
		if o != nil {
			o(&s)
		}
	}
	cfg.Clock, cfg.Logger, cfg.Hooks, cfg.MemoryBudget = s.config.Clock, s.config.Logger, s.config.Hooks, s.config.MemoryBudget
	log, err := leat.Dial(t.Context(), cfg)
	if err != nil {
		t.Fatalf("leattest: dialing the Log: %v", err)
	}
	t.Cleanup(func() {
		if err := log.Close(); err != nil {
			t.Errorf("leattest: closing the dialed Log: %v", err)
		}
	})
	return log
}
