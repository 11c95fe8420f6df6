package store

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/volume"
)

func tableWithSpace(t *testing.T, disk *faultdisk.Disk) (*Store, *Partition) {
	t.Helper()
	s, p := openPartition(t, db.Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	require.NoError(t, p.KeepRows(true))
	synctest.Wait()
	return s, p
}

// tableOnFullDisk returns a table whose store has only its reserve left. The caller must run on virtual time, because
// admitted bytes stop counting as time passes.
func tableOnFullDisk(t *testing.T) (*Store, *Partition) {
	t.Helper()
	disk := quotaDisk(32 << 20)
	s, p := tableWithSpace(t, disk)
	disk.Occupy()
	require.NotNil(t, s.Volume().Probe().Full)
	return s, p
}

// entryOfRows returns a Raft entry that sets n keys to value; the value "-" deletes.
func entryOfRows(t *testing.T, p *Partition, n int, value string) *LogEntry {
	t.Helper()
	rows := make([]keyValue, n)
	for i := range rows {
		rows[i] = keyValue{key: strconv.Itoa(i), value: value}
	}
	return &LogEntry{Partition: p.ID(), Payload: keyed(t, nobody, 1, rows...).Batch}
}

// A follower that is sent an entry which it can never store must say so, or it would lag in silence.
func TestAdmitEntryCountsItsRows(t *testing.T) {
	for name, committed := range map[string]bool{"committed": true, "uncommitted": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p := tableWithSpace(t, quotaDisk(8<<20))
				small, large := entryOfRows(t, p, 10, "v"), entryOfRows(t, p, 100_000, "v")
				require.Less(t, int64(len(large.Payload)), s.SpareBytes(), "only the rows must exceed the space")
				before := s.Volume().Probe().Spare
				require.NoError(t, s.AdmitEntry(small, 0, committed))
				require.Equal(t, volume.Space(int64(s.ProposalCost([]*storetype.Append{{Partition: p, Batch: small.Payload}}, false))), before-s.Volume().Probe().Spare,
					"the cost is the leader's")

				require.ErrorIs(t, s.AdmitEntry(large, 0, committed), storetype.ErrDiskFull)
				require.True(t, s.Full())
				time.Sleep(time.Minute)
				require.Nil(t, s.Volume().Probe().Full, "the leader no longer sends the entry")
			})
		})
	}
}

func TestAdmitEntryCountsRowsOfBacklogOnLargeVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := tableWithSpace(t, quotaDisk(1<<40))
		e := entryOfRows(t, p, 1000, "v")
		taken := func(committed bool) int64 {
			before := s.Volume().Probe().Free
			require.NoError(t, s.AdmitEntry(e, 0, committed))
			return before - s.Volume().Probe().Free
		}
		require.EqualValues(t, len(e.Payload), taken(false), "a follower that keeps up does not read the records")
		require.EqualValues(t, replicatedCost(p, e.Payload), taken(true))
	})
}

func TestAdmitEntryAcceptsMarkerWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := tableOnFullDisk(t)
		for s.AdmitInternal(1) == nil {
		}
		require.ErrorIs(t, s.AdmitEntry(entryOfRows(t, p, 1, "-"), 0, false), storetype.ErrDiskFull)
		require.NoError(t, s.AdmitEntry(&LogEntry{Partition: p.ID(), Payload: marker(t, p, 7, 0, commits).Batch}, 0, true))
	})
}

// loadTransaction writes rows in a transaction of producer 7 until the disk is full. It calls each after every batch.
func loadTransaction(t *testing.T, p *Partition, keyBytes, valueBytes int, each func()) {
	t.Helper()
	for sequence := 0; ; {
		rows := make([]keyValue, (256<<10)/(keyBytes+valueBytes+50))
		for i := range rows {
			rows[i] = keyValue{key: strconv.Itoa(sequence+i) + strings.Repeat("k", keyBytes), value: strings.Repeat("v", valueBytes)}
		}
		a := withEnded(keyed(t, recordbatch.FinishOptions{ProducerID: 7, BaseSequence: int32(sequence), Transactional: true}, 1, rows...), -1)
		a.Partition, a.Records = p, true
		require.NoError(t, p.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		if a.Err != nil {
			require.ErrorIs(t, a.Err, storetype.ErrDiskFull)
			return
		}
		sequence += len(rows)
		each()
	}
}

// Whatever else takes the free space, a transaction can commit, and the write-ahead log can be flushed.
func TestSpaceCoversCommitAndFlush(t *testing.T) {
	for name, c := range map[string]struct {
		keyBytes, valueBytes int
		crash                bool
	}{
		"large values": {valueBytes: 10_000},
		"large keys":   {keyBytes: 2000, valueBytes: 1, crash: true},
		"small rows":   {valueBytes: 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := quotaDisk(24 << 20)
				s, p := openPartition(t, db.Options{FS: disk.FS(), GuardSpace: true})
				require.NoError(t, p.KeepRows(true))
				loadTransaction(t, p, c.keyBytes, c.valueBytes, func() {
					synctest.Wait()
					// Spare is the free space and the reserve, less the held space, the flush and a margin.
					require.Positive(t, s.Volume().Probe().Spare)
				})
				held := s.held.of(p.id, 7)
				require.Greater(t, int64(held.commit), s.Volume().Headroom(), "the usual reserve must not be enough")
				if c.crash {
					disk.Crash(0)
					require.NoError(t, s.Close())
					s, p = openPartition(t, db.Options{FS: disk.FS(), GuardSpace: true})
					require.Equal(t, held, s.held.of(p.id, 7))
				}
				synctest.Wait()
				disk.Occupy()

				before := db.Inspect(s.DB).WAL.Written()
				require.NoError(t, endTransaction(t, p, 7, -1, true).Err)
				require.Less(t, db.Inspect(s.DB).WAL.Written()-before, int64(held.commit+held.commit/100), "only the framing of the log is not held")
				require.NoError(t, s.Flush())
				require.Empty(t, s.held.byTxn)
				require.Empty(t, s.held.byProducer)
				require.NoError(t, s.Close())
			})
		})
	}
}

func TestRemovedRowsHoldNoSpace(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *Partition) error{
		"abort":    func(t *testing.T, p *Partition) error { return endTransaction(t, p, 7, -1, false).Err },
		"no table": func(_ *testing.T, p *Partition) error { return p.KeepRows(false) },
		"drop": func(_ *testing.T, p *Partition) error {
			return p.store.Update(func(tx *Tx) error { return tx.DropPartition(p) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p := tableWithSpace(t, quotaDisk(12<<20))
				loadTransaction(t, p, 0, 10_000, func() {})
				synctest.Wait()
				before, held := s.Volume().Probe().Spare, s.held.of(p.id, 7).commit
				require.NoError(t, remove(t, p))
				require.Greater(t, s.Volume().Probe().Spare-before, int64(held))
			})
		})
	}
}

func TestAdmitEntryLeavesSnapshotSpaceOnlyForCommittedRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := tableOnFullDisk(t)
		const size = 4 << 10 // the same for all entries, so that only their priorities differ
		rows, tombstones := entryOfRows(t, p, 10, "v"), entryOfRows(t, p, 10, "-")
		for range s.SpareBytes() / size {
			if s.AdmitEntry(rows, size, true) != nil {
				break
			}
		}
		require.ErrorIs(t, s.AdmitEntry(rows, size, true), storetype.ErrDiskFull, "committed rows")
		require.NoError(t, s.AdmitEntry(tombstones, size, true), "committed tombstones")
		require.NoError(t, s.AdmitEntry(rows, size, false), "uncommitted rows")
	})
}
