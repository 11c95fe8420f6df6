package lifecycle

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

const (
	smallVolumeBytes = 24 << 20
	volumeDir        = "/volume/leat"
)

// smallVolume is a Log on a disk with a quota, and a model of what the Log has acknowledged.
type smallVolume struct {
	t     *testing.T
	disk  *faultdisk.Disk
	log   *leat.Log
	store *store.Store
	p     *leat.Producer
	logs  fixture.LogBuffer

	serial uint64
	topics map[string]*volumeTopic
}

type volumeTopic struct {
	start leat.Offset
	ids   []uint64 // by offset
}

func newSmallVolume(t *testing.T, capacity int64, topics ...string) *smallVolume {
	v := &smallVolume{t: t, disk: faultdisk.New(1), topics: make(map[string]*volumeTopic)}
	v.disk.SetCapacity(capacity)
	v.open()
	t.Cleanup(func() {
		err := v.log.Close()
		if t.Failed() {
			t.Logf("%d bytes used; log:\n%s", v.disk.Used(), &v.logs)
		}
		require.NoError(t, err)
	})
	for _, name := range topics {
		v.create(name)
	}
	return v
}

func (v *smallVolume) open() {
	v.t.Helper()
	l, err := leat.Open(v.t.Context(), seam.With(leat.Config{Dir: volumeDir, Logger: slog.New(slog.NewTextHandler(&v.logs, nil)),
		RetentionCheckInterval: -1, CompactionInterval: -1, ScrubBytesPerSecond: -1, TailCacheBytes: 1 << 20}, seam.Machine{FS: v.disk.FS(), StoreOpened: func(s *store.Store) { v.store = s }}))
	require.NoError(v.t, err)
	v.log = l
	v.p, err = l.NewProducer()
	require.NoError(v.t, err)
}

func (v *smallVolume) crash() {
	v.disk.Crash(0)
	_ = v.log.Close() // its disk is gone
}

func (v *smallVolume) create(name string) {
	fixture.CreateTopic(v.t, v.log, name, leat.TopicConfig{})
	v.topics[name] = new(volumeTopic)
}

func (v *smallVolume) delete(name string) {
	v.t.Helper()
	require.NoError(v.t, v.log.DeleteTopic(v.t.Context(), name))
	delete(v.topics, name)
}

func (v *smallVolume) partition(name string) *leat.Partition {
	topic, err := v.log.Topic(v.t.Context(), name)
	require.NoError(v.t, err)
	p, err := topic.Partition(0)
	require.NoError(v.t, err)
	return p
}

func (v *smallVolume) record(topic string, size int) leat.Record {
	v.serial++
	value := make([]byte, max(size, 8))
	binary.BigEndian.PutUint64(value, v.serial)
	return leat.Record{Topic: topic, Value: value}
}

// stored updates the model with the outcome of writing the last record. Only a full disk may reject it.
func (v *smallVolume) stored(topic string, err error) bool {
	v.t.Helper()
	if err == nil {
		v.topics[topic].ids = append(v.topics[topic].ids, v.serial)
		return true
	}
	full, ok := errors.AsType[*leat.DiskFullError](err)
	require.True(v.t, ok, "%v", err)
	require.Equal(v.t, volumeDir, full.Dir)
	require.Less(v.t, full.FreeBytes, full.NeededBytes)
	require.ErrorIs(v.t, err, leat.ErrDiskFull)
	require.ErrorIs(v.t, err, syscall.ENOSPC)
	require.NotErrorIs(v.t, err, leat.ErrOutcomeUnknown)
	return false
}

func (v *smallVolume) produce(topic string, size int) bool {
	v.t.Helper()
	_, err := v.p.ProduceSync(v.t.Context(), v.record(topic, size))
	return v.stored(topic, err)
}

func (v *smallVolume) update(topic string, size int) bool {
	v.t.Helper()
	r := v.record(topic, size)
	return v.stored(topic, v.log.Update(v.t.Context(), func(tx *leat.Tx) error { return tx.Produce(r) }))
}

// fill produces to the topics in turn until a record is rejected.
func (v *smallVolume) fill(size int, topics ...string) {
	v.t.Helper()
	for i := 0; v.produce(topics[i%len(topics)], size); i++ {
	}
}

func (v *smallVolume) await(what string, cond func() bool) {
	v.t.Helper()
	for deadline := time.Now().Add(time.Minute); !cond(); time.Sleep(10 * time.Millisecond) {
		require.NoError(v.t, v.store.Failure())
		require.True(v.t, time.Now().Before(deadline), "waiting until %s", what)
	}
}

func (v *smallVolume) awaitSpace(topic string) {
	v.t.Helper()
	v.await("records are accepted", func() bool { return v.produce(topic, 8) })
}

// verify checks that the topics hold exactly the acknowledged records.
func (v *smallVolume) verify() {
	v.t.Helper()
	require.NoError(v.t, v.store.Failure())
	for name, want := range v.topics {
		info, err := v.partition(name).Info(v.t.Context())
		require.NoError(v.t, err)
		require.Equal(v.t, [2]leat.Offset{want.start, leat.Offset(len(want.ids))}, [2]leat.Offset{info.LogStart, info.HighWatermark}, name)
		c, err := v.log.NewConsumer(leat.Assign(name))
		require.NoError(v.t, err)
		for next := want.start; next < info.HighWatermark; {
			records, err := c.Poll(v.t.Context(), 1000)
			require.NoError(v.t, err)
			for _, r := range records {
				require.Equal(v.t, want.ids[next], binary.BigEndian.Uint64(r.Value))
				next++
			}
		}
		require.NoError(v.t, c.Close())
	}
}

