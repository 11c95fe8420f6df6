package table

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	tables "github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// savedView is a materialized view that stores its position, as text, with its rows.
type savedView struct {
	keys     leat.KeyRange
	rows     map[string]string
	position []byte
}

func (v *savedView) changes(t *testing.T, ctx context.Context, table *leat.Table) iter.Seq2[leat.Change, error] {
	var from leat.TablePosition
	require.NoError(t, from.UnmarshalText(v.position))
	return table.Changes(ctx, v.keys, from)
}

func (v *savedView) apply(t *testing.T, c leat.Change) {
	if v.rows == nil {
		v.rows = map[string]string{}
	}
	switch c.Kind {
	case leat.ChangePut:
		v.rows[string(c.Record.Key)] = string(c.Record.Value)
	case leat.ChangeDelete:
		delete(v.rows, string(c.Record.Key))
	}
	var err error
	v.position, err = c.Position.MarshalText()
	require.NoError(t, err)
}

// catchUp applies the changes up to ChangeReady, and returns them.
func (v *savedView) catchUp(t *testing.T, ctx context.Context, table *leat.Table) (got []string, _ error) {
	for c, err := range v.changes(t, ctx, table) {
		if err != nil {
			return got, err
		}
		if v.apply(t, c); c.Kind == leat.ChangeReady {
			break
		}
		got = append(got, fmt.Sprintf("%v %s=%s", c.Kind, c.Record.Key, c.Record.Value))
	}
	return got, nil
}

// Views that stop at random elements and resume on random nodes equal the table whenever they are ready,
// across restarts, compaction, and open and aborted Kafka transactions.
func TestChangesModel(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		rng := rand.New(rand.NewPCG(testenv.Seed(), 1))
		x.create("t", 3)
		model, version := map[string]string{}, 0
		// change returns a write to one of the keys with a suffix, and applies it to rows.
		change := func(rows map[string]string, suffix string) (key, value string) {
			version++
			if key = string(rune('a'+rng.IntN(12))) + suffix; rng.IntN(4) > 0 {
				value = strconv.Itoa(version)
			}
			rows[key] = value
			return key, value
		}
		update := func() {
			var rows []string
			for range 1 + rng.IntN(3) {
				key, value := change(model, "")
				rows = append(rows, key, value)
			}
			x.write(rng.IntN(3), "t", rows...)
		}
		var client *kgo.Client
		var pending map[string]string // of the open Kafka transaction
		endTransaction := func() {
			if pending == nil {
				return
			}
			commit := rng.IntN(3) > 0
			require.NoError(t, client.EndTransaction(x.ctx, kgo.TransactionEndTry(commit)))
			if commit {
				maps.Copy(model, pending)
			}
			pending = nil
			time.Sleep(100 * time.Millisecond) // for the markers
		}
		views := []*savedView{{}, {keys: leat.KeyRange{From: []byte("c"), To: []byte("j"), Reverse: true}}, {keys: leat.Prefix([]byte("e"))}}
		compactions, compared := make(map[*savedView]bool), 0
		// advance resumes a view for at most n elements.
		advance := func(v *savedView, n int) {
			ctx, cancel := context.WithCancel(x.ctx)
			defer cancel()
			if pending != nil {
				defer time.AfterFunc(200*time.Millisecond, cancel).Stop()
			}
			start := maps.Clone(model)
			for c, err := range v.changes(t, ctx, x.table(rng.IntN(3), "t")) {
				if errors.Is(err, leat.ErrWatchBehind) && compactions[v] {
					v.rows, v.position, compactions[v] = nil, nil, false
					return
				}
				if errors.Is(err, context.Canceled) {
					return
				}
				require.NoError(t, err)
				key := string(c.Record.Key)
				if was, ok := v.rows[key]; ok && c.Kind == leat.ChangePut && model[key] != "" {
					a, _ := strconv.Atoi(was)
					b, _ := strconv.Atoi(string(c.Record.Value))
					require.LessOrEqual(t, a, b, "row %s went back", key)
				}
				if v.apply(t, c); c.Kind == leat.ChangeReady {
					if maps.Equal(start, model) {
						maps.DeleteFunc(start, func(key, value string) bool {
							return value == "" || key < string(v.keys.From) || v.keys.To != nil && key >= string(v.keys.To)
						})
						require.Equal(t, start, v.rows)
						compared++
					}
					return
				}
				if n--; n == 0 {
					return
				}
				if n < 5 && rng.IntN(3) == 0 {
					update()
				}
			}
		}
		for range testenv.Size(100, 1500) {
			switch v, n := views[rng.IntN(len(views))], rng.IntN(100); {
			case n < 25:
				update()
			case n < 35:
				if client == nil {
					client = x.transactional()
				}
				if pending == nil {
					require.NoError(t, client.BeginTransaction())
					pending = map[string]string{}
				}
				key, value := change(pending, "/kafka")
				r := &kgo.Record{Topic: "t", Key: []byte(key)}
				if value != "" {
					r.Value = []byte(value)
				}
				require.NoError(t, client.ProduceSync(x.ctx, r).FirstErr())
			case n < 50:
				endTransaction()
			case n < 53:
				time.Sleep(2 * time.Millisecond) // the resolution of the delete horizon
				_, err := x.table(0, "t").Topic().Compact(x.ctx)
				require.NoError(t, err)
				for _, v := range views {
					compactions[v] = true
				}
			case n < 55:
				if endTransaction(); client != nil {
					client.Close()
					client = nil
				}
				x.restart(rng.IntN(3))
			case n < 60:
				v.rows, v.position = nil, nil
				advance(v, 1+rng.IntN(4))
			case n < 80:
				advance(v, 1+rng.IntN(4))
			default:
				advance(v, 1000)
			}
		}
		endTransaction()
		compared = 0
		for _, v := range views {
			advance(v, 1000)
			advance(v, 1000) // the first may have been behind compaction
		}
		require.GreaterOrEqual(t, compared, len(views))
	})
}

