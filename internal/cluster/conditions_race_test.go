package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// One update closes a stream, with an event and a row. Another appends unless it finds the row, and runs
// after the event is stored but before the row is.
func TestExpectPartitionHoldsUntilAllWritesAreStored(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		if x.cluster == nil {
			x.Skip("a standalone commit is one write")
		}
		ctx, events := x.Context(), x.cluster.Leader("events", 0)
		key, rows := []byte(nil), events
		for i := 0; rows == events; i++ {
			require.Less(x, i, 100, "one node leads all partitions")
			key = fmt.Append(nil, "closed", i)
			rows = x.cluster.Leader("table", leat.KeyPartitioner(&leat.Record{Key: key}, 3))
		}
		closer := 6 - events - rows
		appendIfOpen := func(tx *leat.Tx) error {
			for _, err := range tx.Scan(x.tables[events-1], leat.Prefix(key)) {
				return errors.Join(err, errors.New("stream is closed"))
			}
			return tx.Produce(leat.Record{Topic: "events", Value: []byte("event")})
		}
		require.NoError(x, x.logs[events-1].Update(ctx, appendIfOpen))
		last, err := x.appendEvents(closer-1, x.committedEvents(events - 1)[0].Offset, 1)
		require.NoError(x, err)
		topic, err := x.logs[events-1].Topic(ctx, "events")
		require.NoError(x, err)
		p, err := topic.Partition(0)
		require.NoError(x, err)
		end := func() leat.Offset {
			info, err := p.Info(ctx)
			require.NoError(x, err)
			return info.HighWatermark
		}
		time.Sleep(time.Second) // for the markers
		before := end()

		x.cluster.Slow(closer, rows, replicationtest.Link{Latency: 200 * time.Millisecond})
		closed := make(chan error, 1)
		go func() {
			closed <- x.logs[closer-1].Update(ctx, func(tx *leat.Tx) error {
				return errors.Join(tx.ExpectPartition(eventsPartition, last),
					tx.Produce(leat.Record{Topic: "events", Value: []byte("close")}), tx.Put(x.tables[closer-1], key, nil))
			})
		}()
		for end() == before && len(closed) == 0 {
			time.Sleep(time.Millisecond)
		}
		require.NoError(x, x.logs[events-1].Update(ctx, appendIfOpen))
		require.ErrorIs(x, <-closed, leat.ErrConflict)
		x.cluster.Fast()
	})
}

// An update's own batch does not invalidate its expectation. Of two updates that each append to the
// partition that the other expects, exactly one commits.
func TestExpectPartitionAcrossPartitions(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		ctx, topics := x.Context(), []string{"events", "other"}
		_, err := x.logs[0].CreateTopic(ctx, "other", leat.TopicConfig{Partitions: 1})
		require.NoError(x, err)
		if x.cluster != nil {
			x.cluster.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
		}
		appendToBoth := func(node int, expected leat.Offset, ran func()) ([]leat.RecordMetadata, error) {
			return x.logs[node].UpdateWithMetadata(ctx, func(tx *leat.Tx) error {
				defer ran()
				return errors.Join(tx.ExpectPartition(leat.TopicPartition{Topic: topics[node]}, expected),
					tx.Produce(leat.Record{Topic: topics[0]}, leat.Record{Topic: topics[1]}))
			})
		}
		runs := 0
		last, err := appendToBoth(0, leat.NoOffset, func() { runs++ })
		require.NoError(x, err)
		require.Equal(x, 1, runs)
		for range 5 {
			var stored [2][]leat.RecordMetadata
			var errs [2]error
			var read, done sync.WaitGroup
			read.Add(2)
			for node := range 2 {
				done.Go(func() {
					stored[node], errs[node] = appendToBoth(node, last[node].Offset, sync.OnceFunc(func() { read.Done(); read.Wait() }))
				})
			}
			done.Wait()
			last = append(stored[0], stored[1]...)
			require.Len(x, last, 2, "errors: %v", errs)
			require.ErrorIs(x, errors.Join(errs[:]...), leat.ErrConflict)
		}
	})
}

// A node without a replica asks the leader for every read, so a second read may find another row.
func TestSecondReadDoesNotReplaceTheFirst(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		for node, table := range x.tables {
			for _, later := range [][]string{nil, {"-k"}} {
				x.write("-k")
				runs := 0
				var found bool
				err := x.logs[node].Update(x.Context(), func(tx *leat.Tx) (err error) {
					if err := tx.ExpectRow(table, []byte("k"), leat.NoOffset); err != nil {
						return err
					}
					if runs++; runs == 1 {
						x.write("k")
						defer x.write(later...)
					}
					_, found, err = tx.Get(table, []byte("k"))
					return errors.Join(err, tx.Put(table, []byte("k"), nil))
				})
				if later == nil {
					require.ErrorIs(x, err, leat.ErrConflict, "node %d", node+1)
				} else {
					require.NoError(x, err)
					require.False(x, found, "node %d committed after reading the row as absent and as present", node+1)
				}
			}
		}
	})
}

// A record that only writes is rerun in a turn, because its round has conflicted, and finds its row locked.
func TestProcessRerunDoesNotWaitForItsOwnTurn(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		if x.cluster == nil {
			x.Skip("a standalone Log has no row locks")
		}
		ctx, cancel := context.WithCancel(x.Context())
		l, table := x.logs[0], x.tables[0]
		require.NoError(x, l.Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: "events"}, leat.Record{Topic: "events"})
		}))
		client := x.cluster.client(x, kgo.TransactionalID("x"))
		require.NoError(x, client.BeginTransaction())
		require.NoError(x, client.ProduceSync(ctx, &kgo.Record{Topic: "table", Key: []byte("locked"), Value: []byte("v")}).FirstErr())

		var processing sync.WaitGroup
		defer processing.Wait()
		defer cancel()
		rerun, runs := make(chan struct{}), 0
		processing.Go(func() {
			err := l.Process(ctx, "g", []string{"events"}, func(tx *leat.Tx, r leat.Record) error {
				if r.Offset == 0 {
					_, err := addTo(tx, table, "n", 1)
					return err
				}
				if runs++; runs == 3 { // in the round, in its rerun, and alone
					close(rerun)
				}
				return tx.Put(table, []byte("locked"), []byte("processed"))
			})
			if !errors.Is(err, context.Canceled) {
				x.Error(err)
			}
		})
		select {
		case <-rerun:
		case <-time.After(30 * time.Second):
			x.Fatal("the record was not rerun alone")
		}
		time.Sleep(50 * time.Millisecond)
		require.NoError(x, client.EndTransaction(ctx, kgo.TryCommit))
		time.Sleep(time.Second) // half of a turn's lease
		row, _, err := table.Get(ctx, []byte("locked"))
		require.NoError(x, err)
		require.Equal(x, "processed", string(row.Value))
	})
}
