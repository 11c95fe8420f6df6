package cluster

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/statelog"
)

// A blocked operation is logged once, and again only after it has succeeded in between.
func TestReportBlockedLogsOnce(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer // written only by this goroutine
	c := &Node{faults: statelog.New(slog.New(slog.NewTextHandler(&logged, nil)), base.SystemClock{})}
	full, dead := errors.New("full"), errors.New("dead")
	for i, tt := range []struct {
		err  error
		told int
	}{{nil, 0}, {full, 1}, {full, 1}, {dead, 2}, {dead, 2}, {nil, 2}, {dead, 3}, {dead, 3}} {
		c.reportBlocked("move", tt.err)
		c.reportBlocked("another", nil)
		require.Equal(t, tt.told, bytes.Count(logged.Bytes(), []byte("msg=move")), "step %d", i)
	}
}
