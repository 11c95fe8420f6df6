package leat

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/update"
)

// manualClock has the time that a test sets, and timers that never fire, so that only transactions
// delete expired rows.
type manualClock struct {
	base.SystemClock
	ms atomic.Int64
}

func (c *manualClock) Now() time.Time { return time.UnixMilli(c.ms.Load()) }

func (c *manualClock) NewTimer(d time.Duration) base.Timer {
	if d == time.Second {
		d = 1000 * time.Hour
	}
	return c.SystemClock.NewTimer(d)
}

func mustTableWithTTL(t *testing.T, l *Log, cfg TopicConfig) *Table {
	t.Helper()
	cfg.CleanupPolicy, cfg.Table = Compact, true
	mustTopic(t, l, "t", cfg)
	table, err := l.Table(t.Context(), "t")
	require.NoError(t, err)
	return table
}

// recordedChanges returns the records of topic "t" in the notation of put.
func recordedChanges(t *testing.T, l *Log) (changes []string) {
	t.Helper()
	c, err := l.NewConsumer(Assign("t"))
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		changes = append(changes, putNotation(r))
	}
	return changes
}

func putNotation(r Record) string {
	if r.Value == nil {
		return string(r.Key)
	}
	return fmt.Sprintf("%s=%s", r.Key, r.Value)
}

// transactionRunners run a function once, in each kind of transaction. Process reads topic "in".
var transactionRunners = map[string]func(*Log, context.Context, func(*Tx) error) error{
	"View":   (*Log).View,
	"Update": (*Log).Update,
	"Process": func(l *Log, ctx context.Context, fn func(*Tx) error) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := l.Process(ctx, "g", []string{"in"}, func(tx *Tx, _ Record) error { return fn(tx) }); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		return nil
	},
}

// The separate deletion of many expired rows conflicts, and the function hides or ignores that error.
func TestExpiryOverflowConflictIsRetried(t *testing.T) {
	for _, name := range []string{"Update", "Process"} {
		for _, result := range []error{errors.New("scan failed"), nil} {
			t.Run(fmt.Sprint(name, " ", result), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					clock := new(manualClock)
					l := openTest(t, Config{Clock: clock})
					mustTopic(t, l, "in", TopicConfig{})
					produceTo(t, l, "in", 0, numbers(1)...)
					table := mustTableWithTTL(t, l, TopicConfig{RowTTL: time.Second})
					synctest.Wait()
					for i := range 9 {
						put(t, l, table, fmt.Sprintf("%0*d=", update.TombstoneBytesMax/8, i))
					}
					clock.ms.Store(1000)
					committer := &conflictingCommitter{Committer: instanceOf(l).engine}
					committer.conflicts.Store(true)
					instanceOf(l).updates.Committer = committer
					scanned := false
					require.NoError(t, transactionRunners[name](l, t.Context(), func(tx *Tx) error {
						for _, err := range tx.Scan(table, KeyRange{}) {
							require.Error(t, err)
							committer.conflicts.Store(false)
							return result
						}
						scanned = true
						return nil
					}))
					require.False(t, committer.conflicts.Load())
					require.True(t, scanned)
				})
			})
		}
	}
}

// conflictingCommitter rejects every commit while conflicts is set.
type conflictingCommitter struct {
	engine.Committer
	conflicts atomic.Bool
}

func (c *conflictingCommitter) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	if c.conflicts.Load() {
		return storetype.ErrRowChanged
	}
	return c.Committer.Commit(ctx, batches, seen, offsets)
}

func TestDeleteExpiredKeepsRewrittenRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := new(manualClock)
		l := openTest(t, Config{Clock: clock})
		table := mustTableWithTTL(t, l, TopicConfig{RowTTL: time.Second})
		synctest.Wait()
		put(t, l, table, "a=1", "b=1")
		clock.ms.Store(1000)
		instanceOf(l).updates.Committer = &interposedCommitter{instanceOf(l).engine, func() { put(t, l, table, "a=2") }}
		p := topicOf(table.topic).Partitions()[0]
		require.NoError(t, instanceOf(l).updates.DeleteExpired(t.Context(), p, [][]byte{[]byte("a"), []byte("b")}, clockguard.At(1000)))
		require.Equal(t, []string{"a=1", "b=1", "a=2", "b"}, recordedChanges(t, l))
	})
}

