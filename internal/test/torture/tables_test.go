package torture

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat"
)

// tableWorkload is the state that the clients of tables and Process share.
type tableWorkload struct {
	r *torture

	lastID atomic.Int64 // of a link or task
	// The hot row is at least acknowledged, and at most possible, which includes the increments that
	// are in flight or have an unknown outcome.
	acknowledged, possible atomic.Int64
	mirror                 mirror

	mu       sync.Mutex
	observed map[rowKey]leat.Offset // the latest offset that a call has returned for each account
	head     leat.Offset            // of the chain, as last reported
	links    map[int64]leat.Offset  // by ID; NoOffset if rejected, and missing if the outcome is unknown
}

func newTableWorkload(r *torture) *tableWorkload {
	return &tableWorkload{r: r, observed: make(map[rowKey]leat.Offset), head: leat.NoOffset, links: make(map[int64]leat.Offset)}
}

// tableClient is the workload on one Log.
type tableClient struct {
	*tableWorkload
	l *leat.Log

	rows                                      *leat.TypedTable[rowKey, int64]
	chain                                     *leat.TypedTable[string, chainLink]
	leases                                    *leat.TypedTable[int, time.Duration]
	tasks, effects, deadLetters, audit, twins *leat.TypedTopic[int64, int]
}

// tableSteps each write once and check what they read. They report violations to the test, and return
// the errors of the Log.
var tableSteps = []func(*tableClient, context.Context, *rand.Rand) error{
	(*tableClient).putLease,
	(*tableClient).produceTask,
	(*tableClient).transfer,
	(*tableClient).increment,
	(*tableClient).rotateSlots,
	(*tableClient).appendLink,
	(*tableClient).ackTwice,
	(*tableClient).incrementTwice,
}

// with calls use with a client on l. The first call creates the topics.
func (w *tableWorkload) with(ctx context.Context, l *leat.Log, use func(*tableClient) error) error {
	const uncompacted = 24 * time.Hour // for the tables whose whole log is checked
	c := &tableClient{tableWorkload: w, l: l}
	var errs [8]error
	c.rows, errs[0] = leat.OpenTable(ctx, l, "rows", leat.TupleCodec[rowKey](), leat.IntCodec[int64](), leat.TopicConfig{Partitions: 3})
	c.chain, errs[1] = leat.OpenTable(ctx, l, chainTable, leat.StringCodec(), leat.JSONCodec[chainLink](),
		leat.TopicConfig{Partitions: 1, MinCompactionLag: uncompacted})
	c.leases, errs[2] = leat.OpenTable(ctx, l, "leases", leat.IntCodec[int](), leat.IntCodec[time.Duration](),
		leat.TopicConfig{Partitions: 2, MinCompactionLag: uncompacted, RowTTL: leaseTTL})
	ids, percents := leat.IntCodec[int64](), leat.IntCodec[int]()
	c.tasks, errs[3] = leat.OpenTopic(ctx, l, "tasks", ids, percents, leat.TopicConfig{Partitions: 2})
	c.effects, errs[4] = leat.OpenTopic(ctx, l, "task-effects", ids, percents, leat.TopicConfig{Partitions: 1})
	c.deadLetters, errs[5] = leat.OpenTopic(ctx, l, "dlq."+processGroup, ids, percents, leat.TopicConfig{Partitions: 1})
	c.audit, errs[6] = leat.OpenTopic(ctx, l, "audit", ids, percents, leat.TopicConfig{Partitions: sharedShards})
	c.twins, errs[7] = leat.OpenTopic(ctx, l, twinsTopic, ids, percents, leat.TopicConfig{Partitions: 1})
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	return use(c)
}

// eventually is torture.eventually for a tableClient.
func (w *tableWorkload) eventually(what string, do func(*tableClient, context.Context) error) {
	w.r.eventually(what, func(ctx context.Context, l *leat.Log) error {
		return w.with(ctx, l, func(c *tableClient) error { return do(c, ctx) })
	})
}

