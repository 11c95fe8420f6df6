package lifecycle

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// BenchmarkOpenGiB opens a Log of 1 GiB after Close, and as a killed process leaves it. Large batches are in the value
// log, and small ones in Pebble's files.
func BenchmarkOpenGiB(b *testing.B) {
	const partitions = 64
	for _, size := range []int{4 << 10, 64 << 10} {
		b.Run(fmt.Sprintf("batch=%dKiB", size>>10), func(b *testing.B) {
			root := b.TempDir()
			dir := func(name string) string { return filepath.Join(root, name) }
			var s *store.Store
			l, err := leat.Open(b.Context(), seam.With(leat.Config{Dir: dir("closed")}, seam.Machine{StoreOpened: func(opened *store.Store) { s = opened }}))
			require.NoError(b, err)
			records := make([]leat.Record, partitions)
			for i := range records {
				records[i] = leat.Record{Topic: fmt.Sprint("t", i), Value: make([]byte, size)}
				rand.Read(records[i].Value)
				_, err = l.CreateTopic(b.Context(), records[i].Topic, leat.TopicConfig{})
				require.NoError(b, err)
			}
			p, err := l.NewProducer()
			require.NoError(b, err)
			for range 1 << 30 / (partitions * size) {
				_, err = p.ProduceSync(b.Context(), records...)
				require.NoError(b, err)
			}
			for err = os.ErrNotExist; errors.Is(err, os.ErrNotExist); { // Pebble deletes obsolete files in the background
				require.NoError(b, errors.Join(s.Settle(), os.RemoveAll(dir("killed"))))
				err = db.LinkDir(db.Disk(), dir("closed"), dir("killed"))
			}
			require.NoError(b, errors.Join(err, l.Close()))
			for _, state := range []string{"closed", "killed"} {
				b.Run(state, func(b *testing.B) {
					for b.Loop() {
						b.StopTimer()
						require.NoError(b, db.LinkDir(db.Disk(), dir(state), dir("copy")))
						b.StartTimer()
						l, err := leat.Open(b.Context(), leat.Config{Dir: dir("copy")})
						b.StopTimer()
						require.NoError(b, err)
						require.NoError(b, errors.Join(l.Close(), os.RemoveAll(dir("copy"))))
						b.StartTimer()
					}
				})
			}
		})
	}
}
