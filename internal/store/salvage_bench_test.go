package store

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
)

var salvageGiB = flag.Float64("store.salvage-gib", 0.05, "BenchmarkSalvage: the size of the store")

// BenchmarkSalvage measures an Open that salvages one file with a flipped bit, in a store of 4 KiB batches in 64
// partitions. Those batches are in blob files, which makes for the most keys in Pebble that are common.
func BenchmarkSalvage(b *testing.B) {
	intact := filepath.Join(b.TempDir(), "intact")
	levels := fillForSalvage(b, intact, int64(*salvageGiB*(1<<30)))
	largest := func(kind byte, upper bool) pebble.SSTableInfo {
		all := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return t.Smallest.UserKey[0] != kind })
		if upper {
			return all[0]
		}
		return slices.MaxFunc(all, func(a, b pebble.SSTableInfo) int { return int(a.Size) - int(b.Size) })
	}
	data := largest(keys.KindData, false)
	for _, c := range []struct{ name, file string }{
		{"keys of batches", data.FileNum.String() + ".sst"},
		{"newest keys of batches", largest(keys.KindData, true).FileNum.String() + ".sst"},
		{"index", largest(keys.KindIndex, false).FileNum.String() + ".sst"},
		{"blob file", fmt.Sprintf("%06d.blob", uint64(data.GetBlobReferenceFiles()[0]))},
	} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				dir := filepath.Join(filepath.Dir(intact), "damaged")
				require.NoError(b, errors.Join(os.RemoveAll(dir), db.LinkDir(db.Disk(), intact, dir)))
				flipUnlinked(b, filepath.Join(dir, c.file))
				require.NoError(b, integrity.NewRecord(db.Disk(), dir).Add(c.file))
				stop := watchHeap(b)
				b.StartTimer()
				s, err := Open(db.Options{Dir: dir, Salvage: true})
				b.StopTimer()
				stop()
				require.NoError(b, err)
				require.True(b, s.Damages()[0].Salvaged)
				require.NoError(b, s.Close())
				b.StartTimer()
			}
		})
	}
}

func fillForSalvage(b *testing.B, dir string, bytes int64) [][]pebble.SSTableInfo {
	s, err := Open(db.Options{Dir: dir})
	require.NoError(b, err)
	value := make([]byte, 4000)
	for written := int64(0); written < bytes; {
		var commit []*storetype.Append
		for range 1024 {
			a := sealed(b, -1, -1, -1, 1, fmt.Sprint(written, string(value)))
			a.Partition, err = s.Partition(base.PartitionID(1 + rand.IntN(64)))
			require.NoError(b, err)
			commit, written = append(commit, a), written+int64(len(a.Batch))
		}
		require.NoError(b, s.Append(commit, storetype.AppendHooks{}))
	}
	require.NoError(b, errors.Join(s.Flush(), s.Settle()))
	levels, err := s.KV().SSTables()
	require.NoError(b, errors.Join(err, s.Close()))
	return levels
}

// flipUnlinked replaces a file with a copy that has a flipped bit in its middle.
func flipUnlinked(b *testing.B, path string) {
	from, err := os.Open(path)
	require.NoError(b, err)
	to, err := os.Create(strings.TrimSuffix(path, filepath.Ext(path)))
	require.NoError(b, err)
	size, err := io.Copy(to, from)
	require.NoError(b, err)
	one := make([]byte, 1)
	_, err = from.ReadAt(one, size/2)
	require.NoError(b, err)
	_, err = to.WriteAt([]byte{one[0] ^ 1}, size/2)
	require.NoError(b, errors.Join(err, from.Close(), to.Close(), os.Rename(to.Name(), path)))
}

// watchHeap reports the largest heap until stop is called.
func watchHeap(b *testing.B) (stop func()) {
	runtime.GC()
	done, peak := make(chan struct{}), make(chan uint64)
	go func() {
		var m runtime.MemStats
		for most := uint64(0); ; most = max(most, m.HeapInuse) {
			select {
			case <-time.After(20 * time.Millisecond):
				runtime.ReadMemStats(&m)
			case <-done:
				peak <- most
				return
			}
		}
	}()
	return func() {
		close(done)
		b.ReportMetric(float64(<-peak)/(1<<20), "heap-MiB")
	}
}