// try calls do with a time limit. Faults make calls fail, so it ignores the error; closeTables requires
// each kind of call to succeed.
func (w *tableWorkload) try(l *leat.Log, rng *rand.Rand, do func(*tableClient, context.Context, *rand.Rand) error) {
	ctx, cancel := context.WithTimeout(w.r.ctx, callTimeout)
	defer cancel()
	_ = w.with(ctx, l, func(c *tableClient) error { return do(c, ctx, rng) })
}

// openTables creates the topics and starts the mirror. Each node runs its own steps and Process.
func (r *torture) openTables() {
	r.tables = newTableWorkload(r)
	r.tables.eventually("the tables are created", func(*tableClient, context.Context) error { return nil })
	r.roam(19, 300, func(l *leat.Log, rng *rand.Rand) { r.tables.try(l, rng, (*tableClient).advanceMirror) })
}

// useTables runs the steps on a node. All nodes start the same step at the same time, and repeat it for
// a few intervals, so that their transactions conflict even at a low rate or on a slow machine.
func (r *torture) useTables(id int, rng *rand.Rand) {
	interval := 100 * time.Millisecond
	if r.concurrent {
		interval *= tortureParts
	}
	r.onNode(id, func(l *leat.Log) {
		now := time.Since(r.began)
		if r.pause(interval-now%interval) && !r.quiet.Load() {
			r.tables.try(l, rng, tableSteps[int(now/interval/3)%len(tableSteps)])
		}
	})
}

// closeTables checks the final state. It runs each step once more, so that no check is vacuous however
// little progress the clients have made.
func (r *torture) closeTables() {
	ctx, cancel := context.WithCancel(r.lasting)
	defer r.clients.Wait()
	defer cancel()
	w, l, begun := r.tables, r.c.Node(r.randomNode()), time.Now()
	w.eventually("the mirror equals the table", (*tableClient).checkMirror) // before the steps overwrite a difference
	r.clients.Go(func() {
		for ctx.Err() == nil {
			w.process(ctx, l)
		}
	})
	for i, step := range tableSteps {
		w.eventually(fmt.Sprintf("table step %d succeeds", i), func(c *tableClient, ctx context.Context) error { return step(c, ctx, r.rng) })
	}
	r.checkDialed()
	w.eventually("the chain has every acknowledged link", (*tableClient).checkChain)
	w.eventually("each task has a result", (*tableClient).checkTasks)
	w.eventually("each expired lease has a tombstone", (*tableClient).checkLeases)
	r.t.Logf("tables: %d to %d increments, %d links accepted or rejected, %d changes mirrored with %d rebuilds; checked in %v",
		w.acknowledged.Load(), w.possible.Load(), len(w.links), w.mirror.changes, w.mirror.rebuilds, time.Since(begun))
}

// violation fails the test, unless the node was killed: a real client would not have seen the result.
func (c *tableClient) violation(format string, args ...any) {
	c.r.t.Helper()
	if !c.r.c.Killed(c.l) {
		c.r.t.Errorf("at %v on %s: %s", c.r.h.Since(), c.r.node(c.l), fmt.Sprintf(format, args...))
	}
}

// update is UpdateWithMetadata, with an unknown outcome if the node was killed.
func (c *tableClient) update(ctx context.Context, fn func(*leat.Tx) error) ([]leat.RecordMetadata, error) {
	stored, err := c.l.UpdateWithMetadata(ctx, fn)
	if c.r.c.Killed(c.l) {
		return nil, leat.ErrOutcomeUnknown
	}
	return stored, err
}

// collectAll returns the elements of seq, or its first error.
func collectAll[T any](seq iter.Seq2[T, error]) (all []T, _ error) {
	for e, err := range seq {
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	return all, nil
}

// readTyped returns the committed records of a topic.
func readTyped[K, V any](ctx context.Context, l *leat.Log, t *leat.TypedTopic[K, V]) ([]leat.TypedRecord[K, V], error) {
	c, err := l.NewConsumer(leat.Assign(t.Untyped().Name()), leat.StartAt(leat.Earliest))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return collectAll(t.DecodeAll(c.RecordsToEnd(ctx)))
}
