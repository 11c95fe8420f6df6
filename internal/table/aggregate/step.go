package aggregate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// step is the state of one batch.
type step struct {
	*writer
	expiry      expiry
	count       int                      // of the records
	last        map[int32]*engine.Record // by partition
	nextSample  sample
	chosen      map[int]*engine.Record // for nextSample, by slot
	chosenBytes int
	skipped     int64
	readBytes   int
}

func (w *writer) newStep() *step {
	s := &step{writer: w, expiry: expiry{clock: w.env.Guard.Read(), horizon: w.position.Expired},
		last: make(map[int32]*engine.Record), nextSample: w.sample.clone(), chosen: make(map[int]*engine.Record)}
	w.batch = w.opts.Folder.newBatch(&s.expiry)
	return s
}

// run collects and commits the batch, and reports whether the source has further records.
func (s *step) run(ctx context.Context, c *consume.Consumer) (behind bool, _ error) {
	if err := s.collect(ctx, c); err != nil {
		return false, err
	}
	next, behind := s.advanced(c) // records that arrive from now on are no backlog
	s.renew()
	next.CurrentUntil = s.currentUntil
	if err := s.readRows(ctx); err != nil {
		return false, err
	}
	if sameProgress(&next, &s.position.Position) {
		return behind, nil
	}
	return behind, s.commit(ctx, next)
}

// collect adds records to the batch, until it is full or none is available.
func (s *step) collect(ctx context.Context, c *consume.Consumer) error {
	var began time.Time
	var last *engine.Record
	for r, err := range c.Records(ctx) {
		if err == errIdle {
			break
		} else if err != nil {
			if err := s.skipDeleted(c, err); err != nil {
				return err
			}
			continue
		}
		s.renew() // before the fold, which may be slow
		if last == nil || last.Partition != r.Partition {
			last = new(engine.Record)
			s.last[r.Partition] = last
		}
		*last = *r
		if err := s.add(ctx, r); err != nil {
			return err
		}
		if s.count == 1 {
			began = time.Now()
		}
		rows, _, _ := s.batch.size()
		hasHalf := s.suspects > 0 && s.count >= s.suspects/2
		isOld := s.count%16 == 0 && time.Since(began) >= batchTime
		if rows >= s.limit || hasHalf || isOld {
			break
		}
	}
	return nil
}

func (s *step) add(ctx context.Context, r *engine.Record) error {
	s.count++
	counted, err := s.batch.add(r)
	if err != nil {
		return err
	}
	if !counted {
		s.skipped++
		return nil
	}
	if slot, ok := s.nextSample.offer(r.Partition, r.Offset); ok {
		s.chosen[slot] = clone(r)
		s.chosenBytes += len(r.Key) + len(r.Value)
	}
	if s.chosenBytes >= waitingBytesMax {
		s.sampleChosen()
	}
	if _, unread, waitingBytes := s.batch.size(); unread >= unreadMax || waitingBytes >= waitingBytesMax {
		return s.readRows(ctx)
	}
	return nil
}

// sampleChosen applies the functions to the chosen records. It is put off, because most of them are soon replaced by others.
func (s *step) sampleChosen() {
	s.nextSample.put(s.opts.Folder, s.chosen)
	clear(s.chosen)
	s.chosenBytes = 0
}

// allowMissingHistory is the remedy for ErrMissingHistory.
const allowMissingHistory = "set AggregateConfig.AllowMissingHistory to continue without them"

// skipDeleted explains an error of the consumer, or moves past deleted records if that is allowed.
func (s *step) skipDeleted(c *consume.Consumer, err error) error {
	if _, ok := errors.AsType[*consume.GapError](err); ok {
		if s.opts.Source.HasStreams() {
			return errStreamGaps
		}
		return fmt.Errorf("%w: %w; %s", ErrMissingHistory, err, allowMissingHistory)
	}
	gap, ok := errors.AsType[*engine.OffsetOutOfRangeError](err)
	switch {
	case !ok:
		return err
	case gap.Offset > gap.LogStart:
		return errTorn
	case !s.opts.AllowMissingHistory:
		return fmt.Errorf("%w: offsets %d to %d of topic %q partition %d are deleted; %s", ErrMissingHistory, gap.Offset, gap.LogStart-1, gap.Topic, gap.Partition, allowMissingHistory)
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
	if s.readBytes > 2*txbuf.BytesMax && s.count > 1 {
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
		p.Read, p.Sum = r.Offset+1, checksum(r)
	}
	if len(records) > 0 {
		next.Wrote, next.Wrote.From = written, s.tableEnd
	}
	next.Expired = s.expiry.nextHorizon()
	next.Skipped += s.skipped
	next.Late += s.batch.lateRecords()
	if !next.Paged && len(next.Partitions) > aggregatestate.UnpagedMax {
		next.Paged, err = s.allReadPages(ctx)
		if err != nil {
			return err
		}
	}
	var changedSample *sample
	s.sampleChosen()
	s.nextSample.removeUnknown()
	if !slices.Equal(s.nextSample.Records, s.sample.Records) {
		changedSample = &s.nextSample
	}
	stored, lastRow, err := s.store(ctx, s.opts.Version, s.position, &next, changedSample, records)
	if produce.IsTooLarge(err) {
		return s.batch.tooLarge()
	} else if err != nil {
		return err
	}
	if next.Built && !s.position.Built {
		s.env.Logger.Info("aggregate has caught up with its source")
	}
	s.position, s.sample = stored, s.nextSample
	if len(records) > 0 {
		s.tableEnd = lastRow + 1
		s.limit = min(rowsMax, 4*s.limit, rowsPerCommit(records))
	}
	return nil
}

// rowsPerCommit returns how many rows of the same average size take commitBytes.
func rowsPerCommit(rows []engine.Record) int {
	var bytes int64
	for i := range rows {
		bytes += int64(len(rows[i].Key) + len(rows[i].Value) + 12 + 32*len(rows[i].Headers))
	}
	return 1 + int(int64(len(rows))*commitBytes/bytes)
}

// allReadPages reports whether the position may get pages, which would stop a process of release 0.7.0.
func (s *session) allReadPages(ctx context.Context) (bool, error) {
	g, err := s.env.GroupAdmin.Describe(ctx, s.name)
	isOld := func(m coordinator.MemberDescription) bool { return m.ClientID != clientID }
	return !slices.ContainsFunc(g.Members, isOld), err
}
