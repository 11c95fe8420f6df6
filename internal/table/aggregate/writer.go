package aggregate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

const (
	// A batch has from rowsFirst to rowsMax rows, so that they take about commitBytes. It collects records for batchTime at most.
	rowsFirst, rowsMax = 64, 40_000
	commitBytes        = txbuf.BytesMax / 4 * 3
	batchTime          = time.Second
	// Missing rows are read once unreadMax of them are needed, or the records that wait for them have waitingBytesMax.
	unreadMax, waitingBytesMax = 16_384, 4 << 20
	// fetchBytesMax is read from one partition at a time, if there are few. The records of a partition tend to share rows.
	fetchBytesMax = 16 << 20
	// decodeAheadMin is the least number of records for which a second core pays.
	decodeAheadMin = 64
	// overdueAfter is how long, beyond its interval, an aggregate that does not catch up is still read. It allows for a restart.
	overdueAfter = 15 * time.Second
	// diskFullRetry is how long the writer waits after a full disk has rejected a commit.
	diskFullRetry = time.Second
	// failureBytesMax limits the stored text of a failure.
	failureBytesMax = 1000
)

var (
	// errIdle ends a batch when the consumer would block.
	errIdle = errors.New("no record is available")
	// errRowsTooLarge ends a batch whose stored rows could not be written again.
	errRowsTooLarge = errors.New("the rows are too large for a transaction")
	// errHalve ends a batch of several records, of which one has failed or which are too much for one transaction.
	errHalve = errors.New("the batch must be smaller")
	// errResample makes the writer load its sample again.
	errResample = errors.New("the sample may be outdated")
	// errDiskFull has no numbers, so that it is stored only once.
	errDiskFull = fmt.Errorf("%w; the aggregate continues once there is space", storetype.ErrDiskFull)
)

// recordError is the failure of the program's functions or codecs for a record. Err names the record.
type recordError struct {
	partition int32
	offset    base.Offset
	err       error
}

func (e *recordError) Error() string { return e.err.Error() }
func (e *recordError) Unwrap() error { return e.err }

// failureOf returns the stored form of an error: its first line, without the stack of a panic.
func failureOf(err error) aggregatestate.Failure {
	text, _, _ := strings.Cut(err.Error(), "\n")
	f := aggregatestate.Failure{Text: strings.ToValidUTF8(text[:min(len(text), failureBytesMax)], "?"), Offset: -1, DiskFull: err == errDiskFull}
	if e, ok := errors.AsType[*recordError](err); ok {
		f.Partition, f.Offset = e.partition, e.offset
	}
	return f
}

// writer is the state of one term as the writer.
type writer struct {
	*session
	position aggregatestate.Stored
	sample   sample
	tableEnd base.Offset   // above the rows of all earlier commits
	backlog  []base.Offset // the ends of the source at the start
	batch    batch         // of the current step
	limit    int           // of the rows in a batch
	// suspects is the number of records after the position among which a batch has failed, or 0.
	//
	// A failed batch is discarded, and need not show which record is the cause: a row that cannot be encoded may have been
	// spoiled by any of its records. So the next batch takes half of the suspects. It is either committed, or halves them again.
	// That ends with a batch of the one record that fails, after about twice the work of the first batch.
	suspects int
	// isIdle is set if the writer has found no further record, and has not renewed currentUntil since.
	isIdle       bool
	currentUntil int64 // for the next position
	passesGaps   bool  // see checkStreams
}

// renew extends currentUntil if the writer has been idle until now.
func (w *writer) renew() {
	if w.isIdle {
		w.currentUntil = w.env.Tables.Now().Add(w.opts.Interval + overdueAfter).UnixMilli()
	}
	w.isIdle = false
}

// write folds the source into the rows until ctx ends or the writer fails.
func (s *session) write(ctx context.Context) error {
	defer s.env.Callouts.Enter(s.Aggregate)()
	w := &writer{session: s, limit: rowsFirst}
	err := w.resume(ctx)
	for ctx.Err() == nil {
		_, isOfRecord := errors.AsType[*recordError](err) // a function may return any error
		switch {
		case err == nil || err == errHalve:
			err = w.follow(ctx)
		case err == errResample, !isOfRecord && errors.Is(err, update.ErrConflict): // or another process has changed the position
			err = w.resume(ctx)
		case err == errStreamGaps:
			err = w.checkStreams(ctx)
		case err == errDiskFull:
			err = w.pauseForSpace(ctx)
		case s.isTemporary(err):
			return err
		default:
			w.report(ctx, err)
			return err
		}
	}
	return ctx.Err()
}

// pauseForSpace reports a full disk. The writer keeps its role, because every other process would meet the same.
func (w *writer) pauseForSpace(ctx context.Context) (err error) {
	w.report(ctx, errDiskFull)
	if err := base.Sleep(ctx, base.SystemClock{}, diskFullRetry); err != nil {
		return err
	}
	w.backlog, err = w.env.Topics.Ends(ctx, w.opts.Source) // to have covered the old one must not clear the failure
	return err
}

