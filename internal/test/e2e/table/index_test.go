package table

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestTupleValuesSelectByLeadingFields(t *testing.T) {
	standalone(t, func(t *testing.T, _ *leat.Log, table *docs, _ *docIndex) {
		type tagAndVersion struct {
			Tag     string
			Version int
		}
		x := leat.NewIndex(table, "newest", leat.TupleCodec[tagAndVersion](), func(_ string, d doc) []tagAndVersion {
			return []tagAndVersion{{d.Tags[0], d.Version}}
		})
		for key, d := range map[string]doc{"old": {[]string{"ann"}, -1}, "new": {[]string{"ann"}, 256}, "other": {[]string{"anna"}, 0}} {
			require.NoError(t, table.Put(t.Context(), key, d))
		}
		rows, err := x.Prefix("ann").Reverse().Page(t.Context(), 5)
		require.NoError(t, err)
		require.Len(t, rows, 2)
		require.Equal(t, []string{"new", "old"}, []string{rows[0].Key, rows[1].Key})

		_, err = x.Prefix(7).Page(t.Context(), 5)
		require.ErrorContains(t, err, "must be a string, like the value's field Tag")

		require.NoError(t, table.Put(t.Context(), "untagged", doc{}))
		rows, err = x.Prefix("ann").Page(t.Context(), 5)
		require.Len(t, rows, 2)
		require.ErrorAs(t, err, new(*leat.DecodeError))
		require.ErrorContains(t, err, `topic "docs" partition 0 offset 3: index "newest": panic: runtime error: index out of range`)
	})
}

func TestIndexesOfATableDecodeEachRecordOnce(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		const rows = 100
		theirs := openDocs(t, logs[0], 1)
		for _, l := range logs[1:] {
			var decoded atomic.Int64
			counting := leat.NewCodec(leat.JSONCodec[doc]().Encode, func(b []byte) (d doc, err error) {
				decoded.Add(1)
				return d, json.Unmarshal(b, &d)
			})
			ours, err := leat.OpenTable(t.Context(), l, "docs", leat.StringCodec(), counting, leat.TopicConfig{RowTTL: time.Hour, DeleteRetention: leat.AtOnce})
			require.NoError(t, err)
			first, second := byTag(ours), leat.NewIndex(ours, "second", leat.StringCodec(), tagsOf)
			require.NoError(t, first.Sync(t.Context()))
			for range 3 {
				decoded.Store(0)
				putMany(t, logs[0], theirs, "k", rows, tagged("a"))
				require.NoError(t, errors.Join(first.Sync(t.Context()), second.Sync(t.Context())))
				require.EqualValues(t, rows, decoded.Load())
				compact(t, theirs) // of records that were read, which needs no new build
			}
			require.EqualValues(t, 2*rows, l.Metrics().Tables.IndexEntries)
		}
	})
}

func TestQueriesFailPastTheMemoryLimit(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		putMany(t, l, table, "k", 1000, tagged("a"))
		_, err := x.All().Page(t.Context(), 1)
		require.ErrorIs(t, err, leat.ErrIndexTooLarge)
		require.ErrorContains(t, err, `index "tag" of table "docs" does not fit in the 10000 bytes of Config.IndexBytes`)
		require.Zero(t, l.Metrics().Tables.IndexBytes)

		putMany(t, l, table, "k", 1000, tagged())
		require.NoError(t, table.Put(t.Context(), "last", tagged("a")))
		require.ErrorIs(t, x.Sync(t.Context()), leat.ErrIndexTooLarge)
		compact(t, table)
		time.Sleep(time.Minute)
		require.Equal(t, []string{"last"}, page(t, x.All()))
	}, leattest.WithConfig(func(c *leat.Config) { c.IndexBytes = 10_000 }))
}

