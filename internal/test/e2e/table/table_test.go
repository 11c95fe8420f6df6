package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func mustTable(t testing.TB, l *leat.Log, name string, partitions int) *leat.Table {
	t.Helper()
	fixture.CreateTopic(t, l, name, leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact, Table: true})
	table, err := l.Table(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, name, table.Topic().Name())
	return table
}

// rows returns "key=value" for each record, in order.
func rows(t testing.TB, seq iter.Seq2[leat.Record, error]) []string {
	t.Helper()
	out := []string{}
	for r, err := range seq {
		require.NoError(t, err)
		out = append(out, fmt.Sprintf("%s=%s", r.Key, r.Value))
	}
	return out
}

// put applies changes to a table: "key=value" sets a row, and "key" deletes it.
func put(t testing.TB, l *leat.Log, table *leat.Table, changes ...string) {
	t.Helper()
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		for _, c := range changes {
			key, value, ok := strings.Cut(c, "=")
			if !ok {
				require.NoError(t, tx.Delete(table, []byte(key)))
				continue
			}
			require.NoError(t, tx.Put(table, []byte(key), []byte(value)))
		}
		return nil
	}))
}

func TestTable(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 4)
	ctx := t.Context()
	key := []byte("b")
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		_, ok, err := tx.Get(table, key)
		require.NoError(t, err)
		require.False(t, ok)
		require.NoError(t, tx.Put(table, key, []byte("1")))
		require.NoError(t, tx.Put(table, []byte("a"), nil))
		require.NoError(t, tx.Put(table, []byte("c"), []byte("3")))
		v, ok, err := tx.Get(table, key)
		require.NoError(t, err)
		require.True(t, ok)
		require.Equal(t, "1", string(v), "a transaction reads its own writes")
		require.NoError(t, tx.Delete(table, []byte("c")))
		_, ok, err = tx.Get(table, []byte("c"))
		require.NoError(t, err)
		require.False(t, ok)
		require.Equal(t, []string{"a=", "b=1"}, rows(t, tx.Scan(table, leat.KeyRange{})))
		_, ok, err = table.Get(ctx, key)
		require.NoError(t, err)
		require.False(t, ok, "not before it is stored")
		return nil
	}))
	r, ok, err := table.Get(ctx, key)
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, "1", string(r.Value))
	require.Equal(t, "t", r.Topic)
	require.WithinDuration(t, time.Now(), r.Timestamp, time.Minute)
	r, ok, err = table.Get(ctx, []byte("a"))
	require.NoError(t, err)
	require.True(t, ok)
	require.Empty(t, r.Value)

	// A producer's records are rows too.
	p, err := l.NewProducer()
	require.NoError(t, err)
	m, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: key, Value: []byte("2"), Headers: []leat.Header{{Key: "h", Value: []byte("x")}}},
		leat.Record{Topic: "t", Key: []byte("a")}, leat.Record{Topic: "t", Key: []byte("d"), Value: []byte("4")})
	require.NoError(t, err)
	r, ok, err = table.Get(ctx, key)
	require.NoError(t, err)
	require.True(t, ok)
	require.Equal(t, []leat.Header{{Key: "h", Value: []byte("x")}}, r.Headers)
	require.Equal(t, m[0].Offset, r.Offset)
	require.Equal(t, m[0].Partition, r.Partition)
	require.Equal(t, []string{"b=2", "d=4"}, rows(t, table.Scan(ctx, leat.KeyRange{})))
	require.Equal(t, []string{"b=2"}, rows(t, table.Scan(ctx, leat.KeyRange{From: key, To: []byte("d")})))
	require.Empty(t, rows(t, table.Scan(ctx, leat.KeyRange{From: []byte("c"), To: []byte("d")})))
}

// TestTxRange compares a transaction's view with a map, over more than one page of rows.
func TestTxRange(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 3)
	rnd := rand.New(rand.NewPCG(1, 2))
	want := make(map[string]string)
	change := func(tx *leat.Tx, n int) {
		for range n {
			key := fmt.Sprintf("%04d", rnd.IntN(2000))
			if rnd.IntN(3) == 0 {
				delete(want, key)
				require.NoError(t, tx.Delete(table, []byte(key)))
				continue
			}
			want[key] = strconv.Itoa(rnd.Int())
			require.NoError(t, tx.Put(table, []byte(key), []byte(want[key])))
		}
	}
	same := func(seq iter.Seq2[leat.Record, error], from, to string) {
		t.Helper()
		var expected []string
		for _, key := range slices.Sorted(maps.Keys(want)) {
			if key >= from && key < to {
				expected = append(expected, key+"="+want[key])
			}
		}
		require.Equal(t, expected, rows(t, seq))
	}
	for range 2 {
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			for range 3 {
				change(tx, 700)
				same(tx.Scan(table, leat.KeyRange{}), "", "z")
				same(tx.Scan(table, leat.KeyRange{From: []byte("05"), To: []byte("1234")}), "05", "1234")
			}
			// Writes in the loop body do not affect the iteration.
			before, n := len(want), 0
			for r, err := range tx.Scan(table, leat.KeyRange{}) {
				require.NoError(t, err)
				n++
				if n%3 == 0 {
					require.NoError(t, tx.Delete(table, r.Key))
					require.NoError(t, tx.Put(table, append(r.Key, 'x'), nil))
					delete(want, string(r.Key))
					want[string(r.Key)+"x"] = ""
				}
			}
			require.Equal(t, before, n)
			for range tx.Scan(table, leat.KeyRange{}) {
				break
			}
			return nil
		}))
		same(table.Scan(t.Context(), leat.KeyRange{}), "", "z")
	}
}

