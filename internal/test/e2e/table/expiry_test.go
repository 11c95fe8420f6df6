package table

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// manualClock has the time that a test sets, and timers that never fire, so that only transactions
// delete expired rows.
type manualClock struct {
	base.SystemClock
	ms atomic.Int64
}

func (c *manualClock) Now() time.Time { return time.UnixMilli(c.ms.Load()) }

func (c *manualClock) NewTimer(d time.Duration) base.Timer {
	if d == sweepInterval {
		d = 1000 * time.Hour
	}
	return c.SystemClock.NewTimer(d)
}

func mustTableWithTTL(t *testing.T, l *leat.Log, cfg leat.TopicConfig) *leat.Table {
	t.Helper()
	cfg.CleanupPolicy, cfg.Table = leat.Compact, true
	fixture.CreateTopic(t, l, "t", cfg)
	table, err := l.Table(t.Context(), "t")
	require.NoError(t, err)
	return table
}

// recordedChanges returns the records of topic "t" in the notation of put.
func recordedChanges(t *testing.T, l *leat.Log) (changes []string) {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign("t"))
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		changes = append(changes, putNotation(r))
	}
	return changes
}

func putNotation(r leat.Record) string {
	if r.Value == nil {
		return string(r.Key)
	}
	return fmt.Sprintf("%s=%s", r.Key, r.Value)
}

func TestExpiredRowsAreInvisibleBeforeDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock, ctx := new(manualClock), t.Context()
		l := fixture.Open(t, leat.Config{Clock: clock})
		table := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: time.Second})
		synctest.Wait()
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			require.NoError(t, tx.Put(table, []byte("a"), []byte("1")))
			require.NoError(t, tx.PutWithTTL(table, []byte("b"), []byte("2"), leat.Forever))
			return tx.PutWithTTL(table, []byte("c"), []byte("3"), 2*time.Second)
		}))
		clock.ms.Store(999)
		require.Equal(t, []string{"a=1", "b=2", "c=3"}, rows(t, table.Scan(ctx, leat.KeyRange{})))
		clock.ms.Store(1000)
		require.Equal(t, []string{"b=2", "c=3"}, rows(t, table.Scan(ctx, leat.KeyRange{})))
		_, ok, err := table.Get(ctx, []byte("a"))
		require.NoError(t, err)
		require.False(t, ok)
		for r, err := range fixture.ChangedRows(ctx, table, leat.KeyRange{}) {
			require.NoError(t, err)
			require.Equal(t, "b=2", putNotation(r))
			break
		}
		require.NoError(t, l.View(ctx, func(tx *leat.Tx) error {
			_, ok, err := tx.Get(table, []byte("a"))
			require.False(t, ok)
			clock.ms.Store(2000)
			require.Equal(t, []string{"b=2", "c=3"}, rows(t, tx.Scan(table, leat.KeyRange{})), "a transaction has one time")
			return err
		}))
		require.Len(t, recordedChanges(t, l), 3)

		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			for r, err := range tx.Scan(table, leat.KeyRange{}) {
				require.NoError(t, err)
				require.Equal(t, "b=2", putNotation(r))
				require.NoError(t, tx.Put(table, []byte("c"), []byte("4"))) // ahead of the scan, which must not delete it
			}
			return nil
		}))
		require.Equal(t, []string{"a", "c=4"}, recordedChanges(t, l)[3:])
	})
}

// transactionRunners run a function once, in each kind of transaction. Process reads topic "in".
var transactionRunners = map[string]func(*leat.Log, context.Context, func(*leat.Tx) error) error{
	"View":   (*leat.Log).View,
	"Update": (*leat.Log).Update,
	"Process": func(l *leat.Log, ctx context.Context, fn func(*leat.Tx) error) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return fn(tx) }); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		return nil
	},
}

// A lease is renewed after the snapshot, and read after its former deadline.
func TestExpiryUsesTimeOfSnapshot(t *testing.T) {
	for name, run := range transactionRunners {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := fixture.Open(t, leat.Config{})
				fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
				fixture.Produce(t, l, "in", 0, numbers(1)...)
				table, other := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: time.Minute}), mustTable(t, l, "other", 1)
				put(t, l, table, "lease=1")
				time.Sleep(time.Minute - 10*time.Second)
				held := errors.New("lease is held")
				require.ErrorIs(t, run(l, t.Context(), func(tx *leat.Tx) error {
					if _, _, err := tx.Get(other, []byte("k")); err != nil {
						return err
					}
					put(t, l, table, "lease=2")
					time.Sleep(11 * time.Second)
					if _, ok, err := tx.Get(table, []byte("lease")); !ok {
						return errors.Join(err, errors.New("lease has expired"))
					}
					return held
				}), held)
			})
		})
	}
}

func TestChangesOmitExpiredInitialRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock, ctx := new(manualClock), t.Context()
		l := fixture.Open(t, leat.Config{Clock: clock})
		table := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: time.Second})
		synctest.Wait()
		untilReady := func(from leat.TablePosition) (changes []string, at leat.TablePosition) {
			for c, err := range table.Changes(ctx, leat.KeyRange{}, from) {
				if require.NoError(t, err); c.Kind == leat.ChangeReady {
					at = c.Position
					break
				}
				changes = append(changes, putNotation(c.Record))
			}
			return changes, at
		}
		put(t, l, table, "a=1")
		clock.ms.Store(1000)
		changes, at := untilReady(leat.TablePosition{})
		require.Empty(t, changes)
		put(t, l, table, "b=2")
		clock.ms.Store(2000)
		changes, _ = untilReady(at)
		require.Equal(t, []string{"b=2"}, changes, "a later write is reported although it has expired")
		require.NoError(t, l.AlterTopic(ctx, "t", func(cfg *leat.TopicConfig) { cfg.RowTTL = time.Hour }))
		changes, _ = untilReady(leat.TablePosition{})
		require.Equal(t, []string{"a=1", "b=2"}, changes, "a rebuild has the restored rows")
	})
}

// One transaction pays for a reservation while another, with a later clock, releases it as expired.
func TestExpiryKeepsTransactionsSerializable(t *testing.T) {
	for name, others := range map[string]int{"tombstone in the transaction": 0, "too many tombstones": 3000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				clock, ctx := new(manualClock), t.Context()
				l := fixture.Open(t, leat.Config{Clock: clock})
				table, orders := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: time.Second}), mustTable(t, l, "orders", 1)
				synctest.Wait()
				changes := []string{"reservation="}
				for i := range others {
					changes = append(changes, strconv.Itoa(i)+"=")
				}
				put(t, l, table, changes...)
				attempts := 0
				read, released := make(chan struct{}), make(chan error, 1)
				go func() {
					<-read
					released <- l.Update(ctx, func(tx *leat.Tx) error {
						attempts++
						if len(rows(t, tx.Scan(table, leat.KeyRange{}))) > 0 || len(rows(t, tx.Scan(orders, leat.KeyRange{}))) > 0 {
							return nil
						}
						return tx.Put(orders, []byte("released"), nil)
					})
				}()
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
					if _, ok, err := tx.Get(table, []byte("reservation")); !ok {
						return err
					}
					clock.ms.Store(1000)
					close(read)
					require.NoError(t, <-released)
					return tx.Put(orders, []byte("paid"), nil)
				}))
				require.Equal(t, []string{"released="}, rows(t, orders.Scan(ctx, leat.KeyRange{})))
				require.Len(t, recordedChanges(t, l), 2*len(changes))
				require.LessOrEqual(t, attempts, 2)
			})
		})
	}
}

func TestExpiredRowCountsAsAbsentForExpectRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := new(manualClock)
		l := fixture.Open(t, leat.Config{Clock: clock})
		table := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: time.Second})
		synctest.Wait()
		put(t, l, table, "k=1")
		clock.ms.Store(1000)
		require.ErrorIs(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.ExpectRow(table, []byte("k"), 0) }), leat.ErrConflict)
		stored, err := l.UpdateWithMetadata(t.Context(), func(tx *leat.Tx) error {
			require.NoError(t, tx.ExpectRow(table, []byte("k"), leat.NoOffset))
			return tx.Put(table, []byte("k"), []byte("2"))
		})
		require.NoError(t, err)
		require.Equal(t, []string{"k=1", "k", "k=2"}, recordedChanges(t, l))
		require.Equal(t, []leat.RecordMetadata{{Topic: "t", Offset: 2, Timestamp: clock.Now()}}, stored)
	})
}

