package merge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base/gather"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// The bounds of the number of transactions that commit alone after a rejection.
const pauseMin, pauseMax = 8, 4096

// A merged commit that is rejected or abandoned for one caller costs the others up to two more commits. So a caller
// stays alone unless its deadline leaves time for commitsLeftMin, or its lane has more than crowd callers: most of the
// time is then spent in queues, which separate commits would make longer.
const commitsLeftMin, crowd = 4, gather.MembersMax

// errLeftOut stands for the result of a transaction that is in no merged commit.
var errLeftOut = errors.New("transaction was not merged")

// Options configures a Merger.
type Options struct {
	Committer engine.MergeCommitter
	Buffers   *txbuf.Factory
	// Left is called with the error of a merged commit before one of its callers returns an unknown outcome.
	Left func(buf *txbuf.Buffer, err error)
	// Window is gather.Point.Window. If it is set, even a single caller opens a batch.
	Window time.Duration
}

// Merger merges the transactions of a Log. It is safe for concurrent use, and has no goroutines.
type Merger struct {
	o Options
	// Merged counts the transactions that merged commits have stored.
	Merged atomic.Int64

	mu    sync.Mutex
	lanes map[laneKey]*lane // only while they have callers
	// took has the duration of the last successful Commit, which outlives its lane; see tookLocked.
	took [64]struct{ plain, withAcks time.Duration }
}

// laneKey is what the transactions of a merged commit have in common. So none waits for a shard or a queue that it
// would not need alone.
type laneKey struct {
	domain uint64
	acksIn engine.Partition // nil without acknowledgements
	group  string
	member queue.Member
}

type lane struct {
	key   laneKey
	point gather.Point[caller, *commit]

	// Guarded by Merger.mu.
	callers int
	// One stale read rejects a merged commit, so merging is a loss under contention. The next skip transactions commit alone.
	// pause is the value of skip after the next rejection.
	skip, pause int
}

// caller is a transaction that has joined a batch.
type caller struct {
	ctx  context.Context
	buf  *txbuf.Buffer
	acks []engine.Acks
}

type member = gather.Member[caller, *commit]

// commit is the result of a merged commit.
type commit struct {
	err    error
	rest   engine.Remainder
	stored func() // idempotent; gives the records their offsets
}

// New returns a Merger.
func New(o Options) *Merger { return &Merger{o: o, lanes: make(map[laneKey]*lane)} }

// Commit stores a transaction and its acknowledgements, either in a merged commit or by calling alone. The result is that
// of alone, or else nil, an error that matches engine.ErrOutcomeUnknown, or one that matches the error of ctx.
func (m *Merger) Commit(ctx context.Context, buf *txbuf.Buffer, acks []engine.Acks, alone func() error) (err error) {
	key, ok := m.keyOf(buf, acks)
	if !ok {
		return alone()
	}
	began := time.Now()
	l, merges := m.enter(ctx, key)
	defer func() { m.leave(l, time.Since(began), err) }()
	if !merges {
		return alone()
	}
	var c *commit
	if self, batch := l.point.Join(caller{ctx, buf, acks}); batch != nil {
		c = m.serve(l, batch)
	} else {
		c, _ = l.point.Wait(self, nil) // the commit does not outlast ctx for longer than one of its own would
	}
	err = c.err
	if c.rest != nil && ctx.Err() == nil {
		err = c.rest(ctx)
	}
	unknown := errors.Is(err, engine.ErrOutcomeUnknown)
	switch {
	case err == nil:
		c.stored()
		m.Merged.Add(1)
		return nil
	case !unknown && ctx.Err() == nil:
		// The transaction was left out, or the merged commit has stored nothing, perhaps because of another
		// transaction's stale read or ended context. A separate commit gets this transaction's own result.
		return alone()
	case unknown:
		// The merged commit may have been stored, so a separate commit could store the transaction twice.
		m.o.Left(buf, c.err)
	}
	m.o.Buffers.Metrics.FailedRecords.Add(int64(buf.Len()))
	return ownError(ctx, err)
}

// ownError returns a caller's error after a merged commit has failed, perhaps because of another caller's context.
func ownError(ctx context.Context, err error) error {
	ended, cause := ctx.Err(), context.Cause(ctx)
	if ended == nil || errors.Is(err, ended) && errors.Is(err, cause) {
		return err
	}
	if cause != ended {
		ended = fmt.Errorf("%w: %w", ended, cause)
	}
	if errors.Is(err, engine.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, ended)
	}
	return ended
}

// keyOf returns the lane of a transaction, or false if it cannot be merged.
func (m *Merger) keyOf(buf *txbuf.Buffer, acks []engine.Acks) (key laneKey, ok bool) {
	if !buf.Mergeable() || len(acks) > 1 {
		return key, false
	}
	if len(acks) == 1 {
		key.acksIn, key.group, key.member = acks[0].In, acks[0].Group, acks[0].Member
		key.domain, ok = m.o.Committer.MergeDomain(key.acksIn)
		if !ok {
			return key, false
		}
	}
	for p := range buf.Partitions() {
		domain, merges := m.o.Committer.MergeDomain(p)
		if !merges || ok && domain != key.domain {
			return key, false
		}
		key.domain, ok = domain, true
	}
	return key, ok
}