// interposedCommitter calls before at the first commit.
type interposedCommitter struct {
	engine.Committer
	before func()
}

func (c *interposedCommitter) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	if before := c.before; before != nil {
		c.before = nil
		before()
	}
	return c.Committer.Commit(ctx, batches, seen, offsets)
}

func TestTableKeepsPolicyWithOtherDefaults(t *testing.T) {
	origins := map[string]func(t *testing.T, l *Log){
		"created": func(t *testing.T, l *Log) { mustTopic(t, l, "t", TopicConfig{Table: true}) },
		"altered": func(t *testing.T, l *Log) {
			mustTopic(t, l, "t", TopicConfig{})
			require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *TopicConfig) { c.Table = true }))
		},
		"policy reset": func(t *testing.T, l *Log) {
			mustTable(t, l, "t", 1)
			require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *TopicConfig) { c.CleanupPolicy = 0 }))
		},
		"stored by an earlier version": func(t *testing.T, l *Log) {
			mustTable(t, l, "t", 1)
			require.NoError(t, storeOf(l).Update(func(tx *store.Tx) error {
				stored, _, err := tx.Get("topic/t")
				require.NoError(t, err)
				var fields map[string]json.RawMessage
				require.NoError(t, json.Unmarshal(stored, &fields))
				fields["config"] = json.RawMessage(`{"table":true}`)
				stored, err = json.Marshal(fields)
				require.NoError(t, err)
				return tx.Set("topic/t", stored)
			}))
		},
	}
	for name, create := range origins {
		t.Run(name, func(t *testing.T) {
			dir, ctx := t.TempDir(), t.Context()
			l, err := Open(ctx, Config{Dir: dir, TopicDefaults: TopicConfig{CleanupPolicy: Compact}})
			require.NoError(t, err)
			create(t, l)
			require.NoError(t, l.Update(ctx, func(tx *Tx) error {
				return tx.Produce(Record{Topic: "t", Key: []byte("a"), Value: []byte("1"), Timestamp: time.Unix(1, 0)})
			}))
			require.NoError(t, l.Close())
			for _, policy := range []CleanupPolicy{0, CompactDelete} {
				l, err := Open(ctx, Config{Dir: dir, TopicDefaults: TopicConfig{CleanupPolicy: policy}})
				require.NoError(t, err)
				defer l.Close()
				table, err := l.Table(ctx, "t")
				require.NoError(t, err)
				_, err = table.Topic().ApplyRetention(ctx)
				require.NoError(t, err)
				require.Equal(t, []string{"a=1"}, rows(t, table.Scan(ctx, KeyRange{})))
				// A cluster's metadata reaches the Log in this form.
				require.Equal(t, topicconfig.Compact, instanceOf(l).catalog.ConfigOf("t", engine.Settings{Properties: map[string]string{topicconfig.TableProperty: "true"}}).CleanupPolicy)
				require.NoError(t, l.Close())
			}
		})
	}
}

// stored returns a topic's values as a consumer sees them, by partition and offset.
func stored(t testing.TB, l *Log, topic string) []string {
	t.Helper()
	c, err := l.NewConsumer(Assign(topic), StartAt(Earliest))
	require.NoError(t, err)
	defer c.Close()
	var out []string
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		out = append(out, string(r.Value))
	}
	slices.Sort(out)
	return out
}