// The function runs again if and only if something that it read has changed.
func TestUpdateRetriesOnConflict(t *testing.T) {
	get := func(key string) func(*leat.Tx, *leat.Table) {
		return func(tx *leat.Tx, table *leat.Table) {
			_, _, err := tx.Get(table, []byte(key))
			require.NoError(t, err)
		}
	}
	all := func(tx *leat.Tx, table *leat.Table) { rows(t, tx.Scan(table, leat.KeyRange{})) }
	write := func(tx *leat.Tx, table *leat.Table) { require.NoError(t, tx.Put(table, []byte("mine"), nil)) }
	for name, c := range map[string]struct {
		does  []func(*leat.Tx, *leat.Table)
		other string // concurrent change
		runs  int
	}{
		"changed":         {[]func(*leat.Tx, *leat.Table){get("a"), write}, "a=2", 2},
		"deleted":         {[]func(*leat.Tx, *leat.Table){get("a"), write}, "a", 2},
		"created":         {[]func(*leat.Tx, *leat.Table){get("none"), write}, "none=1", 2},
		"of no concern":   {[]func(*leat.Tx, *leat.Table){get("a"), write}, "b=2", 1},
		"a range":         {[]func(*leat.Tx, *leat.Table){all, write}, "b=2", 2},
		"only read":       {[]func(*leat.Tx, *leat.Table){get("a"), all}, "a=2", 1},
		"only written":    {[]func(*leat.Tx, *leat.Table){write}, "mine=2", 1},
		"its own":         {[]func(*leat.Tx, *leat.Table){write, get("mine")}, "mine=2", 1},
		"read after that": {[]func(*leat.Tx, *leat.Table){get("b"), get("a"), write}, "a=2", 2},
	} {
		t.Run(name, func(t *testing.T) {
			l := fixture.Open(t, leat.Config{})
			table := mustTable(t, l, "t", 1)
			put(t, l, table, "a=1", "b=1")
			runs := 0
			require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
				runs++
				c.does[0](tx, table)
				if runs == 1 {
					put(t, l, table, c.other)
				}
				for _, do := range c.does[1:] {
					do(tx, table)
				}
				return nil
			}))
			require.Equal(t, c.runs, runs)
		})
	}
}

// An Update that always conflicts ends with its context.
func TestUpdateRetriesEndWithContext(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 1)
	ctx, cancel := context.WithCancel(t.Context())
	runs := 0
	err := l.Update(ctx, func(tx *leat.Tx) error {
		if runs++; runs == 5 {
			defer cancel()
		}
		_, _, err := tx.Get(table, []byte("a"))
		put(t, l, table, "a="+strconv.Itoa(runs))
		return errors.Join(err, tx.Put(table, []byte("b"), nil))
	})
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, leat.ErrOutcomeUnknown)
	require.Equal(t, []string{"a=5"}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
}

// The transaction reads more rows than it tracks individually.
func TestUpdateLargeReadSet(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 1)
	runs := 0
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		runs++
		for i := range 10_050 {
			_, _, err := tx.Get(table, strconv.AppendInt(nil, int64(i), 10))
			require.NoError(t, err)
		}
		if runs == 1 {
			put(t, l, table, "10040=1")
		}
		return tx.Put(table, []byte("a"), nil)
	}))
	require.Equal(t, 2, runs)
}