// Random writes, waits, compactions, restarts and restores. Reads match a model at once, and a consumer's
// view of the table does so after sweepInterval.
func TestExpiryModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tableTTL = 5 * time.Second
		ctx, rng := t.Context(), rand.New(rand.NewPCG(testenv.Seed(), 0))
		cfg := seam.With(leat.Config{Dir: "/0"}, seam.Machine{FS: vfs.NewMem()})
		l := fixture.Open(t, cfg)
		table := mustTableWithTTL(t, l, leat.TopicConfig{Partitions: 2, RowTTL: tableTTL, MaxMessageBytes: 110})
		deadlines := make(map[string]time.Time)
		live := func(at time.Time) (keys []string) {
			for key, deadline := range deadlines {
				if deadline.After(at) {
					keys = append(keys, key+"=")
				}
			}
			slices.Sort(keys)
			return keys
		}
		for step := range 600 {
			key := strconv.Itoa(rng.IntN(40))
			switch op := rng.IntN(100); {
			case op < 40:
				put(t, l, table, key+"=")
				deadlines[key] = time.Now().Add(tableTTL)
			case op < 70:
				ttl := time.Duration(1+rng.IntN(15_000)) * time.Millisecond
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
					_, ok, err := tx.Get(table, []byte(key))
					require.Equal(t, deadlines[key].After(time.Now()), ok)
					require.NoError(t, err)
					return tx.PutWithTTL(table, []byte(key), nil, ttl)
				}))
				deadlines[key] = time.Now().Add(ttl)
			case op < 75:
				put(t, l, table, key)
				delete(deadlines, key)
			case op < 77:
				_, err := table.Topic().Compact(ctx)
				require.NoError(t, err)
			case op < 79:
				if op == 78 {
					cfg.Dir = filepath.Join("/", strconv.Itoa(1+step))
					require.NoError(t, fixture.Server(l).Checkpoint(ctx, cfg.Dir))
				}
				require.NoError(t, l.Close())
				time.Sleep(tableTTL)
				l = fixture.Open(t, cfg)
				var err error
				table, err = l.Table(ctx, "t")
				require.NoError(t, err)
			default:
				time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
				synctest.Wait()
				stored := make(map[string]bool)
				for _, change := range recordedChanges(t, l) {
					if change[len(change)-1] == '=' {
						stored[change] = true
					} else {
						delete(stored, change+"=")
					}
				}
				for _, row := range live(time.Now()) {
					require.Contains(t, stored, row, "deleted early")
				}
				for row := range stored {
					require.Contains(t, live(time.Now().Add(-sweepInterval)), row, "deleted late")
				}
			}
			require.ElementsMatch(t, live(time.Now()), rows(t, table.Scan(ctx, leat.KeyRange{})))
		}
	})
}

func TestExpiryInProcessRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		table := mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: 25 * time.Millisecond})
		fixture.Produce(t, l, "in", 0, numbers(7)...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
			time.Sleep(10 * time.Millisecond)
			if _, seen, err := tx.Get(table, []byte("k")); seen || err != nil {
				return err
			}
			return tx.Put(table, []byte("k"), strconv.AppendInt(nil, int64(r.Offset), 10))
		}), context.DeadlineExceeded)
		require.Equal(t, []string{"k=0", "k", "k=3", "k", "k=6", "k"}, recordedChanges(t, l))
	})
}