func TestChangesResume(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 1)
		var v savedView
		expect := func(node int, want ...string) {
			t.Helper()
			got, err := v.catchUp(t, x.ctx, x.table(node, "t"))
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		expect(0) // an empty table is ready
		x.write(0, "t", "b", "1", "a", "1", "c", "1", "b", "")
		expect(1, "put b=1", "put a=1", "put c=1", "delete b=")
		expect(2)

		v = savedView{}
		for c, err := range v.changes(t, x.ctx, x.table(0, "t")) {
			require.NoError(t, err)
			v.apply(t, c)
			break // after row a
		}
		x.write(1, "t", "a", "", "c", "2", "c", "3")
		expect(2, "put c=3", "delete a=", "put c=3")
	})
}

func TestChangesRejectsPosition(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("t", 1)
		x.create("other", 1)
		x.write(0, "t", "a", "1")
		var saved savedView
		_, err := saved.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		rejects := func(table string, keys leat.KeyRange, want error, text string) {
			t.Helper()
			for node := range 3 {
				v := savedView{keys: keys, position: saved.position}
				got, err := v.catchUp(t, x.ctx, x.table(node, table))
				require.ErrorIs(t, err, want)
				require.ErrorContains(t, err, text)
				require.Empty(t, got)
			}
		}
		rejects("other", leat.KeyRange{}, leat.ErrInvalidPosition, "another table")
		for _, keys := range []leat.KeyRange{{From: []byte("a")}, {To: []byte{}}, {Reverse: true}} {
			rejects("t", keys, leat.ErrInvalidPosition, "another key range")
		}

		x.write(0, "t", "a", "", "b", "1", "c", "1")
		r, _, err := x.table(0, "t").Get(x.ctx, []byte("c"))
		require.NoError(t, err)
		p, err := x.table(0, "t").Topic().Partition(0)
		require.NoError(t, err)
		require.NoError(t, p.DeleteRecords(x.ctx, r.Offset))
		rejects("t", leat.KeyRange{}, leat.ErrWatchBehind, "DeleteRecords")

		require.NoError(t, x.node(0).DeleteTopic(x.ctx, "t"))
		x.create("t", 1)
		time.Sleep(time.Second) // until every node has replaced the topic
		rejects("t", leat.KeyRange{}, leat.ErrInvalidPosition, "a deleted one")
	})
}

func TestChangesAfterRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backup, second := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "backup")
		x := newTableFixture(t, false)
		x.create("t", 1)
		var before, after savedView
		x.write(0, "t", "a", "1")
		_, err := before.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		require.NoError(t, fixture.Server(x.log).Checkpoint(x.ctx, backup))
		require.NoError(t, fixture.Server(x.log).Checkpoint(x.ctx, second))
		x.write(0, "t", "b", "lost", "c", "lost")
		_, err = after.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		require.NoError(t, x.log.Close())

		x.open(backup)
		rejected := func(text string) {
			t.Helper()
			_, err := after.catchUp(t, x.ctx, x.table(0, "t"))
			require.ErrorIs(t, err, leat.ErrInvalidPosition)
			require.ErrorContains(t, err, text)
		}
		rejected("ends at offset 1, before the position's 3")
		client := x.transactional()
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(x.ctx, &kgo.Record{Topic: "t", Key: []byte("b"), Value: []byte("2")}).FirstErr())
		require.NoError(t, client.EndTransaction(x.ctx, kgo.TryCommit))
		rejected("no longer has the record that was read at offset 2") // a marker has the offset

		got, err := before.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		require.Equal(t, []string{"put b=2"}, got, "a position from before the backup stays valid")
		require.NoError(t, x.log.Close())

		x.open(second)
		x.write(0, "t", "b", "2", "c", "2", "d", "2")
		rejected("no longer has the record that was read at offset 2")
	})
}

