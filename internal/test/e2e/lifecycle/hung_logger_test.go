package lifecycle

import (
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat"
)

// The program's log file is often on the same disk as the Log.
func TestPutReturnsWhileLoggerHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unread, logFile := io.Pipe()
		defer unread.Close()
		l, disk := openOnFaultDisk(t, leat.Config{Logger: slog.New(slog.NewTextHandler(logFile, &slog.HandlerOptions{Level: slog.LevelWarn}))})
		rows := textTable(t, l, "rows")
		disk.HangSync()
		returnsWithin(t, 2*time.Second, func() {
			assert.ErrorIs(t, rows.Put(endingIn(t, time.Second), "k", "v"), leat.ErrOutcomeUnknown)
		})
	})
}
