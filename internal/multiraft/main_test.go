package multiraft

import (
	"log/slog"
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) {
	raftLoggers.add(slog.New(slog.DiscardHandler)) // for tests that run without a Node
	testenv.Main(m)
}