func TestMemoryOfRemovedRowsIsFreed(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *leat.Log, *docs){
		"tombstones compacted unread": func(t *testing.T, l *leat.Log, table *docs) {
			for i := range 10 {
				require.NoError(t, table.Delete(t.Context(), fmt.Sprint("k", i)))
			}
			for range 2 { // the first run only marks the tombstones
				time.Sleep(time.Second)
				compact(t, table)
			}
		},
		"DeleteRecords": func(t *testing.T, _ *leat.Log, table *docs) {
			p, err := table.Untyped().Topic().Partition(0)
			require.NoError(t, err)
			require.NoError(t, p.DeleteRecords(t.Context(), 10))
		},
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
				theirs := openDocs(t, logs[0], 1)
				indexes := []*docIndex{byTag(openDocs(t, logs[1], 1)), byTag(openDocs(t, logs[2], 1))}
				putMany(t, logs[0], theirs, "k", 10, tagged("a"))
				for _, x := range indexes {
					require.Len(t, page(t, x.All()), 10)
				}
				remove(t, logs[0], theirs)
				require.NoError(t, theirs.Put(t.Context(), "last", tagged("a")))
				for n, x := range indexes {
					require.Equal(t, []string{"last"}, page(t, x.All()))
					require.EqualValues(t, 1, logs[1+n].Metrics().Tables.IndexEntries)
				}
			})
		})
	}
}

func TestIndexOfADeletedTable(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		putMany(t, l, table, "k", 10, tagged("a"))
		require.NoError(t, x.Sync(t.Context()))
		require.Positive(t, l.Metrics().Tables.IndexBytes)
		require.NoError(t, l.DeleteTopic(t.Context(), "docs"))
		require.Zero(t, l.Metrics().Tables.IndexBytes)
		_, err := x.All().Page(t.Context(), 1)
		require.ErrorIs(t, err, leat.ErrTopicDeleted)
		require.Empty(t, page(t, byTag(openDocs(t, l, 1)).All()))
	})
}

func TestWaitingQueryEndsWithItsTable(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, _ *docs, x *docIndex) {
		newKafkaWriter(t, kafkaOf(t, l)...).begin("k", tagged("a"))
		ended := make(chan error)
		go func() { ended <- x.Sync(t.Context()) }()
		time.Sleep(10 * time.Second)
		require.NoError(t, l.DeleteTopic(t.Context(), "docs"))
		require.ErrorIs(t, <-ended, leat.ErrTopicDeleted)
	})
}

func TestMisuse(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		for rule, r := range map[string]docRange{
			"declare each index once":       byTag(table).All(),
			"must be a function":            leat.NewIndex[string, doc, string](table, "nil", leat.StringCodec(), nil).All(),
			"an encode and a decode":        leat.NewIndex(table, "zero", leat.Codec[string]{}, tagsOf).Equal("a"),
			"codec that preserves prefixes": leat.NewIndex(table, "json", leat.JSONCodec[string](), tagsOf).Prefix("a"),
			"the Cursor of a row":           x.All().After("page=2"),
		} {
			_, err := r.Page(t.Context(), 1)
			require.ErrorAs(t, err, new(*leat.ConfigError), rule)
			require.ErrorContains(t, err, rule)
		}
		_, err := x.All().Page(t.Context(), 0)
		require.ErrorIs(t, err, leat.ErrInvalidConfig)

		var ended *leat.Tx
		require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) error { ended = tx; return nil }))
		_, err = collect(x.All().ScanTx(ended))
		require.ErrorIs(t, err, leat.ErrTxDone)
		require.NoError(t, l.Close())
		require.ErrorIs(t, x.Sync(t.Context()), leat.ErrClosed)
	})
}

func TestCursorOfAnotherRangeRevealsNoRow(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		for _, tag := range []string{"a", "b", "c"} {
			putMany(t, l, table, tag, 2, tagged(tag))
		}
		all, err := x.All().Page(t.Context(), 10)
		require.NoError(t, err)
		require.Equal(t, []string{"b0", "b1"}, page(t, x.Equal("b").After(all[0].Cursor)))
		require.Equal(t, []string{"b1", "b0"}, page(t, x.Equal("b").After(all[5].Cursor).Reverse()))
	})
}

