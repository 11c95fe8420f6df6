package store

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// tableOnFullDisk returns a table whose store has only its reserve left. The caller must run on virtual time, because
// admitted bytes stop counting as time passes.
func tableOnFullDisk(t *testing.T) (*Store, *Partition) {
	t.Helper()
	disk := quotaDisk(32 << 20)
	s, p := openPartition(t, Options{Dir: "log", FS: disk.FS(), GuardSpace: true})
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	require.NoError(t, p.KeepRows(true))
	synctest.Wait()
	disk.Occupy()
	require.NotNil(t, s.volume.Probe().Full)
	return s, p
}

// entryOfRows returns a Raft entry that sets n keys to value; the value "-" deletes.
func entryOfRows(t *testing.T, p *Partition, n int, value string) *LogEntry {
	t.Helper()
	rows := make([]kv, n)
	for i := range rows {
		rows[i] = kv{key: strconv.Itoa(i), value: value}
	}
	return &LogEntry{Partition: p.ID(), Payload: keyed(t, nobody, 1, rows...).Batch}
}

// A follower that rejected an entry for the estimate of its rows would never reach the deletions behind it.
func TestAdmitEntryCountsRowsOnlyAgainstLaterWrites(t *testing.T) {
	for name, committed := range map[string]bool{"committed": true, "uncommitted": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, p := tableOnFullDisk(t)
				e := entryOfRows(t, p, 10_000, "v")
				size, rows := len(e.Payload), rowSpace(p, e.Payload)
				require.Greater(t, int64(size)+rows, s.SpareBytes(), "the estimate must exceed the space")
				before := s.volume.Probe().Spare

				require.NoError(t, s.AdmitEntry(e, size, committed))
				after := s.volume.Probe().Spare
				require.Equal(t, int64(size)+rows+entryKeyBytes, before-after)

				next := entryOfRows(t, p, 1, "v")
				require.ErrorIs(t, s.AdmitEntry(next, len(next.Payload), committed), ErrDiskFull)
				require.Equal(t, after, s.volume.Probe().Spare, "a rejected entry does not count")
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
		require.ErrorIs(t, s.AdmitEntry(rows, size, true), ErrDiskFull, "committed rows")
		require.NoError(t, s.AdmitEntry(tombstones, size, true), "committed tombstones")
		require.NoError(t, s.AdmitEntry(rows, size, false), "uncommitted rows")
	})
}
