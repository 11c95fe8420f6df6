package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/volume"
)

func quotaDisk(capacity int64) *faultdisk.Disk {
	d := faultdisk.New(1)
	d.SetCapacity(capacity)
	return d
}

func TestPaceReturnsToNormalAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := quotaDisk(64 << 20)
		s, _ := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
		defer func() { require.NoError(t, s.Close()) }()
		require.Equal(t, time.Hour, s.Pace(1<<30, 0))
		disk.Occupy()
		require.NotNil(t, s.Volume().Probe().Full)
		time.Sleep(2 * db.UrgencyPeriod)
		disk.SetCapacity(128 << 20)
		require.Nil(t, s.Volume().Probe().Full)
		time.Sleep(db.UrgencyPeriod - time.Second)
		require.Equal(t, time.Hour/db.Urgency, s.Pace(1<<30, 0))
		time.Sleep(time.Second)
		require.Equal(t, time.Hour, s.Pace(1<<30, 0))
	})
}

// TestOpenFullVolumeWithoutReserve opens the directory of a version that kept no reserve, with no byte free.
func TestOpenFullVolumeWithoutReserve(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1 << 10, 130 << 10} {
		for _, crash := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d/crash=%v", size, crash), func(t *testing.T) {
				t.Parallel()
				disk := quotaDisk(64 << 20)
				s, p := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), MemTableBytes: 1 << 20})
				var a acks
				value := strings.Repeat("v", size)
				for i := range 20 {
					a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, value)), value)
					if i%8 == 7 { // some batches are in tables, the last only in the write-ahead log
						require.NoError(t, s.Flush())
					}
				}
				if crash {
					disk.Crash(0)
				}
				require.NoError(t, s.Close())
				disk.Occupy()

				s, err := Open(db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
				require.NoError(t, err)
				a.require(t, s)
				require.NoError(t, s.Close())
			})
		}
	}
}

// TestInternalWritesLeaveSpaceForRecovery issues internal writes on a full disk until they are
// rejected too.
func TestInternalWritesLeaveSpaceForRecovery(t *testing.T) {
	t.Parallel()
	disk := quotaDisk(32 << 20)
	s, p := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
	value := strings.Repeat("v", 2<<10)
	for range 500 {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, value))
	}
	disk.Occupy()
	var err error
	for err == nil {
		appendTo(t, p, sealed(t, -1, -1, -1, 1, value))
		err = s.AdmitInternal(len(value))
	}
	require.ErrorIs(t, err, storetype.ErrDiskFull)
	disk.Crash(0)
	require.NoError(t, s.Close())

	s, p = openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(p) }))
	require.NoError(t, s.ReclaimPromptly(t.Context()))
	require.NoError(t, s.Close())
}

// Writes that free space only later must not use up the space of the writes that complete them.
func TestLowPriorityWritesLeaveSpaceForInternalWrites(t *testing.T) {
	const size = 4 << 10
	copyKey, _ := queue.CopyKeys()
	step := func(p *Partition, key []byte) error {
		return p.Share("g").Admit(queue.Write{Sequence: queue.AnySequence, Ops: []queue.Op{{Key: key, Value: make([]byte, size)}}})
	}
	for name, admit := range map[string]func(*Partition) error{
		"tombstones":     func(p *Partition) error { return p.store.AdmitTombstones(size) },
		"copies of jobs": func(p *Partition) error { return step(p, copyKey) },
	} {
		t.Run(name, func(t *testing.T) {
			disk := quotaDisk(32 << 20)
			s, p := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
			disk.Occupy()
			err := admit(p)
			require.NoError(t, err)
			for err == nil {
				err = admit(p)
			}
			require.ErrorIs(t, err, storetype.ErrDiskFull)
			require.NoError(t, step(p, queue.HeadKey()))
			require.NoError(t, s.Close())
		})
	}
}

// TestCompactionWithoutSpaceKeepsStore compacts more data than fits in the volume and the reserve.
func TestCompactionWithoutSpaceKeepsStore(t *testing.T) {
	t.Parallel()
	disk := quotaDisk(32 << 20)
	s, p := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
	var a acks
	a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, "v")), "v")
	require.NoError(t, s.AdmitRecords(4<<20)) // grows the reserve
	disk.Occupy()

	f, err := s.fs.Create("log/999999.sst", "pebble-compaction")
	require.NoError(t, err)
	_, err = f.Write(make([]byte, 4<<20))
	require.ErrorIs(t, err, diskfs.ErrNoSpaceForTable)
	require.NoError(t, errors.Join(f.Close(), s.Failure(), s.Flush()))
	a.require(t, s)
	require.NoError(t, s.Close())
}

// TestAdmissionsCountDuringSlowCommit admits entries that wait behind a commit, as a follower's do.
func TestAdmissionsCountDuringSlowCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity, entry = 32 << 20, 256 << 10
		s, _ := openPartition(t, db.Options{Dir: "log", FS: quotaDisk(capacity).FS(), GuardSpace: true})
		admitted := 0
		admitAll := func() {
			for s.AdmitInternal(entry) == nil {
				admitted += entry
			}
		}
		require.NoError(t, s.Update(func(*Tx) error {
			for range 10 {
				admitAll()
				time.Sleep(volume.ProbeInterval)
			}
			return nil
		}))
		admitAll()
		require.Less(t, admitted, capacity)

		time.Sleep(10 * volume.ProbeInterval)
		require.NoError(t, s.AdmitRecords(entry), "bytes that are never written stop counting")
		require.NoError(t, s.Close())
	})
}
