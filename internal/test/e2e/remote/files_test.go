package remote

import (
	"slices"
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
				var files []int
				for range rounds {
					m.write(1, 500)
					flush(m)
					all, err := m.disk.FS().List(dataDir)
					require.NoError(t, err)
					files = append(files, len(slices.DeleteFunc(all, func(name string) bool {
						return !strings.HasSuffix(name, ".sst") && !strings.HasSuffix(name, ".blob")
					})))
				}
				require.EqualValues(t, rounds, m.end("s"))
				// The number rises between merges, and their times depend on Pebble's compactions.
				require.Less(t, slices.Min(files[rounds/2:]), rounds, "each round writes at least three: %v", files)
				require.EqualValues(t, rounds, restoredEnd(t, b, time.Time{}))
			})
		})
	}
}
