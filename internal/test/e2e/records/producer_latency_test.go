package records

import (
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// slowDisk delays the fsyncs of the write-ahead log and the value log.
type slowDisk struct {
	vfs.FS
	fsync atomic.Int64 // a time.Duration
}

func (d *slowDisk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, category)
	if ext := path.Ext(name); err == nil && (ext == ".log" || ext == vlog.Suffix) {
		f = slowFile{f, d}
	}
	return f, err
}

func (d *slowDisk) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, category)
	return slowFile{f, d}, err
}

type slowFile struct {
	vfs.File
	disk *slowDisk
}

func (f slowFile) SyncData() error {
	time.Sleep(time.Duration(f.disk.fsync.Load()))
	return f.File.SyncData()
}

// A slow fsync makes the next commit large, and a large commit takes two fsyncs. That must not keep the following
// commits large: a record again waits for half of one fsync and then for its own.
func TestLatencyRecoversFromSlowFsync(t *testing.T) {
	t.Parallel()
	const tick, tickBytes = 100 * time.Microsecond, 12 << 10 // 123 MB/s
	for _, size := range []int{1 << 10, 12 << 10} {
		for _, usual := range []time.Duration{500 * time.Microsecond, 700 * time.Microsecond} {
			t.Run(fmt.Sprintf("size=%d/fsync=%v", size, usual), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					disk := &slowDisk{FS: vfs.NewMem()}
					l := fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: disk}))
					fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 6})
					p, err := l.NewProducer()
					require.NoError(t, err)
					record := leat.Record{Topic: "t", Value: make([]byte, size)}
					var mu sync.Mutex
					var latencies []time.Duration
					// load returns the latencies of the records that were acknowledged while it ran.
					load := func(fsync, d time.Duration) (sorted []time.Duration) {
						disk.fsync.Store(int64(fsync))
						for range d / tick {
							sent := time.Now()
							for range tickBytes / size {
								p.Produce(t.Context(), record, func(_ leat.RecordMetadata, err error) {
									assert.NoError(t, err)
									mu.Lock()
									defer mu.Unlock()
									latencies = append(latencies, time.Since(sent))
								})
							}
							time.Sleep(tick)
						}
						mu.Lock()
						defer mu.Unlock()
						sorted, latencies = slices.Sorted(slices.Values(latencies)), nil
						return sorted
					}
					load(0, 150*time.Millisecond) // the first memtables are small, and each switch costs an fsync
					load(5*time.Millisecond, 5*time.Millisecond)
					// A later switch is as slow, and scheduling decides when it occurs. So any period may show the recovery.
					var medians []float64
					for range 10 {
						period := load(usual, 10*time.Millisecond)
						medians = append(medians, float64(period[len(period)/2])/float64(usual))
					}
					disk.fsync.Store(0)
					require.NoError(t, p.Flush(t.Context()))
					require.Greater(t, medians[0], 2.5, "the median latency after the slow fsync, in fsyncs")
					require.InDelta(t, 1.5, slices.Min(medians), 0.4, "the median latencies, in fsyncs: %.1f", medians)
				})
			})
		}
	}
}
