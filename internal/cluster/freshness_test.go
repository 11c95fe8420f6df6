package cluster_test

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// firstRecord returns the first element of a sequence; ok is false if it is empty.
func firstRecord(seq iter.Seq2[leat.Record, error]) (ok bool, err error) {
	for _, err := range seq {
		return true, err
	}
	return false, nil
}

// Every read on a follower that lags, is partitioned, has restarted or is being rebuilt either sees
// an acknowledged write or fails.
func TestReadsOnStaleReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.createTable(t, "t", 1)
		reads := map[string]func(ctx context.Context, l *leat.Log, table *leat.Table, r leat.Record) (bool, error){
			"Get": func(ctx context.Context, _ *leat.Log, table *leat.Table, r leat.Record) (bool, error) {
				_, ok, err := table.Get(ctx, r.Key)
				return ok, err
			},
			"Scan": func(ctx context.Context, _ *leat.Log, table *leat.Table, r leat.Record) (bool, error) {
				return firstRecord(table.Scan(ctx, leat.KeyRange{From: r.Key}))
			},
			"Changes": func(ctx context.Context, _ *leat.Log, table *leat.Table, r leat.Record) (bool, error) {
				return firstRecord(fixture.ChangedRows(ctx, table, leat.KeyRange{From: r.Key}))
			},
			"Tx.Get": func(ctx context.Context, l *leat.Log, table *leat.Table, r leat.Record) (ok bool, err error) {
				err = l.Update(ctx, func(tx *leat.Tx) (err error) {
					_, ok, err = tx.Get(table, r.Key)
					return err
				})
				return ok, err
			},
			"Tx.Scan": func(ctx context.Context, l *leat.Log, table *leat.Table, r leat.Record) (ok bool, err error) {
				err = l.Update(ctx, func(tx *leat.Tx) (err error) {
					ok, err = firstRecord(tx.Scan(table, leat.KeyRange{From: r.Key}))
					return err
				})
				return ok, err
			},
			"OffsetForTime": func(ctx context.Context, _ *leat.Log, table *leat.Table, r leat.Record) (bool, error) {
				p, err := table.Topic().Partition(0)
				if err != nil {
					return false, err
				}
				_, at, err := p.OffsetForTime(ctx, r.Timestamp)
				return !at.IsZero(), err
			},
			"RecordsToEnd": func(ctx context.Context, l *leat.Log, _ *leat.Table, r leat.Record) (ok bool, err error) {
				consumer, err := l.NewConsumer(leat.Assign("t"))
				if err != nil {
					return false, err
				}
				defer consumer.Close()
				for got, err := range consumer.RecordsToEnd(ctx) {
					if err != nil {
						return false, err
					}
					ok = ok || string(got.Key) == string(r.Key)
				}
				return ok, nil
			},
		}
		written := 0
		write := func(node int) leat.Record {
			written++
			r := leat.Record{Topic: "t", Key: fmt.Appendf(nil, "%03d", written), Value: []byte("x"), Timestamp: time.UnixMilli(int64(written))}
			p, err := c.Node(node).NewProducer()
			require.NoError(t, err)
			defer p.Close()
			_, err = p.ProduceSync(kafkatest.Context(t), r)
			require.NoError(t, err)
			return r
		}
		// readAll runs all reads concurrently, so that each finds the replica in the same state.
		readAll := func(state string, node int, r leat.Record, unreachable bool) {
			ctx := kafkatest.Context(t)
			if unreachable {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, 700*time.Millisecond)
				defer cancel()
			}
			l := c.Node(node)
			table, err := l.Table(ctx, "t")
			require.NoError(t, err)
			done := make(chan struct{})
			for name, read := range reads {
				go func() {
					defer func() { done <- struct{}{} }()
					if ok, err := read(ctx, l, table, r); unreachable != (err != nil) || err == nil && !ok {
						t.Errorf("%s on a replica that is %s: found %v, error %v", name, state, ok, err)
					}
				}()
			}
			for range reads {
				<-done
			}
		}

		leader := c.Leader("t", 0)
		follower := 1 + leader%3
		c.Slow(leader, follower, replicationtest.Link{Latency: 20 * time.Millisecond})
		readAll("lagging", follower, write(leader), false)
		c.Fast()

		c.Isolate(follower)
		readAll("cut off", follower, write(leader), true)
		c.Heal()

		c.Stop(follower)
		r := write(leader)
		c.Start(follower)
		readAll("restarted", follower, r, false)

		c.Stop(follower)
		c.Wipe(follower)
		r = write(leader)
		c.Start(follower)
		topic, err := c.Node(follower).Topic(t.Context(), "t")
		require.NoError(t, err)
		infos, err := topic.PartitionInfos(kafkatest.Context(t))
		require.NoError(t, err)
		require.GreaterOrEqual(t, infos[0].HighWatermark, leat.Offset(written-1), "a follower may lag by the last write, but not by all")
		readAll("being rebuilt", follower, r, false)
	})
}

