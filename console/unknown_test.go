package console

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/adminclient"
)

func TestGapsIncludeUnknownDeadLetters(t *testing.T) {
	s := &snapshot{Queues: []*adminclient.Queue{{Name: "known"}, {Name: "mailer", DeadLetters: unknown, Unknown: []string{"no leader"}}}}
	s.explainGaps()
	require.Empty(t, s.Limits)
	require.Contains(t, s.Gaps, "It is unknown whether these queues have dead letters: mailer: no leader")
}