// report stores a failure in the position.
func (w *writer) report(ctx context.Context, failure error) {
	p, err := w.load(ctx)
	if f := failureOf(failure); err == nil && p.TableID != "" && p.Failure != f {
		isOwn := p.At == w.position.At
		failed := p.Position
		failed.Failure = f
		p, _, err = w.store(ctx, w.opts.Version, p, &failed, nil, nil)
		if isOwn { // otherwise the next commit must conflict, and so check the other writer's work
			w.position = p
		}
	}
	if err != nil {
		w.env.Logger.Debug("storing the failure failed", "err", err) // this process still reports it
	}
	w.failedAt = p.At
}

// resume loads and checks what the writer continues from.
func (w *writer) resume(ctx context.Context) error {
	v, err := w.loadVerified(ctx)
	if err != nil {
		return err
	}
	w.position, w.sample, w.suspects = v.Stored, v.sample, 0
	w.isIdle, w.currentUntil = false, max(1, v.CurrentUntil) // the rows of release 0.7.0 are of an unknown age
	if v.adopted {                                           // the next release then needs no AllowChangedFunctions
		w.position, _, err = w.store(ctx, w.opts.Version, v.Stored, &v.Position, &v.sample, nil)
		if err != nil {
			return err
		}
	}
	w.tableEnd, err = w.rows.Topic.Partitions()[0].End(ctx, false)
	if err != nil {
		return err
	}
	w.backlog, err = w.env.Topics.Ends(ctx, w.opts.Source)
	return err
}

// follow commits batches from the position on, until an error.
func (w *writer) follow(ctx context.Context) error {
	var c *consume.Consumer
	o := consume.DefaultOptions()
	o.FetchBytes = w.env.Memory.Scale(min(fetchBytesMax, max(o.FetchBytes, 4*fetchBytesMax/len(w.backlog))))
	o.RejectGaps = !w.passesGaps && !w.opts.AllowMissingHistory
	o.BeforeWait = func(context.Context) error {
		if next, _ := w.advanced(c); !sameProgress(&next, &w.position.Position) { // perhaps only past markers
			return errIdle
		}
		return nil
	}
	o.BeforeRun = func(run []engine.Record) {
		if len(run) >= decodeAheadMin && w.limit >= len(run) && w.suspects == 0 { // a small batch would discard most of them
			w.batch.decodeAhead(run)
		}
	}
	c = consume.New(w.env.Env.Env, o)
	defer c.Close()
	err := c.AssignTopic(w.opts.Source.Name, nil, consume.Start{Offset: func(_ context.Context, p *catalog.Partition, _ bool) (base.Offset, error) {
		return w.position.Next(int(p.Number)), w.opts.Source.Err()
	}})
	for err == nil {
		err = w.step(ctx, c)
	}
	return err
}

// advanced returns the position that the consumer has reached, and whether it knows of further records.
func (w *writer) advanced(c *consume.Consumer) (next aggregatestate.Position, behind bool) {
	next = w.position.Position
	next.Partitions = slices.Clone(next.Partitions)
	moved := false
	behind = c.Positions(func(partition int32, at base.Offset) {
		if at <= next.Next(int(partition)) {
			return
		}
		next.Extend(int(partition) + 1)
		next.Partitions[partition].Next, moved = at, true
	})
	caughtUp := next.Covers(w.backlog)
	if f := next.Failure; caughtUp || moved && next.Next(int(f.Partition)) > f.Offset {
		next.Failure = aggregatestate.Failure{}
	}
	next.Built = next.Built || caughtUp
	w.isIdle = caughtUp && !behind
	return next, behind
}

func sameProgress(a, b *aggregatestate.Position) bool {
	return a.Built == b.Built && a.Failure == b.Failure && slices.Equal(a.Partitions, b.Partitions)
}

// step collects and commits one batch. If that has caught up, it lets the records of the next one accumulate.
func (w *writer) step(ctx context.Context, c *consume.Consumer) error {
	if time.Since(w.sample.loaded) >= resampleEvery {
		return errResample
	}
	s := w.newStep()
	behind, err := s.run(ctx, c)
	_, isOfRecord := errors.AsType[*recordError](err)
	switch {
	case (isOfRecord || err == errRowsTooLarge) && s.count > 1:
		w.suspects = s.count
		return errHalve
	case !isOfRecord && errors.Is(err, storetype.ErrDiskFull):
		w.suspects = s.count // so that the attempts soon cost little
		return errDiskFull
	case err != nil:
		return err
	}
	w.suspects = max(0, w.suspects-s.count)
	if behind {
		return nil
	}
	return base.Sleep(ctx, base.SystemClock{}, w.opts.Interval)
}