// Consumers of one partition on a node without a replica all advance, at equal and different offsets.
func TestRemoteReadersOfOnePartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const readers, backlog, live = 12, 12, 5
		c, ctx := newCluster(t, 2), kafkatest.Context(t)
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{ReplicationFactor: 1})
		require.NoError(t, err)
		leader := c.Leader("t", 0)
		p, err := c.Node(leader).NewProducer()
		require.NoError(t, err)
		produce := func(n int) {
			for range n {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "t"})
				require.NoError(t, err)
			}
		}
		produce(backlog)
		done := make(chan error, 2*readers)
		for i := range cap(done) {
			next := leat.Offset(min(i, backlog))
			opts := []leat.ConsumerOption{leat.Assign("t"), leat.StartAt(leat.AtOffset(next)), leat.WithFetchBytes(1)}
			if i%3 == 0 {
				opts = append(opts, leat.WithUncommitted())
			}
			consumer, err := c.Node(3 - leader).NewConsumer(opts...)
			require.NoError(t, err)
			go func() {
				for r, err := range consumer.Records(ctx) {
					if err == nil && r.Offset != next {
						err = fmt.Errorf("got offset %d, want %d", r.Offset, next)
					}
					if next++; err != nil || next == backlog+live {
						done <- err
						return
					}
				}
			}()
		}
		produce(live)
		for range cap(done) {
			require.NoError(t, <-done)
		}
	})
}

// A Process that only writes rows waits for a transaction that has locked one of them.
func TestProcessWritesLockedRow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		ctx, cancel := context.WithCancel(kafkatest.Context(t))
		defer cancel()
		l, table := c.Node(1), c.createTable(t, "t", 1)[1]
		_, err := l.CreateTopic(ctx, "in", leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in"}) }))
		cl := kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial), kgo.TransactionalID("x"))
		require.NoError(t, cl.BeginTransaction())
		require.NoError(t, cl.ProduceSync(ctx, &kgo.Record{Topic: "t", Key: []byte("a"), Value: []byte("kafka")}).FirstErr())

		done := make(chan error, 1)
		go func() {
			done <- l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
				return tx.Put(table, []byte("a"), []byte("process"))
			})
		}()
		time.Sleep(3 * time.Second) // for several rejected attempts
		require.NoError(t, cl.EndTransaction(ctx, kgo.TryCommit))
		for r, err := range fixture.ChangedRows(ctx, table, leat.KeyRange{}) {
			require.NoError(t, err)
			if string(r.Value) == "process" {
				break
			}
		}
		cancel()
		require.ErrorIs(t, <-done, context.Canceled)
	})
}

// A Changes loop continues on every node, also without a replica, if compaction has removed no tombstone.
func TestWatchSkipsCompactedValuesOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 3), kafkatest.Context(t)
		topic, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{ReplicationFactor: 2, CleanupPolicy: leat.Compact, Table: true})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		write := func(value int) {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: []byte("a"), Value: fmt.Append(nil, value)})
			require.NoError(t, err)
		}
		write(0)
		var watches []func() (leat.Record, error, bool)
		for id := 1; id <= c.Len(); id++ {
			table, err := c.Node(id).Table(ctx, "t")
			require.NoError(t, err)
			next, stop := iter.Pull2(fixture.ChangedRows(ctx, table, leat.KeyRange{}))
			defer stop()
			_, err, _ = next()
			require.NoError(t, err)
			watches = append(watches, next)
		}
		for n, removed := 1, int64(0); removed < 6; n++ {
			write(n)
			for id := 1; id <= c.Len(); id++ {
				c.at(id).ReleaseSpace(ctx, 0) // compaction leaves what is in the Raft log
			}
			result, err := topic.Compact(ctx)
			require.NoError(t, err)
			removed += result.RecordsRemoved
		}
		for i, next := range watches {
			r, err, _ := next()
			require.NoError(t, err, "node %d", i+1)
			require.Greater(t, r.Offset, leat.Offset(1), "node %d", i+1)
		}
	})
}

// A Changes loop that compaction has overtaken fails on the leader, on a follower and without a replica.
func TestWatchBehindCompactionOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 3), kafkatest.Context(t)
		config := leat.TopicConfig{ReplicationFactor: 2, CleanupPolicy: leat.Compact, Table: true, DeleteRetention: leat.AtOnce}
		topic, err := c.Node(1).CreateTopic(ctx, "t", config)
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		write := func(key string, value []byte) {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: []byte(key), Value: value})
			require.NoError(t, err)
		}
		write("a", []byte("1"))
		var watches []func() (leat.Record, error, bool)
		for id := 1; id <= c.Len(); id++ {
			table, err := c.Node(id).Table(ctx, "t")
			require.NoError(t, err)
			next, stop := iter.Pull2(fixture.ChangedRows(ctx, table, leat.KeyRange{}))
			defer stop()
			_, err, _ = next()
			require.NoError(t, err)
			watches = append(watches, next)
		}
		write("a", nil)
		for n, removed := 0, int64(0); removed < 4; n++ { // the value and the tombstone, on two replicas
			write(fmt.Sprint(n), []byte("x"))
			for id := 1; id <= c.Len(); id++ {
				c.at(id).ReleaseSpace(ctx, 0) // compaction leaves what is in the Raft log
			}
			result, err := topic.Compact(ctx)
			require.NoError(t, err)
			removed += result.RecordsRemoved
		}
		for i, next := range watches {
			_, err, _ := next()
			require.ErrorIs(t, err, leat.ErrWatchBehind, "node %d", i+1)
		}
	})
}
