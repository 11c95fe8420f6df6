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
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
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
	// failureBytesMax limits the stored text of a failure.
	failureBytesMax = 1000
)

var (
	// errIdle ends a batch when the consumer would block.
	errIdle = errors.New("no record is available")
	// errRowsTooLarge ends a batch whose stored rows could not be written again.
	errRowsTooLarge = errors.New("the rows are too large for a transaction")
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
	f := aggregatestate.Failure{Text: strings.ToValidUTF8(text[:min(len(text), failureBytesMax)], "?"), Offset: -1}
	if e, ok := errors.AsType[*recordError](err); ok {
		f.Partition, f.Offset = e.partition, e.offset
	}
	return f
}

// writer is the state of one term as the writer.
type writer struct {
	*session
	position stored
	tableEnd base.Offset   // above the rows of all earlier commits
	backlog  []base.Offset // the ends of the source at the start
	batch    batch         // of the current step
	limit    int           // of the rows in a batch
	// bad has the first record of each partition that is known to fail.
	bad map[int32]*recordError
}

// write folds the source into the rows until ctx ends or the writer fails.
func (s *session) write(ctx context.Context) error {
	defer s.env.Callouts.Enter(s.Aggregate)()
	w := &writer{session: s, limit: rowsFirst, bad: make(map[int32]*recordError)}
	for {
		err := w.follow(ctx)
		failed, isOfRecord := errors.AsType[*recordError](err)
		switch {
		case ctx.Err() != nil || s.isTemporary(err):
			return err
		case isOfRecord && w.bad[failed.partition] != failed:
			// A failed fold may have changed some rows of the batch. The next batch ends before that record.
			w.bad[failed.partition] = failed
		case !isOfRecord && errors.Is(err, update.ErrConflict): // another writer has committed
		case !isOfRecord && w.limit > 1 && (err == errRowsTooLarge || produce.IsTooLarge(err)):
			w.limit /= 2
		default:
			w.report(ctx, err)
			return err
		}
	}
}

// report stores a failure in the position.
func (w *writer) report(ctx context.Context, failure error) {
	p, err := w.load(ctx)
	if f := failureOf(failure); err == nil && p.TableID != "" && p.Failure != f {
		p.Failure = f
		p.at, _, err = w.store(ctx, w.opts.Version, p.at, p.Encode(), nil)
	}
	if err != nil {
		w.env.Logger.Debug("storing the failure failed", "err", err) // this process still reports it
	}
	w.failedAt = p.at
}