// Each record's function counts the rows that those before it have written, most of them in the same commit.
func TestQueryInProcess(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		const records = 20
		l := logs[1]
		table := openDocs(t, l, 3)
		x := byTag(table)
		in, err := leat.OpenTopic(t.Context(), l, "in", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		for i := range records {
			_, err := in.Produce(t.Context(), fmt.Sprintf("%02d", i), "")
			require.NoError(t, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.ErrorIs(t, in.Process(ctx, "g", func(tx *leat.Tx, r leat.TypedRecord[string, string]) error {
			earlier, err := collect(x.Equal("a").ScanTx(tx))
			return errors.Join(err, table.PutTx(tx, r.Key, doc{[]string{"a"}, len(earlier)}))
		}), context.DeadlineExceeded)
		rows, err := x.All().Page(t.Context(), 100)
		require.NoError(t, err)
		require.Len(t, rows, records)
		for i, row := range rows {
			require.Equal(t, i, row.Value.Version)
		}
	})
}

func TestUpdateWithAQueryBesideSteadyWrites(t *testing.T) {
	for _, producer := range []bool{false, true} {
		everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
			theirs := openDocs(t, logs[0], 1)
			writing, stop := context.WithCancel(t.Context())
			var writer sync.WaitGroup
			defer writer.Wait()
			defer stop()
			writer.Go(func() {
				for ; writing.Err() == nil; time.Sleep(5 * time.Millisecond) {
					var err error
					if producer {
						_, err = theirs.Topic().Produce(t.Context(), "other", doc{})
					} else {
						err = theirs.Put(t.Context(), "other", doc{})
					}
					assert.NoError(t, err)
				}
			})
			for _, l := range logs[1:] {
				ours, runs := openDocs(t, l, 1), 0
				x := byTag(ours)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				err := l.Update(ctx, func(tx *leat.Tx) error {
					runs++
					_, err := collect(x.Equal("a").ScanTx(tx))
					time.Sleep(50 * time.Millisecond)
					return errors.Join(err, ours.PutTx(tx, "k", tagged("a")))
				})
				cancel()
				if producer {
					require.True(t, errors.As(err, new(*leat.ContentionError)) || errors.Is(err, leat.ErrOutcomeUnknown), "%v", err)
				} else {
					require.NoError(t, err)
					require.LessOrEqual(t, runs, 5)
				}
			}
		})
	}
}

func TestViewWithoutAReplicaIsNotStarvedByPuts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, quiet, leattest.WithConfig(func(c *leat.Config) { c.Cluster = &replication.Config{ReplicationFactor: 1} }))
		openDocs(t, c.Node(1), 1)
		leader := c.Leader("docs", 0)
		reader := c.Node(leader%3 + 1)
		theirs, x := openDocs(t, c.Node(leader), 1), byTag(openDocs(t, reader, 1))
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond, Jitter: time.Millisecond})
		writing, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		writer.Go(func() {
			for ; writing.Err() == nil; time.Sleep(60 * time.Millisecond) {
				assert.NoError(t, theirs.Put(t.Context(), "other", doc{}))
			}
		})
		runs := make([]int, 8)
		for i := range runs {
			require.NoError(t, reader.View(t.Context(), func(tx *leat.Tx) error {
				runs[i]++
				_, err := collect(x.Equal("a").ScanTx(tx))
				time.Sleep(70 * time.Millisecond)
				return err
			}))
		}
		require.LessOrEqual(t, slices.Max(runs), 4, "%v", runs)
	})
}

func TestProcessWaitsForAnUndecodableRow(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		raw, err := leat.OpenTable(t.Context(), l, "docs", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{RowTTL: time.Hour, DeleteRetention: leat.AtOnce})
		require.NoError(t, err)
		require.NoError(t, raw.Put(t.Context(), "bad", "not JSON"))
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 1})
		fixture.Produce(t, l, "in", 0, "healthy")

		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		failures, succeeded := 0, false
		err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
			for _, err := range x.All().ScanTx(tx) {
				bad, _ := errors.AsType[*leat.DecodeError](err)
				if failures++; failures == 5 && bad != nil {
					return errors.Join(err, raw.Delete(t.Context(), bad.Key))
				}
				return err
			}
			succeeded = true
			stop()
			return nil
		}, leat.StartAt(leat.Earliest), leat.WithRetry(leat.RetryConfig{MaxAttempts: 2}), leat.WithDeadLetters(""))
		require.True(t, succeeded, "the record was given up: %v", err)
	})
}

