package remote

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/leattest"
)

// Each snapshot and each Close flushes, however little was written.
func TestFilesFollowTheData(t *testing.T) {
	for name, flush := range map[string]func(m *machine){
		"snapshots": func(*machine) { time.Sleep(time.Hour + time.Second) },
		"restarts": func(m *machine) {
			m.stop()
			m.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				const rounds = 50
				m := newMachine(t, b, "a")
				m.config.RetentionCheckInterval = 30 * time.Minute
				m.start()
				for range rounds {
					m.write(1, 500)
					flush(m)
				}
				require.EqualValues(t, rounds, m.end("s"))
				m.kill() // Close would merge too
				all, err := m.disk.FS().List(dataDir)
				require.NoError(t, err)
				files := 0
				for _, name := range all {
					if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") {
						files++
					}
				}
				require.Less(t, files, rounds, "each round writes at least three")
				require.EqualValues(t, rounds, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}
