package deadletter

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/tx/update"
)

const (
	// conflictsMax limits the commits to a compacted partition that fail because another producer was faster.
	conflictsMax = 64
	// conflictPause is the pause after such a commit.
	conflictPause = 5 * time.Millisecond
	// renewInterval is a third of the duration of a redrive's locks.
	renewInterval = 10 * time.Second
)

// A refusal is a reason for which a dead letter stays. It matches queue.ErrJobState.
type refusal string

const (
	errNoRecord refusal = "it has no copy of its record, and the record was not found in the topic; produce the job again if you need it, " +
		"and discard the dead letter"
	errOutdated refusal = "its key has since been changed or deleted; discard the dead letter, " + orOverwrite
	errBusy     refusal = "its compacted partition is written too often to rule out a newer value of its key; try again, " + orOverwrite

	orOverwrite = `or send it anyway with JobSelection.Key and Overwrite ("leat queue run QUEUE --state dead --key KEY --overwrite")`
)

func (r refusal) Error() string { return string(r) }

func (r refusal) Unwrap() error { return queue.ErrJobState }

// readOriginal completes a job whose letter has no copy of its record. topicID is that of the letter's header.
func (r *redrive) readOriginal(ctx context.Context, j *job, topicID string) error {
	if topicID != j.home.Topic.ID.String() { // in a recreated topic, the offset belongs to another record
		return errNoRecord
	}
	var missing error = errNoRecord
	_, err := r.read(ctx, j.home, j.id.Offset, 1, func(record *engine.Record) bool {
		if record.Offset == j.id.Offset {
			j.record.Key, j.record.Value = record.Key, record.Value
			j.record.Headers = slices.DeleteFunc(slices.Clone(record.Headers), r.m.isPendingDelay)
			missing = nil
		}
		return false
	})
	if err != nil {
		return err
	}
	return missing
}

// checkRow returns errOutdated if a job would change a table's row. The commit fails if the row changes meanwhile.
func (r *redrive) checkRow(ctx context.Context, tx *update.Tx, j *job) error {
	if r.overwrite || !j.home.Topic.Config().Table {
		return nil
	}
	t, err := r.m.o.Updates.Tables.Open(ctx, j.home.Topic)
	if err != nil {
		return err
	}
	row, exists, err := tx.GetRow(t, j.record.Key, false)
	if err != nil {
		return err
	}
	if exists && sameContent(&row, &j.record) || !exists && j.record.Value == nil {
		return nil
	}
	return errOutdated
}

// sameContent reports whether two records of a key are equal, apart from the headers that only steer queues.
func sameContent(a, b *engine.Record) bool {
	own := func(r *engine.Record) []recordbatch.RecordHeader {
		return slices.DeleteFunc(slices.Clone(r.Headers), func(h recordbatch.RecordHeader) bool {
			return h.Key == queue.OnlyGroupHeader || h.Key == queue.NotBeforeHeader
		})
	}
	sameHeader := func(a, b recordbatch.RecordHeader) bool { return a.Key == b.Key && bytes.Equal(a.Value, b.Value) }
	return (a.Value == nil) == (b.Value == nil) && bytes.Equal(a.Value, b.Value) && slices.EqualFunc(own(a), own(b), sameHeader)
}

// A history follows a compacted partition that is not a table, from its oldest job on. Such a partition has no index,
// so only its records tell whether a key still has the value of a job.
type history struct {
	home  *catalog.Partition
	jobs  []*job
	byKey map[string][]*job
	// current has the jobs that equal the last record of their key before the offset next.
	current map[*job]bool
	next    base.Offset
	last    base.Offset // of the last committed record that is known
}

func needsHistory(p *catalog.Partition) bool {
	cfg := p.Topic.Config()
	return cfg.CleanupPolicy.Compacts() && !cfg.Table
}

// addToHistory adds a job to the history of its partition, which it appends if it is missing.
func addToHistory(all []*history, j *job) []*history {
	i := slices.IndexFunc(all, func(h *history) bool { return h.home == j.home })
	if i < 0 {
		i = len(all)
		all = append(all, &history{home: j.home, byKey: make(map[string][]*job), current: make(map[*job]bool), next: j.id.Offset, last: base.NoOffset})
	}
	h, key := all[i], string(j.record.Key)
	h.jobs, h.byKey[key], h.next = append(h.jobs, j), append(h.byKey[key], j), min(h.next, j.id.Offset)
	return all
}

func (h *history) observe(record *engine.Record) bool {
	for _, j := range h.byKey[string(record.Key)] {
		h.current[j] = sameContent(record, &j.record)
	}
	h.last = max(h.last, record.Offset)
	return true
}

// sendCurrent sends the jobs of a compacted partition whose keys still have their values, and leaves the others.
//
// A producer may write a key right after its last record was read. The commit therefore expects that the partition
// has not grown. If it has, sendCurrent reads the new records and decides again.
func (r *redrive) sendCurrent(ctx context.Context, h *history, jobs []*job) (err error) {
	for range conflictsMax {
		h.next, err = r.read(ctx, h.home, h.next, consume.DefaultOptions().FetchBytes, h.observe)
		if err != nil {
			return err
		}
		var current []*job
		for _, j := range jobs {
			if h.current[j] {
				current = append(current, j)
			} else {
				r.leave(j, errOutdated)
			}
		}
		jobs = current
		if len(jobs) == 0 || h.last < h.next { // otherwise an open transaction hides committed records
			err = r.commit(ctx, jobs, func(tx *update.Tx) error { return tx.ExpectPartition(h.home.Name(), h.last) })
			conflict, ok := errors.AsType[*update.ConflictError](err)
			if !ok {
				return err
			}
			h.last = conflict.Actual
		}
		if err := base.Sleep(ctx, base.SystemClock{}, conflictPause); err != nil {
			return err
		}
	}
	for _, j := range jobs {
		r.leave(j, errBusy)
	}
	return nil
}

// read passes the committed records of p from an offset on to visit, until visit returns false or the partition ends.
// It returns the offset at which to continue.
func (r *redrive) read(ctx context.Context, p *catalog.Partition, from base.Offset, fetchBytes int, visit func(*engine.Record) bool) (base.Offset, error) {
	low, end, err := p.LeaderBounds(ctx)
	if err != nil {
		return 0, err
	}
	opts := consume.DefaultOptions()
	opts.FetchBytes = fetchBytes
	c := consume.New(r.m.o.Consumers, opts)
	defer c.Close()
	cursor, err := c.Assign(p, min(max(from, low), end))
	if err != nil {
		return 0, err
	}
	for record, err := range c.RecordsToEnd(ctx) {
		if err == nil {
			err = r.renew(ctx)
		}
		if err != nil {
			return 0, err
		}
		if !visit(record) {
			break
		}
	}
	return cursor.Position(), nil
}

// renew keeps the held letters from returning while a long partition is read. A lock that is already lost fails the commit.
func (r *redrive) renew(ctx context.Context) error {
	now := r.m.steady()
	if now.Sub(r.renewed) < renewInterval {
		return nil
	}
	r.renewed = now
	req := share.Request{Request: queue.Request{Member: r.member}}
	for i := range r.held {
		req.Acks = append(req.Acks, ackOf(&r.held[i], queue.Renew))
	}
	leader, err := r.m.o.Queues.Share(r.p.At, queueadmin.RedriveGroup(r.group))
	if err == nil {
		_, err = leader.Exchange(ctx, req)
	}
	return r.p.MapError(err)
}