// Progress keeps the position of a range without changes ahead of compaction, and an idle table has none.
func TestChangesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, false)
		x.create("t", 2)
		v := savedView{keys: leat.Prefix([]byte("a"))}
		_, err := v.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		stale := v
		ctx, cancel := context.WithTimeout(x.ctx, 20*time.Second)
		defer cancel()
		var kinds []leat.ChangeKind
		for c, err := range v.changes(t, ctx, x.table(0, "t")) {
			if err != nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
				break
			}
			v.apply(t, c)
			if kinds = append(kinds, c.Kind); c.Kind == leat.ChangeReady {
				x.write(0, "t", "x", "1", "y", "1", "z", "1")
				x.write(0, "t", "x", "", "y", "", "z", "")
			}
		}
		require.Equal(t, []leat.ChangeKind{leat.ChangeReady, leat.ChangeProgress}, kinds)
		for range 2 {
			time.Sleep(2 * time.Millisecond)
			_, err := x.table(0, "t").Topic().Compact(x.ctx)
			require.NoError(t, err)
		}
		_, err = stale.catchUp(t, x.ctx, x.table(0, "t"))
		require.ErrorIs(t, err, leat.ErrWatchBehind)
		x.restart(0)
		_, err = v.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
	})
}

// A restart invalidates only the positions that a removed tombstone follows.
func TestChangesResumeAfterCompactionAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, false)
		x.create("t", 1)
		compact := func() {
			time.Sleep(2 * time.Millisecond)
			_, err := x.table(0, "t").Topic().Compact(x.ctx)
			require.NoError(t, err)
		}
		var beforeDelete, afterDelete savedView
		x.write(0, "t", "gone", "1")
		_, err := beforeDelete.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		x.write(0, "t", "gone", "")
		_, err = afterDelete.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		for i := range 3 {
			x.write(0, "t", "a", strconv.Itoa(i))
			compact()
			x.restart(0)
		}
		_, err = beforeDelete.catchUp(t, x.ctx, x.table(0, "t"))
		require.ErrorIs(t, err, leat.ErrWatchBehind)
		got, err := afterDelete.catchUp(t, x.ctx, x.table(0, "t"))
		require.NoError(t, err)
		require.Equal(t, []string{"put a=2"}, got)
	})
}

func TestChangesEndsWithLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTableFixture(t, false)
		x.create("t", 1)
		next, stop := iter.Pull2(x.table(0, "t").Changes(x.ctx, leat.KeyRange{}, leat.TablePosition{}))
		defer stop()
		c, err, _ := next()
		require.NoError(t, err)
		require.Equal(t, leat.ChangeReady, c.Kind)
		require.NoError(t, x.log.Close())
		_, err, _ = next()
		require.ErrorIs(t, err, leat.ErrClosed)
		_, _, more := next()
		require.False(t, more)
	})
}

// follow runs a loop that has passed ChangeReady until the test ends. fn receives its puts and deletes.
func (x *tableFixture) follow(table *leat.Table, keys leat.KeyRange, fn func(leat.Change)) {
	ctx, cancel := context.WithCancel(x.ctx)
	var loop sync.WaitGroup
	x.t.Cleanup(func() { cancel(); loop.Wait() })
	ready := make(chan struct{})
	loop.Go(func() {
		for c, err := range table.Changes(ctx, keys, leat.TablePosition{}) {
			switch {
			case err != nil:
				assert.ErrorIs(x.t, err, context.Canceled)
			case c.Kind == leat.ChangeReady:
				close(ready)
			case c.Kind != leat.ChangeProgress:
				fn(c)
			}
		}
	})
	<-ready
}

// A write is read once, however many loops there are, and a blocked loop delays no other.
func TestChangesShareOneReader(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		const loops = 20
		x.create("t", 3)
		table, blocked := x.table(0, "t"), make(chan struct{})
		var got [loops + 1]atomic.Int64
		for i := range loops {
			x.follow(table, leat.Prefix(fmt.Appendf(nil, "%d/", i)), func(leat.Change) { got[i].Add(1) })
		}
		x.follow(table, leat.KeyRange{}, func(leat.Change) { <-blocked; got[loops].Add(1) })
		time.Sleep(time.Second)
		before := x.node(0).Metrics()
		for i := range loops {
			x.write(1, "t", fmt.Sprintf("%d/a", i), "1")
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		after := x.node(0).Metrics()
		close(blocked)
		for i := range loops {
			require.EqualValues(t, 1, got[i].Load())
		}
		require.LessOrEqual(t, after.Fetch.Fetches-before.Fetch.Fetches, int64(2*loops), "a record and its marker")
		require.Equal(t, loops+1, after.Tables.Watchers)
		require.Positive(t, after.Tables.WatchBufferBytes)
		synctest.Wait()
		require.EqualValues(t, loops, got[loops].Load())
		require.Zero(t, x.node(0).Metrics().Tables.WatchBufferBytes)
	})
}