func TestUndecodableRowsRaiseAnAlertAtBoundedCost(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		ctx, theirs := t.Context(), openDocs(t, logs[0], 1)
		putMany(t, logs[0], theirs, "k", 300, tagged("a"))
		var decoded atomic.Int64
		strict := leat.NewCodec(leat.JSONCodec[doc]().Encode, func(b []byte) (d doc, err error) {
			decoded.Add(1)
			if bytes.Contains(b, []byte(`"a"`)) {
				return d, errors.New("old format")
			}
			return d, json.Unmarshal(b, &d)
		})
		l := logs[2]
		ours, err := leat.OpenTable(ctx, l, "docs", leat.StringCodec(), strict, leat.TopicConfig{RowTTL: time.Hour, DeleteRetention: leat.AtOnce})
		require.NoError(t, err)
		require.NoError(t, ours.Put(ctx, "valid", tagged("b")))
		x := leat.NewIndex(ours, "strict", leat.StringCodec(), tagsOf)
		require.NoError(t, x.Sync(ctx))
		const alert = `index "strict" of table "docs" had rows that it could not decode`
		require.Contains(t, strings.Join(l.Alerts(), "\n"), alert)

		decoded.Store(0)
		rows, err := x.All().Page(ctx, 10)
		require.ErrorAs(t, err, new(*leat.DecodeError))
		require.Len(t, rows, 1)
		require.EqualValues(t, 2, decoded.Load())
		require.NoError(t, l.View(ctx, func(tx *leat.Tx) error {
			var last string
			yielded := 0
			for row := range x.All().ScanTx(tx) {
				last, yielded = row.Key, yielded+1
			}
			require.Equal(t, []any{"valid", 101}, []any{last, yielded})
			return nil
		}))

		putMany(t, logs[0], theirs, "k", 300, tagged("b"))
		require.NoError(t, x.Sync(ctx))
		require.NotContains(t, strings.Join(l.Alerts(), "\n"), alert)
	})
}

func TestQueriesEvaluateEachWrittenRowOnce(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, _ *docIndex) {
		const rows = 200
		calls := 0
		x := leat.NewIndex(table, "counted", leat.StringCodec(), func(_ string, d doc) []string {
			calls++
			return d.Tags
		})
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			for i := range rows {
				key := fmt.Sprint(i)
				require.NoError(t, table.PutTx(tx, key, tagged(key)))
				found, err := collect(x.Equal(key).ScanTx(tx))
				require.NoError(t, err)
				require.Equal(t, []string{key}, found)
			}
			require.Equal(t, 2*rows, calls, "one to find the row, and one to check the match")
			return nil
		}))
	})
}

// The attempt that fails has overwritten a row before its query, which therefore never saw the row's first value.
func TestQueryInProcessSeesARowAgainAfterARollback(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			return errors.Join(tx.Produce(leat.Record{Topic: "in"}), tx.Produce(leat.Record{Topic: "in"}), tx.Produce(leat.Record{Topic: "in"}))
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var found []string
		require.ErrorIs(t, l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) (err error) {
			switch r.Offset {
			case 0:
				return table.PutTx(tx, "k", tagged("first"))
			case 1:
				require.NoError(t, table.PutTx(tx, "k", tagged("second")))
				_, err = collect(x.Equal("second").ScanTx(tx))
				return errors.Join(err, errors.New("failed"))
			}
			found, err = collect(x.Equal("first").ScanTx(tx))
			return err
		}, leat.WithDeadLetters("")), context.DeadlineExceeded)
		require.Equal(t, []string{"k"}, found)
	})
}

// The loop moves each row to the end of the range, where a scan without a snapshot would meet it again.
func TestScanReadsOneSnapshot(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		const rows = 3 * 32
		for n, l := range logs {
			table := openDocs(t, l, 3)
			x := byTag(table)
			putMany(t, l, table, "k", rows, tagged("a"))
			want := page(t, x.All())
			var got []string
			for row, err := range x.All().Scan(t.Context()) {
				require.NoError(t, err)
				require.Equal(t, []string{"a"}, row.Value.Tags)
				got = append(got, row.Key)
				if len(got) == 1 {
					putMany(t, l, table, "k", rows, tagged("z"))
					require.NoError(t, x.Sync(t.Context()))
				}
			}
			require.Equal(t, want, got, "Log %d", n)
		}
	})
}

func TestScanReportsUndecodableRowsFirst(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		putMany(t, l, table, "k", 2, tagged("a"))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(table.Untyped(), []byte("z"), []byte("{")) }))
		var got []string
		for row, err := range x.Equal("a").Scan(t.Context()) {
			got = append(got, fmt.Sprint(row.Key, errors.As(err, new(*leat.DecodeError))))
		}
		require.Equal(t, []string{"true", "k0false", "k1false"}, got)
	})
}
