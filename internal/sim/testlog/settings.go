// Package testlog has what the packages leattest and replicationtest share: their options, their leak check and their way to dial.
package testlog

import (
	"log/slog"
	"testing"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
)

// Settings are the result of a list of leattest.Option.
type Settings struct {
	Config      leat.Config
	NodeConfigs []func(node int, cfg *leat.Config)
	LeakCheck   bool
	Seed        uint64
}

// NewSettings returns the settings of a test, with its options applied.
func NewSettings[Option ~func(*Settings)](t testing.TB, options []Option) Settings {
	s := Settings{
		Config: leat.Config{
			InMemory:               true,
			Logger:                 slog.New(slog.NewTextHandler(t.Output(), nil)),
			RetentionCheckInterval: seam.OnDemand,
			CompactionInterval:     seam.OnDemand,
			Groups:                 leat.GroupsConfig{InitialRebalanceDelay: leat.AtOnce},
		},
		LeakCheck: true,
		Seed:      1,
	}
	for _, o := range options {
		if o != nil {
			o(&s)
		}
	}
	return s
}

// Dial returns a Log that is dialed with cfg and these settings, and closed when the test ends.
func (s Settings) Dial(t testing.TB, cfg leat.DialConfig) *leat.Log {
	t.Helper()
	cfg.Clock = s.Config.Clock
	cfg.Logger = s.Config.Logger
	cfg.Hooks = s.Config.Hooks
	cfg.MemoryBudget = s.Config.MemoryBudget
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
