package topic

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// The table is several times as large as the free space, and its keys arrive in no order, so every sstable has some of
// the expired rows. A tombstone takes as much space as such a row.
func TestExpiryOfSmallRowsFreesFullDisk(t *testing.T) {
	testenv.SoakOnly(t, "writes 300,000 rows")
	synctest.Test(t, func(t *testing.T) {
		m := newMachines(t, 1)
		m.short = []int{1}
		m.leave(30 * mib)
		cfg := tableTopic
		cfg.RowTTL = time.Hour
		fixture.CreateTopic(m, m.log(), target, cfg)
		put := func(ctx context.Context, _ int) error {
			rows := make([]leat.Record, 2000)
			for i := range rows {
				rows[i] = leat.Record{Topic: target, Key: m.random(16), Value: []byte{1}}
			}
			return m.log().Update(ctx, func(tx *leat.Tx) error { return tx.Produce(rows...) })
		}
		for m.repeat(1000, put) > 0 {
			time.Sleep(2 * time.Second) // a compaction may free a little
		}
		m.leave(0)

		// The first space returns after DeleteRetention, and each round then admits more tombstones.
		for hours := 0; m.log().Metrics().Storage.DiskBytes > 2*mib; hours += 6 {
			require.Less(t, hours, 7*24, "%+v", m.log().Metrics().Storage)
			m.clock.Advance(6 * time.Hour)
			time.Sleep(2 * time.Second)
			m.requireRunning()
		}
		require.NoError(t, put(t.Context(), 0))
	})
}

// The follower has missed more records than fit on its disk, and the deletion comes after them.
func TestDeletionFreesLaggingFollower(t *testing.T) {
	testenv.SkipUnderRace(t, "writes tens of MiB")
	const recordBytes, oldRecords, missedRecords = mib / 2, 60, 16
	deleteTopic := func(m *machines) error { return m.log().DeleteTopic(m.Context(), "old") }
	deleteRecords := func(m *machines) error {
		p, err := fixture.Topic(m, m.log(), "old").Partition(0)
		require.NoError(m, err)
		return p.DeleteRecords(m.Context(), oldRecords)
	}
	for name, c := range map[string]struct {
		remove func(*machines) error
		// down makes the follower miss the records while it is stopped. It then has space for some of them, but needs a snapshot.
		down bool
	}{"topic": {deleteTopic, false}, "records": {deleteRecords, false}, "snapshot": {deleteTopic, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMachines(t, 3)
				fixture.CreateTopic(m, m.log(), "old", plainTopic)
				fixture.CreateTopic(m, m.log(), target, plainTopic)
				p := m.newProducer()
				defer p.Close()
				write := func(topic string, records int) {
					for range records {
						require.NoError(m, fixture.OnlyError(p.ProduceSync(m.Context(), leat.Record{Topic: topic, Value: m.random(recordBytes)})))
					}
				}
				write("old", oldRecords)
				follower := 3
				if m.leader() == 3 {
					follower = 2
				}
				m.short = []int{follower}
				disk := m.disks[follower-1]
				if c.down {
					m.leave(7 * mib)
					m.cluster.Stop(follower)
				} else {
					m.leave(0)
				}
				write(target, missedRecords)
				time.Sleep(time.Minute)
				require.Greater(m, disk.Used(), int64(oldRecords*recordBytes), "a replica stays while nothing is deleted")

				require.NoError(m, c.remove(m))
				if c.down {
					for range 4 { // until the leader has truncated its Raft log
						m.clock.Advance(time.Hour)
						time.Sleep(5 * time.Second)
					}
					m.cluster.Start(follower)
				}
				time.Sleep(time.Minute)
				m.requireSpace(oldRecords * recordBytes)
				m.await(func() error {
					if alerts := m.log().Alerts(); len(alerts) > 0 {
						return fmt.Errorf("alerts: %v", alerts)
					}
					return m.node(follower).Ready(m.Context())
				})
				require.Greater(m, disk.Used(), int64(missedRecords*recordBytes), "the follower has caught up")
				require.Contains(m, m.logs.String(), "replacing it to free deleted data")
				require.NotContains(m, m.logs.String(), "replica is corrupt")
			})
		})
	}
}