func TestRowTTLAltered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged fixture.LogBuffer
		l, ctx := fixture.Open(t, leat.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))}), t.Context()
		table := mustTableWithTTL(t, l, leat.TopicConfig{Retention: time.Second, RowTTL: leat.Forever})
		warnings := 1
		if fixture.Dialed() { // the server shares the logger
			warnings++
		}
		require.Equal(t, warnings, logged.Count("set TopicConfig.RowTTL"))
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(
				leat.Record{Topic: "t", Key: []byte("own"), Value: []byte{}, Headers: []leat.Header{leat.ExpiresAt(time.Now().Add(time.Second))}},
				leat.Record{Topic: "t", Key: []byte("malformed"), Value: []byte{}, Headers: []leat.Header{{Key: "leat-expires-at", Value: []byte("1s")}}})
		}))
		for _, c := range []struct {
			ttl        time.Duration
			rows       []string
			tombstones int
		}{{0, []string{"malformed=", "own="}, 0}, {leat.Forever, []string{"malformed="}, 1}, {0, []string{"malformed="}, 1}, {time.Second, []string{}, 2}} {
			require.NoError(t, l.AlterTopic(ctx, "t", func(cfg *leat.TopicConfig) { cfg.RowTTL = c.ttl }))
			time.Sleep(time.Minute)
			require.Equal(t, c.rows, rows(t, table.Scan(ctx, leat.KeyRange{})))
			require.Len(t, recordedChanges(t, l), 2+c.tombstones)
			require.EqualValues(t, c.tombstones, fixture.Server(l).Metrics().Tables.ExpiredRows)
		}
		require.Equal(t, warnings, logged.Count("set TopicConfig.RowTTL"))
		require.Positive(t, logged.Count("ignoring header leat-expires-at"))
		require.NoError(t, l.DeleteTopic(ctx, "t"))
		time.Sleep(time.Minute)
		require.Zero(t, logged.Count("failed"))
	})
}

func TestExpiryRejectsInvalidUse(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), t.Context()
	rejected := func(err error, property string) {
		t.Helper()
		var config *leat.ConfigError
		require.ErrorAs(t, err, &config)
		require.Equal(t, property, config.Property)
	}
	for _, cfg := range []leat.TopicConfig{{RowTTL: time.Hour}, {Table: true, CleanupPolicy: leat.Compact, RowTTL: leat.AtOnce}, {Table: true, CleanupPolicy: leat.Compact, RowTTL: 1}} {
		_, err := l.CreateTopic(ctx, "bad", cfg)
		rejected(err, rowTTLProperty)
	}
	_, err := leat.Open(ctx, leat.Config{InMemory: true, TopicDefaults: leat.TopicConfig{RowTTL: time.Hour}})
	rejected(err, "TopicDefaults.RowTTL")
	plain, table := mustTable(t, l, "plain", 1), mustTableWithTTL(t, l, leat.TopicConfig{RowTTL: leat.Forever})
	rejected(l.Update(ctx, func(tx *leat.Tx) error {
		rejected(tx.PutWithTTL(plain, []byte("k"), nil, time.Hour), rowTTLProperty)
		rejected(tx.PutWithTTL(table, []byte("k"), nil, 0), "ttl")
		rejected(tx.PutWithTTL(nil, []byte("k"), nil, time.Hour), "t")
		return nil
	}), rowTTLProperty)
}

// A Kafka client sets the TTL and the header. A row that its open transaction locks does not hold up the others.
func TestExpiryOverKafka(t *testing.T) {
	l, ctx := fixture.Open(t, leat.Config{}), fixture.Context(t)
	table := mustTable(t, l, "t", 1)
	addr := leattest.ServeKafka(t, fixture.Server(l))
	client := kafkatest.Client(t, addr)
	set := func(value string) error {
		res, err := kadm.NewClient(client).AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: rowTTLProperty, Value: &value}}, "t")
		require.NoError(t, err)
		return res[0].Err
	}
	// A table has such rows without a TTL only if they are older than its config.
	require.NoError(t, l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.Table = false }))
	for _, key := range []string{"a", "b"} {
		r := &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte("1"), Headers: []kgo.RecordHeader{{Key: "leat-expires-at", Value: []byte("1000")}}}
		require.NoError(t, client.ProduceSync(ctx, r).FirstErr())
	}
	require.NoError(t, l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.Table = true }))
	open := beginKafkaTransaction(t, addr, "t")
	require.ErrorIs(t, set("-2"), kerr.InvalidConfig)
	require.NoError(t, set("-1"))
	require.NoError(t, fixture.OnlyError(l.Topics(ctx))) // a dialed Log catches up
	require.Equal(t, leat.Forever, table.Topic().Config().RowTTL)

	c, err := l.NewConsumer(leat.Assign("t"), leat.WithUncommitted())
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.Records(ctx) {
		if require.NoError(t, err); r.Value == nil {
			require.Equal(t, "b", string(r.Key))
			break
		}
	}
	require.NoError(t, open.EndTransaction(ctx, kgo.TryCommit))
	require.Equal(t, []string{"a=100"}, rows(t, table.Scan(ctx, leat.KeyRange{})))
}
