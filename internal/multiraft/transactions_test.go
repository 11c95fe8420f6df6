package multiraft

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// transact appends a transactional batch or marker through the leader, which supplies the offset of
// the last marker.
func (c *cluster) transact(id base.PartitionID, producer int64, batch []byte, newEpoch bool) (AppendResult, error) {
	c.t.Helper()
	var got AppendResult
	err := c.lead(func(ctx context.Context, s *DataShard) error {
		if err := s.ReadIndex(ctx); err != nil {
			return err
		}
		here, err := s.node.cfg.Store.Replicated(id)
		if err != nil {
			return err
		}
		_, ended := here.Transaction(producer)
		p, err := s.Append(AppendCommand{Partition: id, Epoch: 1, NowMillis: 1_700_000_000_000, Batch: batch, Ended: ended, NewEpoch: newEpoch})
		if err == nil {
			got, err = p.Wait(ctx)
		}
		return err
	})
	return got, err
}

// transactional returns a transactional batch with one record.
func transactional(t testing.TB, producer int64, epoch int16, sequence int32) []byte {
	t.Helper()
	o := recordbatch.FinishOptions{ProducerID: producer, ProducerEpoch: epoch, BaseSequence: sequence, Transactional: true}
	return batchtest.OfValues(t, o, 1_700_000_000_000, "v")
}

// Transactions have the same outcome on every replica, including one built from a Raft snapshot
// while they are open. None is proposed until all nodes support them.
func TestTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var known atomic.Bool
		c := newDataCluster(t, 3, func(c *Config) { c.SnapshotEntries, c.LogTailEntries, c.Transacts = 16, 4, known.Load })
		c.createPartition(100)
		if _, err := c.transact(100, 1, transactional(t, 1, 0, 0), false); !errors.Is(err, store.ErrNoTransactions) {
			t.Fatalf("not all nodes know transactions: %v", err)
		}
		known.Store(true)
		at := base.Offset(0)
		must := func(producer int64, batch []byte) {
			t.Helper()
			got, err := c.transact(100, producer, batch, true)
			if err != nil || got.Offset != at {
				t.Fatalf("got %+v, %v, want offset %d", got, err, at)
			}
			at++
		}
		var away *member
		for _, m := range c.nodes {
			if !m.data.IsLeader() {
				away = m
			}
		}
		must(1, transactional(t, 1, 0, 0)) // open until the end
		away.close()
		for i := range int16(20) {
			must(2, transactional(t, 2, i, 0))
			must(2, recordbatch.BuildMarker(recordbatch.Marker{Commit: i%2 == 0}, 2, i+1, 5))
		}
		away.open()
		away.startData(ShardConfig{Replica: base.ReplicaID(away.id)})

		late := recordbatch.BuildMarker(recordbatch.Marker{}, 2, 20, 5)
		var transaction *storetype.TransactionError
		err := c.lead(func(ctx context.Context, s *DataShard) error {
			p, err := s.Append(AppendCommand{Partition: 100, Epoch: 1, Batch: late, Ended: 7})
			if err == nil {
				_, err = p.Wait(ctx)
			}
			return err
		})
		if !errors.As(err, &transaction) || !errors.Is(err, storetype.ErrTransactionEnded) || *transaction != (storetype.TransactionError{Partition: 100, ProducerID: 2,
			Epoch: 20, First: -1, Ended: 40, Expected: 7, Rule: storetype.ErrTransactionEnded}) {
			t.Fatalf("a marker that comes late: %v", err)
		}
		if _, err := c.transact(100, 1, batchOf(t, 1, 1, "plain"), false); !errors.Is(err, storetype.ErrInvalidTransactionState) {
			t.Fatalf("a batch beside the open transaction: %v", err)
		}

		check := func(stable base.Offset, aborted int) {
			t.Helper()
			for _, m := range c.nodes {
				if err := m.data.ReadIndex(t.Context()); err != nil {
					t.Fatal(err)
				}
				p, err := m.store.Replicated(100)
				if err != nil {
					t.Fatal(err)
				}
				f := storetype.Fetch{Committed: true}
				if err := p.Read(&f, 0, 1<<20); err != nil {
					t.Fatal(err)
				}
				if p.HighWatermark() != at || p.LastStable() != stable || len(f.Aborted) != aborted {
					t.Errorf("node %d: high watermark %d, last stable offset %d, aborted %v; want %d, %d, and %d aborted",
						m.id, p.HighWatermark(), p.LastStable(), f.Aborted, at, stable, aborted)
				}
			}
			c.requireEqual()
		}
		check(0, 0)
		if in := away.node.Transfers(); len(in) == 0 {
			t.Error("the node that was away got no Raft snapshot")
		}
		must(1, recordbatch.BuildMarker(recordbatch.Marker{}, 1, 1, 5))
		check(at, 11)
	})
}
