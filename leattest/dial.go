package leattest

import (
	"testing"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/testlog"
)

// Dial returns a Log that reaches log as a second process would; see [leat.Dial]. It is closed when the test ends. The
// connection is in memory, so it also works under testing/synctest. It needs no authentication.
//
// Of the options, only the Clock, Logger, Hooks and MemoryBudget apply. Pass the [WithClock] of log here too.
func Dial(t testing.TB, log *leat.Log, options ...Option) *leat.Log {
	t.Helper()
	addr, dialer := ServeKafkaInMemory(t, log, leat.WithKafkaDial(), leat.WithKafkaNoAuthentication())
	return testlog.NewSettings(t, options).Dial(t, leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
}
