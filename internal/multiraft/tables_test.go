package multiraft

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// update appends an update's batch through the leader. An empty key means a read-only update.
func (c *cluster) update(producer int64, key string, u *storetype.UpdateConditions) (AppendResult, error) {
	c.t.Helper()
	var got AppendResult
	err := c.lead(func(ctx context.Context, s *DataShard) error {
		if err := s.ReadIndex(ctx); err != nil {
			return err
		}
		here, err := s.node.cfg.Store.Replicated(100)
		if err != nil {
			return err
		}
		x := AppendCommand{Partition: 100, Epoch: 1, NowMillis: 1_700_000_000_000, Update: u, Producer: producer}
		_, x.Ended = here.Transaction(producer)
		if key != "" {
			x.Batch = row(c.t, recordbatch.FinishOptions{ProducerID: producer, BaseSequence: 0, Transactional: true}, key)
		}
		p, err := s.Append(x)
		if err == nil {
			got, err = p.Wait(ctx)
		}
		return err
	})
	return got, err
}

// row returns a batch with one keyed record.
func row(t testing.TB, o recordbatch.FinishOptions, key string) []byte {
	t.Helper()
	var b recordbatch.Builder
	if err := b.Append(1_700_000_000_000, []byte(key), []byte("v"), nil); err != nil {
		t.Fatal(err)
	}
	batch, err := b.Finish(o)
	if err != nil {
		t.Fatal(err)
	}
	return append([]byte(nil), batch...)
}

// Every replica locks the rows that updates read and wrote until their markers, including one built
// from a Raft snapshot and one that restarts from its log.
func TestTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var known atomic.Bool
		c := newDataCluster(t, 3, func(c *Config) { c.SnapshotEntries, c.LogTailEntries, c.Transacts = 16, 4, known.Load })
		create := func(ctx context.Context, s *DataShard) error { return s.CreateTable(ctx, 100) }
		if err := c.lead(create); !errors.Is(err, store.ErrNoTransactions) {
			t.Fatalf("not all nodes know tables: %v", err)
		}
		known.Store(true)
		if err := c.lead(create); err != nil {
			t.Fatal(err)
		}
		read := func(key string, at base.Offset) *storetype.UpdateConditions {
			return &storetype.UpdateConditions{Rows: []storetype.RowCondition{{Key: []byte(key), Offset: at}}}
		}
		must := func(want base.Offset, err error, got AppendResult) {
			t.Helper()
			if err != nil || got.Offset != want {
				t.Fatalf("got %+v, %v, want offset %d", got, err, want)
			}
		}
		refused := func(what string, producer int64, key string, u *storetype.UpdateConditions) {
			t.Helper()
			if _, err := c.update(producer, key, u); !errors.Is(err, storetype.ErrRowChanged) {
				t.Fatalf("%s: %v", what, err)
			}
		}

		got, err := c.update(1, "a", read("a", -1))
		must(0, err, got)
		got, err = c.update(2, "", read("b", -1))
		must(base.NoOffset, err, got)
		var away *member
		for _, m := range c.nodes {
			if !m.data.IsLeader() {
				away = m
			}
		}
		away.close()
		for range 20 { // more than the log retains
			if _, err := c.transact(100, -1, row(t, recordbatch.FinishOptions{ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1}, "c"), false); err != nil {
				t.Fatal(err)
			}
		}
		away.open()
		away.startData(ShardConfig{Replica: base.ReplicaID(away.id)})
		check := func() {
			t.Helper()
			for _, m := range c.nodes {
				if err := m.data.ReadIndex(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			c.requireEqual()
		}
		check()
		if in := away.node.Transfers(); len(in) == 0 {
			t.Error("the node that was away got no Raft snapshot")
		}

		refused("a row that another update writes is read", 3, "", read("a", -1))
		refused("a row that another update has read is written", 3, "b", new(storetype.UpdateConditions))
		refused("all is read while another update writes", 3, "", &storetype.UpdateConditions{Ranges: true, Newest: 20})
		refused("a row that has changed is read", 3, "d", read("c", 7))
		for _, producer := range []int64{1, 2} {
			if _, err := c.transact(100, producer, recordbatch.BuildMarker(recordbatch.Marker{Commit: true}, producer, 0, 5), false); err != nil {
				t.Fatal(err)
			}
		}
		got, err = c.update(3, "b", read("a", 0))
		must(23, err, got)
		away.close() // its log is replayed on restart
		away.open()
		away.startData(ShardConfig{Replica: base.ReplicaID(away.id)})
		check()
		for _, m := range c.nodes {
			p, err := m.store.Replicated(100)
			if err != nil {
				t.Fatal(err)
			}
			for key, want := range map[string]base.Offset{"a": 0, "b": -1, "c": 20} {
				r, ok, err := p.Row([]byte(key))
				if err != nil || ok != (want >= 0) || ok && r.Offset != want {
					t.Errorf("node %d: row %s is %+v, %v, %v, want that at %d", m.id, key, r, ok, err, want)
				}
			}
		}
	})
}

// Entries that arrive together and write many rows are applied in several commits, with the same
// result.
func TestApplySplitsLargeRowBatches(t *testing.T) {
	t.Parallel()
	s, err := store.Open(db.Options{Dir: "log", FS: db.NewMemFS()})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	m := &dataMachine{store: s, shard: 16, fault: new(fault), rowsAtOnce: 1000, log: &logCompactor{next: math.MaxUint64}}
	value := make([]byte, 600)
	entries := []statemachine.Entry{{Index: 1, Cmd: (&command{kind: kindCreateTable, partition: 7}).appendTo(nil)}}
	for i := range 3 {
		var b recordbatch.Builder
		if err := b.Append(1, []byte{byte(i)}, value, nil); err != nil {
			t.Fatal(err)
		}
		batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1})
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, statemachine.Entry{Index: uint64(i + 2), Cmd: (&command{kind: kindAppend, partition: 7, epoch: 1, nowMillis: 1, batch: batch}).appendTo(nil)})
	}
	if err := m.apply(entries); err != nil {
		t.Fatal(err)
	}
	p, err := s.Replicated(7)
	if err != nil {
		t.Fatal(err)
	}
	for i, e := range entries[1:] {
		at, _, err := decodeResult(e.Result)
		if err != nil || at != base.Offset(i) {
			t.Errorf("batch %d is at %d, %v", i, at, err)
		}
		r, ok, err := p.Row([]byte{byte(i)})
		if err != nil || !ok || r.Offset != at || len(r.Value) != len(value) {
			t.Errorf("row %d at %d, %v, %v", i, r.Offset, ok, err)
		}
	}
	if applied, err := s.AppliedIndex(16); err != nil || applied != 4 {
		t.Errorf("applied %d, %v", applied, err)
	}
}
