package multiraft

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
)

// A replica catches up even if many times the retained log tail is appended during its snapshot
// transfer.
func TestReplicaCatchesUpAfterSnapshotUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tail = 500
		c := newDataCluster(t, 1, func(c *Config) { c.SnapshotEntries, c.LogTailEntries = 100, tail })
		c.createPartition(100)
		c.createPartition(101)
		c.produce(100, 0, 40, 200_000)
		leader := c.dataLeader()
		leader.transport.SetSnapshotLimits(4<<20, 0)
		if err := c.lead(func(ctx context.Context, s *DataShard) error { return s.ForgetFirst(ctx) }); err != nil {
			t.Fatal(err)
		}

		ctx, stop := context.WithCancel(t.Context())
		var producing sync.WaitGroup
		defer producing.Wait()
		defer stop()
		for producer := range int64(8) {
			producing.Go(func() {
				for sequence := int32(0); ctx.Err() == nil; sequence++ {
					p, err := leader.data.Append(AppendCommand{Partition: 101, Epoch: 1, NowMillis: 1_700_000_000_000, Batch: batchOf(t, 10+producer, sequence, "x")})
					if err == nil {
						_, err = p.Wait(t.Context())
					}
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(8 * time.Millisecond) // several times the tail during the transfer
				}
			})
		}

		fresh := &member{c: c, id: 2, disk: faultdisk.New(2), fs: NewMemFS()}
		c.nodes = append(c.nodes, fresh)
		fresh.open()
		err := c.lead(func(ctx context.Context, s *DataShard) error {
			m, err := s.Membership(ctx)
			if err != nil {
				return err
			}
			return s.AddNonVoting(ctx, 2, fresh.addr(), m.Version)
		})
		if err != nil {
			t.Fatal(err)
		}
		fresh.startData(ShardConfig{Replica: 2, Join: true, NonVoting: true})
		var at base.RaftIndex // the leader's index when the first transfer finished
		waitFor(t, "the new replica to catch up", func() bool {
			sent := leader.node.Transfers()
			if len(sent) > 2 {
				t.Fatalf("the replica was sent repeated snapshots: %+v", sent)
			}
			if at == 0 && len(sent) > 0 && sent[0].State == TransferDone {
				at, err = leader.data.Applied()
				if err != nil {
					t.Fatal(err)
				}
				t.Logf("%d entries came in %v", at-sent[0].Index, sent[0].Updated.Sub(sent[0].Started).Round(time.Millisecond))
			}
			has, err := fresh.data.Applied()
			return err == nil && at > 0 && has >= at
		})
	})
}