// warnings collects the log of all nodes.
type warnings struct {
	mu   sync.Mutex
	text strings.Builder
}

func (w *warnings) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.Write(b)
}

func (w *warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text.String()
}

// A node without a quorum names the tables and groups that it cannot serve, also for a loop that is starting.
func TestIsolatedNodeReportsChangesAndProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged warnings
		ctx, cancel := context.WithCancel(t.Context())
		x := &tableFixture{t: t, ctx: ctx, cluster: fixture.NewCluster(t, 3,
			leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.NewTextHandler(&logged, nil)) }))}
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		l := x.node(0)
		for _, name := range []string{"followed", "starting"} {
			_, err := l.CreateTopic(ctx, name, leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
			require.NoError(t, err)
		}
		var changes atomic.Int64
		x.follow(x.table(0, "followed"), leat.KeyRange{}, func(leat.Change) { changes.Add(1) })
		called, isolated := make(chan struct{}, 1), make(chan struct{})
		running.Go(func() {
			_ = l.Process(ctx, "billing", []string{"followed"}, func(*leat.Tx, leat.Record) error {
				select {
				case called <- struct{}{}:
				default:
				}
				<-isolated
				return nil
			})
		})
		x.write(0, "followed", "a", "1")
		<-called
		time.Sleep(11 * time.Second)
		require.Zero(t, l.Metrics().Tables.StaleTables)

		starting := x.table(0, "starting")
		x.cluster.Isolate(1)
		close(isolated)
		running.Go(func() {
			for range fixture.ChangedRows(ctx, starting, leat.KeyRange{}) {
			}
		})
		time.Sleep(25 * time.Second)
		m := l.Metrics()
		require.Equal(t, 2, m.Tables.StaleTables)
		require.Positive(t, m.Groups.HeartbeatTimeouts)
		require.EqualValues(t, 1, m.Groups.StalledCommits)
		for _, line := range []string{
			`"watched table is stale" node=1 topic=followed`, `"watched table is stale" node=1 topic=starting`,
			`"group heartbeat timed out; retrying" node=1 group=billing`, `"commit of Process is stalled" node=1 group=billing`,
		} {
			require.Contains(t, logged.String(), line)
		}

		x.write(1, "followed", "a", "2")
		x.cluster.Heal()
		time.Sleep(20 * time.Second)
		require.Zero(t, l.Metrics().Tables.StaleTables)
		require.Contains(t, logged.String(), `"resolved: watched table is stale" node=1 topic=followed`)
		require.EqualValues(t, 2, changes.Load())
	})
}

// Loops that stall in their initial rows share one budget, and miss no row when they continue.
func TestStalledChangesShareOneBudget(t *testing.T) {
	const loops, count, stallAt = 40, 128, 50
	l := fixture.Open(t, leat.Config{Dir: t.TempDir()}) // files in memory would count as heap
	table := mustTable(t, l, "t", 16)
	for i := range count {
		put(t, l, table, fmt.Sprintf("%03d=%s", i, strings.Repeat("v", 32<<10)))
	}
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	var stalled []func(from, to int)
	for i := range loops {
		keys := leat.KeyRange{Reverse: i%2 == 1}
		next, stop := iter.Pull2(table.Changes(t.Context(), keys, leat.TablePosition{}))
		defer stop()
		expect := func(from, to int) {
			for n := from; n < to; n++ {
				c, err, _ := next()
				require.NoError(t, err)
				switch {
				case n == count:
					require.Equal(t, leat.ChangeReady, c.Kind)
				case keys.Reverse:
					require.Equal(t, fmt.Sprintf("%03d", count-1-n), string(c.Record.Key))
				default:
					require.Equal(t, fmt.Sprintf("%03d", n), string(c.Record.Key))
				}
				clear(c.Record.Key) // the caller owns it
			}
		}
		expect(0, stallAt)
		stalled = append(stalled, expect)
	}
	require.Less(t, heap()-before, tables.ReadAheadBytes*5/4)
	for _, expect := range stalled {
		expect(stallAt, count+1)
	}
}