// TestFullVolumeRecovers fills a volume with batches that go to blob files or to the value log, and
// frees space in each way available to an operator.
func TestFullVolumeRecovers(t *testing.T) {
	t.Parallel()
	remedies := map[string]func(*smallVolume){
		"DeleteTopic": func(v *smallVolume) { v.delete("big") },
		"DeleteRecords": func(v *smallVolume) {
			big := v.topics["big"]
			big.start = leat.Offset(len(big.ids) - 1)
			require.NoError(v.t, v.partition("big").DeleteRecords(v.t.Context(), big.start))
		},
		"retention": func(v *smallVolume) {
			require.NoError(v.t, v.log.AlterTopic(v.t.Context(), "big", func(c *leat.TopicConfig) { c.RetentionBytes = 1 }))
			_, err := v.partition("big").Topic().ApplyRetention(v.t.Context())
			require.NoError(v.t, err)
			v.topics["big"].start = leat.Offset(len(v.topics["big"].ids) - 1)
		},
		"DeleteTopic after a crash": func(v *smallVolume) {
			v.crash()
			v.disk.Occupy()
			v.open()
			v.delete("big")
		},
		"crash after DeleteTopic": func(v *smallVolume) {
			v.delete("big")
			v.crash()
			v.open()
		},
	}
	for name, remedy := range remedies {
		for _, size := range testenv.Size([]int{130 << 10}, []int{30 << 10, 130 << 10}) {
			t.Run(fmt.Sprintf("%s/%d", name, size), func(t *testing.T) {
				t.Parallel()
				v := newSmallVolume(t, smallVolumeBytes, "big", "kept")
				v.fill(size, "big", "kept", "kept") // every file is less than half garbage afterwards
				v.disk.Occupy()
				v.fill(size, "big")
				remedy(v)
				v.awaitSpace("kept")
				v.verify()
			})
		}
	}
}

// TestFullVolumeKeepsServing fills the volume from outside. Only records are rejected, and the
// condition is logged once.
func TestFullVolumeKeepsServing(t *testing.T) {
	t.Parallel()
	v := newSmallVolume(t, smallVolumeBytes, "t")
	for range 50 {
		require.True(t, v.produce("t", 10<<10))
	}
	v.disk.Occupy()
	v.fill(10<<10, "t")
	require.True(t, v.log.Metrics().Storage.DiskFull)
	require.False(t, v.update("t", 8))
	err := v.log.Process(t.Context(), "p", []string{"t"}, func(tx *leat.Tx, r leat.Record) error { return tx.Produce(leat.Record{Topic: "t"}) })
	require.ErrorIs(t, err, leat.ErrDiskFull)
	g := fixture.JoinGroup(t, v.log, "g", []string{"t"})
	for range 20 {
		fixture.Collect(t, g, 1)
		require.NoError(t, g.Commit(t.Context()))
		require.False(t, v.produce("t", 8))
	}
	require.NoError(t, g.Close())

	v.disk.Vacate()
	require.True(t, v.produce("t", 8))
	require.False(t, v.log.Metrics().Storage.DiskFull)
	require.Equal(t, 1, v.logs.Count(`msg="disk full`))
	require.Equal(t, 1, v.logs.Count(`msg="resolved: disk full`))
	v.verify()
}

// TestFullVolumeMixedWorkload lets another program fill the volume, and restarts the Log, at random points.
func TestFullVolumeMixedWorkload(t *testing.T) {
	t.Parallel()
	for seed := range testenv.Size[uint64](2, 6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 13))
			names := []string{"a", "b", "c"}
			v := newSmallVolume(t, smallVolumeBytes, names...)
			occupied, rejected := false, 0
			for range 150 {
				name, size := names[rng.IntN(len(names))], []int{100, 4 << 10, 60 << 10, 200 << 10}[rng.IntN(4)]
				switch n := rng.IntN(100); {
				case n < 62:
					for range 1 + rng.IntN(12) {
						if !v.produce(name, size) {
							rejected++
						}
					}
				case n < 70:
					v.update(name, size)
				case n < 76:
					require.NoError(t, v.log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: name}: {Offset: v.topics[name].start}}))
				case n < 81:
					m := v.topics[name]
					m.start += leat.Offset(rng.IntN(len(m.ids) - int(m.start) + 1))
					require.NoError(t, v.partition(name).DeleteRecords(t.Context(), m.start))
				case n < 84:
					v.delete(name)
					v.create(name)
				case n < 94:
					if occupied = !occupied; occupied {
						v.disk.Occupy()
					} else {
						v.disk.Vacate()
					}
				case n < 97:
					v.crash()
					v.open()
				default:
					require.NoError(t, v.log.Close())
					v.open()
				}
			}
			require.Positive(t, rejected)
			v.verify()
			v.disk.Vacate()
			for _, name := range names {
				v.delete(name)
			}
			v.create("after")
			v.awaitSpace("after")
			v.await("the space is free", func() bool { return v.disk.Used() < smallVolumeBytes/4 })
		})
	}
}

// TestDeleteTopicFreesSpace deletes a topic on a volume that is far from full.
func TestDeleteTopicFreesSpace(t *testing.T) {
	t.Parallel()
	for _, size := range []int{30 << 10, 130 << 10} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			v := newSmallVolume(t, 512<<20, "big", "kept")
			for i := range (16 << 20) / size {
				if i%50 == 0 {
					require.True(t, v.produce("kept", size))
				}
				require.True(t, v.produce("big", size))
			}
			v.delete("big")
			v.await("the space is free", func() bool { return v.disk.Used() < 12<<20 && v.log.Metrics().Storage.DiskBytes < 2<<20 })
			v.verify()
		})
	}
}