// TestTableTransfers moves money between accounts from many goroutines. The total never changes,
// and no reader sees a partial transfer.
func TestTableTransfers(t *testing.T) {
	const accounts, movers, moves = 8, 6, 40
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "accounts", 3)
	fixture.CreateTopic(t, l, "receipts", leat.TopicConfig{Partitions: 2})
	for i := range accounts {
		put(t, l, table, fmt.Sprintf("%d=100", i))
	}
	sum := func(seq iter.Seq2[leat.Record, error]) (n int) {
		for r, err := range seq {
			if err != nil {
				t.Error(err)
			}
			v, _ := strconv.Atoi(string(r.Value))
			n += v
		}
		return n
	}
	var runs atomic.Int64
	var wg sync.WaitGroup
	for m := range movers {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(m), 0))
			for range moves {
				from, to := rnd.IntN(accounts), rnd.IntN(accounts)
				err := l.Update(t.Context(), func(tx *leat.Tx) error {
					runs.Add(1)
					return transfer(tx, table, from, to, 1+rnd.IntN(50))
				})
				if err != nil {
					t.Error(err)
				}
				if got := sum(table.Scan(t.Context(), leat.KeyRange{})); got != accounts*100 {
					t.Errorf("there are %d", got)
				}
			}
		})
	}
	wg.Wait()
	require.Equal(t, accounts*100, sum(table.Scan(t.Context(), leat.KeyRange{})))
	require.Len(t, stored(t, l, "receipts"), movers*moves)
	t.Logf("%d runs of %d updates", runs.Load(), movers*moves)
}

// transfer moves an amount if the balance covers it, and writes a receipt.
func transfer(tx *leat.Tx, table *leat.Table, from, to, amount int) error {
	account := func(i int) []byte { return strconv.AppendInt(nil, int64(i), 10) }
	add := func(i, n int) error {
		v, _, err := tx.Get(table, account(i))
		if err != nil {
			return err
		}
		has, err := strconv.Atoi(string(v))
		if err != nil {
			return err
		}
		return tx.Put(table, account(i), strconv.AppendInt(nil, int64(has+n), 10))
	}
	return errors.Join(add(from, -amount), add(to, amount), tx.Produce(leat.Record{Topic: "receipts", Value: []byte("moved")}))
}

// After a power loss, the rows match the topic's records and no transfer is partial.
func TestTableSurvivesPowerLoss(t *testing.T) {
	const accounts = 5
	disk := faultdisk.NewMem()
	l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
	require.NoError(t, err)
	table := mustTable(t, l, "accounts", 2)
	fixture.CreateTopic(t, l, "receipts", leat.TopicConfig{})
	for i := range accounts {
		put(t, l, table, fmt.Sprintf("%d=100", i))
	}
	rnd := rand.New(rand.NewPCG(5, 5))
	for acknowledged := 0; acknowledged < 200; {
		ctx, cancel := context.WithCancel(t.Context())
		var done atomic.Int64
		var wg sync.WaitGroup
		enough := make(chan struct{})
		until := 1 + rnd.Int64N(30)
		for m := range 3 {
			rnd := rand.New(rand.NewPCG(uint64(m), uint64(acknowledged)))
			wg.Go(func() {
				for ctx.Err() == nil {
					err := l.Update(ctx, func(tx *leat.Tx) error { return transfer(tx, table, rnd.IntN(accounts), rnd.IntN(accounts), 1) })
					if err == nil && done.Add(1) == until {
						close(enough)
					}
				}
			})
		}
		<-enough
		acknowledged += int(until)
		crashed := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rnd.IntN(3)], RNG: rnd})
		cancel()
		wg.Wait()
		require.NoError(t, l.Close())
		disk = crashed
		l, err = leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
		require.NoError(t, err)
		table, err = l.Table(t.Context(), "accounts")
		require.NoError(t, err)

		newest := make(map[string]string)
		c, err := l.NewConsumer(leat.Assign("accounts"))
		require.NoError(t, err)
		for r, err := range c.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			newest[string(r.Key)] = string(r.Value)
		}
		sum := 0
		for r, err := range table.Scan(t.Context(), leat.KeyRange{}) {
			require.NoError(t, err)
			require.Equal(t, newest[string(r.Key)], string(r.Value))
			v, err := strconv.Atoi(string(r.Value))
			require.NoError(t, err)
			sum += v
		}
		require.Equal(t, accounts*100, sum)
		require.GreaterOrEqual(t, len(stored(t, l, "receipts")), acknowledged)
		acknowledged = len(stored(t, l, "receipts"))
	}
	require.NoError(t, l.Close())
}

// A topic becomes a table, with rows from its existing records, and then a plain topic again.
func TestTableAltered(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := t.Context()
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact})
	produce := func(value string) {
		p, err := l.NewProducer()
		require.NoError(t, err)
		for i := range 5 {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: strconv.AppendInt(nil, int64(i), 10), Value: []byte(value)})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
	}
	alter := func(on bool) { require.NoError(t, l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.Table = on })) }
	produce("x")
	_, err := l.Table(ctx, "t")
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	alter(true)
	table, err := l.Table(ctx, "t")
	require.NoError(t, err)
	require.Equal(t, []string{"0=x", "1=x", "2=x", "3=x", "4=x"}, rows(t, table.Scan(ctx, leat.KeyRange{})))
	alter(false)
	produce("y")
	_, _, err = table.Get(ctx, []byte("1"))
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	alter(true)
	require.Equal(t, []string{"0=y", "1=y", "2=y", "3=y", "4=y"}, rows(t, table.Scan(ctx, leat.KeyRange{})))

	require.NoError(t, l.DeleteTopic(ctx, "t"))
	_, _, err = table.Get(ctx, []byte("1"))
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	require.ErrorIs(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Put(table, []byte("1"), nil) }), leat.ErrTopicDeleted)
}

