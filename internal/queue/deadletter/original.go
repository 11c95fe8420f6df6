package deadletter

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/consume"
)

// renewInterval is a third of the duration of a redrive's locks.
const renewInterval = 10 * time.Second

// A refusal is a reason for which a dead letter stays. It matches queue.ErrJobState.
type refusal string

const (
	errNoRecord refusal = "it has no copy of its record, and the record was not found in the topic; " + produceAgain
	errTooLarge refusal = "its record exceeds 4 MiB; " + produceAgain

	produceAgain = "produce the job again if you need it, and discard the dead letter"
)

func (r refusal) Error() string { return string(r) }

func (r refusal) Unwrap() error { return queue.ErrJobState }

// readOriginal completes a job whose letter has no copy of its record.
func (r *redrive) readOriginal(ctx context.Context, j *job, letter engine.Record) error {
	low, end, err := j.home.LeaderBounds(ctx)
	if err != nil {
		return err
	}
	recreated := string(header(letter, topicIDHeader)) != j.home.Topic.ID.String() // the offset belongs to another record
	if recreated || j.id.Offset >= end {
		return errNoRecord
	}
	err = errNoRecord
	if j.id.Offset >= low {
		err = r.readRecord(ctx, j)
	}
	if !j.home.Topic.HasStreams() || !slices.ContainsFunc(letter.Headers, isEventHeader) {
		return err
	}
	// A deleted event must not run after the job of its deletion. It stays in the log until a compaction, so a record that was
	// found proves nothing. A missing one counts as deleted, although a salvage may have lost it: it cannot run in either case.
	isDeleted := errors.Is(err, errNoRecord)
	if err == nil {
		isDeleted, err = r.m.o.IsDeletedEvent(ctx, j.home, j.record.Key)
	}
	if isDeleted {
		j.home = nil
		return nil
	}
	return err
}

// readRecord sets the record of a job, or returns errNoRecord.
func (r *redrive) readRecord(ctx context.Context, j *job) error {
	opts := consume.DefaultOptions()
	opts.FetchBytes = 1
	c := consume.New(r.m.o.Consumers, opts)
	defer c.Close()
	if _, err := c.Assign(j.home, j.id.Offset); err != nil {
		return err
	}
	for record, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		if record.Offset != j.id.Offset {
			break
		}
		j.setRecord(record.Key, record.Value, record.Headers)
		return r.renew(ctx)
	}
	return errNoRecord
}

// renew keeps the held letters from returning while their records are read. A lock that is already lost fails the commit.
func (r *redrive) renew(ctx context.Context) error {
	now := r.m.steady()
	if now.Sub(r.renewed) < renewInterval {
		return nil
	}
	r.renewed = now
	req := sharetype.Request{Request: queue.Request{Member: r.member}}
	for i := range r.held {
		req.Acks = append(req.Acks, ackOf(&r.held[i], queue.Renew))
	}
	leader, err := r.m.o.Queues.Share(r.p.At, queueadmin.RedriveGroup(r.group))
	if err == nil {
		_, err = leader.Exchange(ctx, req)
	}
	return r.p.MapError(err)
}