// enter adds a caller to a lane, and reports whether it should join a batch.
func (m *Merger) enter(ctx context.Context, key laneKey) (l *lane, merges bool) {
	deadline, ends := ctx.Deadline()
	m.mu.Lock()
	defer m.mu.Unlock()
	l = m.lanes[key]
	if l == nil {
		l = &lane{key: key, pause: pauseMin}
		l.point.Window, m.lanes[key] = m.o.Window, l
	}
	l.callers++
	if l.skip > 0 {
		l.skip--
		return l, false
	}
	if ends && l.callers <= crowd && time.Until(deadline)/commitsLeftMin < *m.tookLocked(key) {
		return l, false
	}
	return l, l.callers >= gather.Busy || m.o.Window > 0
}

// tookLocked returns a lane's element of m.took. In a cluster with many shards, some share one.
func (m *Merger) tookLocked(key laneKey) *time.Duration {
	took := &m.took[key.domain%uint64(len(m.took))]
	if key.acksIn != nil {
		return &took.withAcks
	}
	return &took.plain
}

// leave removes a caller from a lane, given the duration and the result of its Commit.
func (m *Merger) leave(l *lane, took time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		*m.tookLocked(l.key) = took
	}
	l.callers--
	if l.callers == 0 {
		delete(m.lanes, l.key)
	}
}

// serve commits the transactions of a batch that fit together. It returns the result of the first, and replies to the others.
func (m *Merger) serve(l *lane, batch []*member) (c *commit) {
	c = &commit{err: errLeftOut}
	defer func() { l.point.Reply(c, batch[1:]...) }() // also if a hook or the logger ends the goroutine
	if len(batch) == 1 || batch[0].Item.ctx.Err() != nil {
		return c
	}
	// The callers that are left out get errLeftOut at once, and commit alone while the merged commit runs.
	merge, first := m.o.Buffers.Merge(len(batch)), batch[0]
	merge.Add(first.Item.buf)
	batch = slices.DeleteFunc(batch, func(in *member) bool {
		out := in != first && (in.Item.ctx.Err() != nil || !merge.Add(in.Item.buf))
		if out {
			l.point.Reply(c, in)
		}
		return out
	})
	if len(batch) == 1 {
		return c
	}
	batches, err := merge.Batches()
	if err != nil {
		return c // the caller whose transaction causes the error gets it alone
	}
	list, seen, err := batches.Seal()
	if err != nil {
		return c
	}
	seen.Acks = mergeAcks(batch)
	ctx, stop := firstContext(batch)
	defer stop()
	// If the goroutine ends inside CommitMerged, the deferred Reply must not report errLeftOut. The other callers would
	// commit alone, although their transactions may have been stored.
	c = &commit{err: engine.ErrOutcomeUnknown, stored: sync.OnceFunc(func() { batches.Stored(list) })}
	c.rest, c.err = m.o.Committer.CommitMerged(ctx, list, seen, len(batch))
	m.mu.Lock()
	defer m.mu.Unlock()
	// Under contention most merged commits are rejected, and each rejection costs all its callers a second commit. So
	// the next transactions commit alone, twice as many after each rejection.
	if c.err == nil {
		l.pause = max(l.pause/2, pauseMin)
	} else {
		l.skip, l.pause = l.pause, min(2*l.pause, pauseMax)
	}
	return c
}

// mergeAcks returns the acknowledgements of a batch. It must keep duplicates, so that the queue rejects the commit: of two
// transactions that acknowledge the same job, only one may be stored.
func mergeAcks(batch []*member) []engine.Acks {
	if len(batch[0].Item.acks) == 0 {
		return nil
	}
	all := batch[0].Item.acks[0]
	all.List = make([]queue.Ack, 0, len(batch))
	for _, in := range batch {
		all.List = append(all.List, in.Item.acks[0].List...)
	}
	slices.SortFunc(all.List, func(a, b queue.Ack) int { return cmp.Compare(a.First, b.First) })
	return []engine.Acks{all}
}

// firstContext returns a context that ends as the first context of a batch does: by a deadline, or by cancellation.
// If none of them can end, neither can the result, which spares the commit a goroutine.
func firstContext(batch []*member) (first context.Context, stop func()) {
	var deadline time.Time
	canEnd := false
	for _, in := range batch {
		if d, ok := in.Item.ctx.Deadline(); ok && (deadline.IsZero() || d.Before(deadline)) {
			deadline = d
		}
		canEnd = canEnd || in.Item.ctx.Done() != nil
	}
	if !canEnd {
		return context.Background(), func() {}
	}
	var cancel context.CancelFunc
	if deadline.IsZero() {
		first, cancel = context.WithCancel(context.Background())
	} else {
		first, cancel = context.WithDeadline(context.Background(), deadline)
	}
	stops := make([]func() bool, 0, len(batch))
	var last <-chan struct{} // callers often share a context
	for _, in := range batch {
		if done := in.Item.ctx.Done(); done != nil && done != last {
			last, stops = done, append(stops, context.AfterFunc(in.Item.ctx, func() {
				if deadline.IsZero() || time.Now().Before(deadline) { // otherwise first is about to end with the right error
					cancel()
				}
			}))
		}
	}
	return first, func() {
		for _, stop := range stops {
			stop()
		}
		cancel()
	}
}