// Misusing a Tx returns an error.
func TestTxMisuse(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	var kept *Tx
	require.ErrorIs(t, l.Update(t.Context(), func(tx *Tx) error {
		kept = tx
		require.ErrorIs(t, l.Close(), ErrInCallback)
		require.NoError(t, l.Update(t.Context(), func(*Tx) error { return tx.Produce(Record{Topic: "t"}) }), "another one inside")
		require.NoError(t, txOf(tx).Produce(1, func(int) *engine.Record { // runs while a method is in progress
			require.ErrorIs(t, tx.Produce(Record{Topic: "t"}), ErrConcurrentTx)
			return &engine.Record{Topic: "t"}
		}))
		require.ErrorIs(t, tx.Mark(nil), ErrInvalidConfig)
		return nil
	}), ErrConcurrentTx)
	require.ErrorIs(t, kept.Produce(Record{Topic: "t"}), ErrTxDone)
	require.ErrorIs(t, kept.Mark(nil), ErrTxDone)
	require.ErrorIs(t, new(Tx).Produce(Record{Topic: "t"}), ErrTxDone)
	require.IsType(t, new(ConfigError), l.Update(t.Context(), func(tx *Tx) error {
		require.IsType(t, new(ConfigError), tx.Ack(new(Job)))
		return tx.Produce(Record{Topic: "t"})
	}), "an ignored error of Ack fails the Update")
	require.Empty(t, stored(t, l, "t"))
}

// hotRow is a Log with the table "t", whose row "n" is a counter.
type hotRow struct {
	*testing.T
	log   *Log
	table *Table
	calls sync.WaitGroup
}

func withHotRow(t *testing.T, fn func(h *hotRow)) {
	synctest.Test(t, func(t *testing.T) {
		h := &hotRow{T: t, log: openTest(t, Config{})}
		h.table = mustTable(t, h.log, "t", 1)
		put(t, h.log, h.table, "n=0")
		defer h.calls.Wait()
		fn(h)
	})
}

func (h *hotRow) increment(tx *Tx) error {
	v, _, err := tx.Get(h.table, []byte("n"))
	n, _ := strconv.Atoi(string(v)) // a deleted row counts as 0
	return errors.Join(err, tx.Put(h.table, []byte("n"), []byte(strconv.Itoa(n+1))))
}

func (h *hotRow) requireRows(want ...string) {
	h.Helper()
	require.Equal(h, want, rows(h, h.table.Scan(h.Context(), KeyRange{})))
}

// start starts an Update, and returns once it has finished or is blocked.
func (h *hotRow) start(ctx context.Context, fn func(tx *Tx) error) <-chan error {
	result := make(chan error, 1)
	h.calls.Go(func() {
		defer close(result)
		result <- h.log.Update(ctx, fn)
	})
	synctest.Wait()
	return result
}

// holdTurn takes the turn for the row, so that the Updates started before release form one commit group.
func (h *hotRow) holdTurn() (release func()) {
	released, runs := make(chan struct{}), 0
	h.start(h.Context(), func(tx *Tx) error {
		_, _, err := tx.GetRecord(h.table, []byte("n"))
		if runs++; runs == 1 {
			put(h, h.log, h.table, "n=0")
			return errors.Join(err, h.increment(tx))
		}
		<-released
		return err
	})
	return func() { close(released) }
}

func TestContendingUpdatesShareOneCommit(t *testing.T) {
	withHotRow(t, func(h *hotRow) {
		release := h.holdTurn()
		var results []<-chan error
		for range 64 {
			results = append(results, h.start(h.Context(), h.increment))
		}
		before := h.log.Metrics()
		release()
		for _, result := range results {
			require.NoError(h, <-result)
		}
		h.requireRows("n=64")
		after := h.log.Metrics()
		require.EqualValues(h, 1, after.Produce.Batches-before.Produce.Batches)
		require.Equal(h, TransactionMetrics{Commits: 2 + 64, Conflicts: 1 + 64, Retries: 1 + 64}, after.Update)
		require.NoError(h, h.log.Update(h.Context(), h.increment))
		require.Equal(h, after.Update.Conflicts, h.log.Metrics().Update.Conflicts, "the turn has ended")
	})
}
