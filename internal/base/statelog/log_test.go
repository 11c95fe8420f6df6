package statelog

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestLogReportsFaultBeginAndEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := New(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		}})), base.SystemClock{})
		logged := func() string {
			defer out.Reset()
			return strings.TrimSpace(out.String())
		}
		down, refused := errors.New("down"), errors.New("refused")

		l.End(1)
		require.Empty(t, logged(), "nothing was wrong")
		l.Begin(slog.LevelWarn, 1, "", down, "a node is gone", "peer", 3)
		require.Equal(t, `level=WARN msg="a node is gone" peer=3 err=down`, logged())
		for range 100 {
			time.Sleep(time.Second)
			l.Begin(slog.LevelWarn, 1, "", refused, "a node is gone", "peer", 3)
		}
		require.Empty(t, logged())
		l.End(1)
		require.Equal(t, `level=INFO msg="resolved: a node is gone" peer=3 lasted=1m40s times=101`, logged())
		l.End(1)
		require.Empty(t, logged())

		l.Begin(slog.LevelWarn, 1, "a", down, "stuck")
		l.Begin(slog.LevelWarn, 1, "b", refused, "stuck")
		require.Equal(t, "level=WARN msg=stuck err=down\nlevel=WARN msg=stuck err=refused", logged())

		for range 3 {
			l.Repeated(slog.LevelWarn, 2, down, "odd")
			time.Sleep(quietPeriod / 2)
		}
		require.Equal(t, "level=WARN msg=odd err=down", logged())
		time.Sleep(quietPeriod)
		l.Repeated(slog.LevelWarn, 2, down, "odd")
		require.Equal(t, "level=INFO msg=\"resolved: odd\" lasted=1m0s times=3\nlevel=WARN msg=odd err=down", logged())
	})
}

func TestWaitsRememberOnlyWaiting(t *testing.T) {
	var waits Waits
	logger, stop := waits.Watch(slog.New(slog.DiscardHandler))
	Waiting(logger.With("node", 1), slog.LevelInfo, "lock is held", "dir", "data")
	logger.Warn("retention is waiting for a queue")
	require.Equal(t, "lock is held; dir: data", waits.Last())

	stop()
	Waiting(logger, slog.LevelInfo, "too late")
	require.Equal(t, "lock is held; dir: data", waits.Last())
}