// Invalid table configs and operations are rejected.
func TestTableRejectsInvalidUse(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := t.Context()
	table := mustTable(t, l, "t", 1)
	rejected := func(err error, text string) {
		t.Helper()
		require.ErrorIs(t, err, leat.ErrInvalidConfig)
		require.ErrorContains(t, err, text)
	}
	for _, c := range []leat.TopicConfig{{Table: true}, {Table: true, CleanupPolicy: leat.Delete}, {Table: true, CleanupPolicy: leat.CompactDelete}} {
		_, err := l.CreateTopic(ctx, "new", c)
		rejected(err, "requires cleanup.policy compact")
	}
	rejected(l.AlterTopic(ctx, "t", func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete }), "leat.table")
	rejected(l.AddPartitions(ctx, "t", 2), "is a table")
	_, err := leat.Open(ctx, leat.Config{InMemory: true, TopicDefaults: leat.TopicConfig{Table: true}})
	rejected(err, "TopicDefaults.Table")
	_, err = l.Table(ctx, "none")
	require.ErrorIs(t, err, leat.ErrUnknownTopic)

	_, _, err = table.Get(ctx, nil)
	require.ErrorIs(t, err, leat.ErrInvalidRecord)
	other := mustTable(t, fixture.Open(t, leat.Config{}), "t", 1)
	var kept *leat.Tx
	require.ErrorIs(t, l.Update(ctx, func(tx *leat.Tx) error {
		kept = tx
		require.ErrorIs(t, tx.Put(table, nil, nil), leat.ErrInvalidRecord)
		require.ErrorIs(t, tx.Delete(table, nil), leat.ErrInvalidRecord)
		_, _, err := tx.Get(nil, []byte("a"))
		rejected(err, "Log.Table")
		rejected(tx.Put(other, []byte("a"), nil), "the same Log as the transaction")
		for _, err := range tx.Scan(new(leat.Table), leat.KeyRange{}) {
			rejected(err, "Log.Table")
		}
		return nil
	}), leat.ErrInvalidRecord)
	_, _, err = kept.Get(table, []byte("a"))
	require.ErrorIs(t, err, leat.ErrTxDone)
	for _, err := range kept.Scan(table, leat.KeyRange{}) {
		require.ErrorIs(t, err, leat.ErrTxDone)
	}
	require.Empty(t, rows(t, table.Scan(ctx, leat.KeyRange{})))
}

// A row iteration ends when the Log closes, and does not block Close.
func TestTableClosed(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 2)
	put(t, l, table, "a=1", "b=1", "c=1")
	var got []error
	for _, err := range table.Scan(t.Context(), leat.KeyRange{}) {
		if got = append(got, err); len(got) == 1 {
			require.NoError(t, l.Close())
		}
	}
	require.Len(t, got, 2)
	require.ErrorIs(t, got[1], leat.ErrClosed)
	_, _, err := table.Get(t.Context(), []byte("a"))
	require.ErrorIs(t, err, leat.ErrClosed)
}

// A watcher eventually sees every row, and never an older value after a newer one.
func TestTableWatch(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 3)
	put(t, l, table, "a=0", "b=0", "x=0")
	ctx, cancel := context.WithCancel(fixture.Context(t))
	defer cancel()
	const last = 50
	seen := make(chan struct{})
	see := sync.OnceFunc(func() { close(seen) })
	defer see()
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range last {
			put(t, l, table, "a="+strconv.Itoa(i+1), "x="+strconv.Itoa(i+1))
		}
		<-seen // a row deleted before the loop starts would not be yielded
		put(t, l, table, "b")
	})
	at, deleted := 0, false
	for r, err := range fixture.ChangedRows(ctx, table, leat.KeyRange{To: []byte("c")}) {
		if errors.Is(err, context.Canceled) {
			require.True(t, deleted)
			break
		}
		require.NoError(t, err)
		if bytes.Equal(r.Key, []byte("a")) {
			v, err := strconv.Atoi(string(r.Value))
			require.NoError(t, err)
			require.GreaterOrEqual(t, v, at)
			at = v
		} else {
			require.Equal(t, "b", string(r.Key))
			see()
			deleted = r.Value == nil
		}
		if deleted && at == last {
			cancel()
		}
	}
	wg.Wait()
	require.Equal(t, last, at)

	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	for _, err := range fixture.ChangedRows(t.Context(), table, leat.KeyRange{}) {
		require.Error(t, err)
	}
}