// follow commits batches from the stored position on, until an error.
func (w *writer) follow(ctx context.Context) (err error) {
	w.position, err = w.loadVerified(ctx)
	if err == nil && w.position.replaced { // the next release then needs no AllowChangedFunctions
		w.position.at, _, err = w.store(ctx, w.opts.Version, w.position.at, w.position.Encode(), nil)
	}
	if err != nil {
		return err
	}
	w.tableEnd, err = w.rows.Topic.Partitions()[0].End(ctx, false)
	if err != nil {
		return err
	}
	w.backlog, err = w.env.Topics.Ends(ctx, w.opts.Source)
	if err != nil {
		return err
	}
	var c *consume.Consumer
	o := consume.DefaultOptions()
	o.FetchBytes = w.env.Memory.Scale(min(fetchBytesMax, max(o.FetchBytes, 4*fetchBytesMax/len(w.backlog))))
	o.RejectGaps = !w.opts.AllowMissingHistory
	o.BeforeWait = func(context.Context) error {
		if next, _ := w.advanced(c); !sameProgress(&next, &w.position.Position) { // perhaps only past markers
			return errIdle
		}
		return nil
	}
	o.BeforeRun = func(run []engine.Record) {
		if len(run) >= decodeAheadMin && w.limit >= len(run) { // a small batch would discard most of them
			w.batch.decodeAhead(run)
		}
	}
	c = consume.New(w.env.Env.Env, o)
	defer c.Close()
	err = c.AssignTopic(w.opts.Source.Name, nil, consume.Start{Offset: func(_ context.Context, p *catalog.Partition, _ bool) (base.Offset, error) {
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
		next.Partitions = append(next.Partitions, make([]aggregatestate.Progress, max(0, int(partition)+1-len(next.Partitions)))...)
		next.Partitions[partition].Next, moved = at, true
	})
	caughtUp := next.Covers(w.backlog)
	if f := next.Failure; caughtUp || moved && next.Next(int(f.Partition)) > f.Offset {
		next.Failure = aggregatestate.Failure{}
	}
	next.Built = next.Built || caughtUp
	return next, behind
}

func sameProgress(a, b *aggregatestate.Position) bool {
	return a.Built == b.Built && a.Failure == b.Failure && slices.Equal(a.Partitions, b.Partitions)
}

// step collects and commits one batch. If that has caught up, it lets the records of the next one accumulate.
func (w *writer) step(ctx context.Context, c *consume.Consumer) error {
	s := &step{writer: w, last: make(map[int32]*engine.Record), expiry: expiry{clock: w.env.Guard.Read(), horizon: w.position.Expired}}
	s.batch = w.opts.Folder.newBatch(&s.expiry)
	if err := s.collect(ctx, c); err != nil {
		return err
	}
	next, behind := w.advanced(c) // records that arrive from now on are no backlog
	if err := s.readRows(ctx); err != nil {
		return err
	}
	if !sameProgress(&next, &w.position.Position) {
		if err := s.commit(ctx, next); err != nil {
			return err
		}
	}
	if s.stopped != nil || behind {
		return s.stopped
	}
	return base.Sleep(ctx, base.SystemClock{}, w.opts.Interval)
}

// step is the state of one batch.
type step struct {
	*writer
	expiry    expiry
	last      map[int32]*engine.Record // by partition
	skipped   int64
	readBytes int
	stopped   error // of the record before which the batch has ended
}

// collect adds records to the batch, until it is full or none is available.
func (s *step) collect(ctx context.Context, c *consume.Consumer) error {
	var began time.Time
	var last *engine.Record
	count := 0
	for r, err := range c.Records(ctx) {
		if err == errIdle {
			break
		} else if err != nil {
			if err := s.skipDeleted(c, err); err != nil {
				return err
			}
			continue
		}
		if bad := s.bad[r.Partition]; bad != nil && bad.offset == r.Offset {
			s.stopped = bad
			if err := c.Seek(base.TopicPartition{Topic: r.Topic, Partition: r.Partition}, r.Offset); err != nil {
				return err
			}
			break
		}
		if last == nil || last.Partition != r.Partition {
			last = new(engine.Record)
			s.last[r.Partition] = last
		}
		*last = *r
		counted, err := s.batch.add(r)
		if !counted {
			s.skipped++
		}
		rows, unread, waitingBytes := s.batch.size()
		if err == nil && (unread >= unreadMax || waitingBytes >= waitingBytesMax) {
			err = s.readRows(ctx)
		}
		if err != nil {
			return err
		}
		if count++; count == 1 {
			began = time.Now()
		}
		if rows >= s.limit || count%16 == 0 && time.Since(began) >= batchTime {
			break
		}
	}
	return nil
}

// skipDeleted explains an error of the consumer, or moves past deleted records if that is allowed.
func (s *step) skipDeleted(c *consume.Consumer, err error) error {
	const remedy = "set AggregateConfig.AllowMissingHistory to continue without them"
	if _, ok := errors.AsType[*consume.GapError](err); ok {
		return fmt.Errorf("%w: %w; %s", ErrMissingHistory, err, remedy)
	}
	gap, ok := errors.AsType[*engine.OffsetOutOfRangeError](err)
	switch {
	case !ok:
		return err
	case gap.Offset > gap.LogStart:
		return errTorn
	case !s.opts.AllowMissingHistory:
		return fmt.Errorf("%w: offsets %d to %d of topic %q partition %d are deleted; %s", ErrMissingHistory, gap.Offset, gap.LogStart-1, gap.Topic, gap.Partition, remedy)
	}
	s.env.Logger.Warn("aggregate continues without deleted records", "topic", gap.Topic, "partition", gap.Partition, "offset", gap.Offset, "to", gap.LogStart)
	s.skipped += int64(gap.LogStart - gap.Offset)
	return c.Seek(base.TopicPartition{Topic: gap.Topic, Partition: gap.Partition}, gap.LogStart)
}

// readRows reads the rows that the batch lacks, and folds the records that have waited for them.
func (s *step) readRows(ctx context.Context) error {
	keys := s.batch.unreadKeys()
	if len(keys) == 0 {
		return nil
	}
	rows, err := s.rows.GetMany(ctx, keys, table.Stored)
	if err != nil {
		return err
	}
	for i := range rows {
		s.readBytes += len(rows[i].Value)
	}
	if s.readBytes > 2*txbuf.BytesMax && s.limit > 1 {
		return errRowsTooLarge
	}
	s.expiry.clock = s.env.Guard.Read() // later than the deletion of any row that is missing
	return s.batch.load(rows)
}

// commit stores the batch with its position.
func (s *step) commit(ctx context.Context, next aggregatestate.Position) error {
	if err := s.checkSource(); err != nil {
		return err
	}
	records, written, err := s.batch.records(s.name)
	if err != nil {
		return err
	}
	for partition, r := range s.last {
		p := &next.Partitions[partition]
		p.Read, p.Sum, p.Folded = r.Offset+1, checksum(r), s.sample(r)
	}
	if len(records) > 0 {
		next.Wrote, next.Wrote.From = written, s.tableEnd
	}
	next.Expired, next.Skipped = s.expiry.nextHorizon(), next.Skipped+s.skipped
	rows, _, _ := s.batch.size()
	at, lastRow, err := s.store(ctx, s.opts.Version, s.position.at, next.Encode(), records)
	if produce.IsTooLarge(err) && s.limit == 1 { // only the last record has changed rows
		return s.batch.blameLast(err)
	} else if produce.IsTooLarge(err) {
		s.limit = min(s.limit, max(2, rows))
	}
	if err != nil {
		return err
	}
	if next.Built && !s.position.Built {
		s.env.Logger.Info("aggregate has caught up with its source")
	}
	s.position = stored{Position: next, at: at}
	if len(records) > 0 {
		bytes := 0
		for i := range records {
			bytes += len(records[i].Key) + len(records[i].Value) + 12 + 32*len(records[i].Headers)
		}
		s.tableEnd, s.limit = lastRow+1, min(rowsMax, 4*s.limit, 1+int(int64(len(records))*commitBytes/int64(bytes)))
	}
	return nil
}
