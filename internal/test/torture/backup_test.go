package torture

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/testenv"
)

// backupWithin is the time limit for a backup that is disturbed by a fault.
const backupWithin = 90 * time.Second

// backup backs up the cluster through one node, under load and during another fault, and checks the
// backup against the history: it must contain everything acknowledged before it began.
func (r *torture) backup() {
	id := r.randomNode()
	r.copies++
	dir := fmt.Sprintf("/copy-%d", r.copies)
	var checkQueue func(context.Context, *leat.Log) error
	for range 1 + r.rng.IntN(2) { // the second backup is incremental
		if node := r.c.Node(id); r.rng.IntN(2) == 0 {
			wait := r.disturb(r.powerFailure(id, 100))
			_ = r.admin(node, "start a backup to "+dir, func() error { return node.Checkpoint(r.ctx, dir) })
			wait()
		}
		wait := r.disturb(r.disturbance(id))
		checkQueue = r.queue.BeginBackup()
		begun, err := r.checkpoint(id, dir)
		wait()
		if err != nil {
			r.t.Fatalf("invariant 19: a copy of the cluster by node %d: not within %v: %v", id, backupWithin, err)
		}
		r.copied = begun
		r.hold(300)
	}
	disk := r.c.Disk(id).FS()
	r.readCopy(seam.With(leat.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler), RetentionCheckInterval: -1, CompactionInterval: -1}, seam.Machine{FS: disk}), checkQueue)
	if err := disk.RemoveAll(dir); err != nil {
		r.t.Errorf("removing a copy: %v", err)
	}
}

// checkpoint retries Checkpoint on a node until it succeeds, and returns the start time of that call.
func (r *torture) checkpoint(id int, dir string) (begun time.Duration, err error) {
	l := r.c.Node(id)
	ctx, cancel := context.WithTimeout(r.t.Context(), backupWithin)
	defer cancel()
	for {
		begun = r.h.Since()
		last := r.admin(l, "back up the cluster to "+dir, func() error { return l.Checkpoint(ctx, dir) })
		if last == nil {
			return begun, nil
		}
		err = last
		select {
		case <-ctx.Done():
			return 0, errors.Join(err, ctx.Err())
		case <-time.After(50 * time.Millisecond): // retry until the fault is over
		}
	}
}

// readCopy reads a whole backup, and records it in the history as a read at the time the backup
// began.
func (r *torture) readCopy(cfg leat.Config, checkQueue func(context.Context, *leat.Log) error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), settleWithin)
	defer cancel()
	clock := new(wallClock)
	cfg.Clock, cfg.Encryption = clock, testenv.Encryption()
	l, err := leat.Open(ctx, cfg)
	if err != nil {
		r.t.Errorf("opening a copy of the cluster: %v", err)
		return
	}
	defer func() {
		if err := l.Close(); err != nil {
			r.t.Errorf("closing a copy of the cluster: %v", err)
		}
	}()
	offsets, err := l.GroupOffsets(ctx, tortureGroup)
	if err != nil {
		r.t.Errorf("offsets of group %s in a copy of the cluster: %v", tortureGroup, err)
	}
	d := r.newReader(r.incarnationName("copy"), tortureTopic)
	for p := range r.partitions.Load() {
		tp := leat.TopicPartition{Topic: tortureTopic, Partition: p}
		rs, end, err := readToEndOf(ctx, l, tp)
		if err != nil {
			r.t.Errorf("reading partition %v of a copy of the cluster: %v", tp, err)
			return
		}
		if at := offsets[tp].Offset; at > end {
			r.t.Errorf("invariant 13: in a copy of the cluster the group is at offset %d of partition %v, which ends at %d", at, tp, end)
		}
		d.got(r.copied, rs)
		r.h.Add(history.Op{Client: d.name, Action: history.Read{Partition: partition(p), Position: int64(end), Current: true},
			Start: r.copied, End: r.h.Since(), Outcome: history.OK})
	}
	rs, _, err := readToEndOf(ctx, l, leat.TopicPartition{Topic: stateTopic})
	if err != nil {
		r.t.Errorf("reading topic %s of a copy of the cluster: %v", stateTopic, err)
		return
	}
	last := make(map[string]string)
	for _, rec := range rs {
		last[string(rec.Key)] = string(rec.Value)
	}
	r.compareRows(ctx, "a copy of the cluster", l, last)
	// A backup has no open or partial transactions, even if a transaction was open when it was
	// taken.
	var accounts []leat.Record
	for p := range int32(bankPartitions) {
		rs, _, err := readToEndOf(ctx, l, leat.TopicPartition{Topic: bankTopic, Partition: p})
		if err != nil {
			r.t.Errorf("invariant 12: reading partition %d of topic %s of a copy of the cluster: %v", p, bankTopic, err)
			return
		}
		accounts = append(accounts, rs...)
	}
	receipts, _, err := readToEndOf(ctx, l, leat.TopicPartition{Topic: receiptsTopic})
	if err != nil {
		r.t.Errorf("invariant 12: reading topic %s of a copy of the cluster: %v", receiptsTopic, err)
		return
	}
	r.checkBank(ctx, "a copy of the cluster", l, accounts, receipts)
	r.mu.Lock()
	r.logs[l] = "a copy of the cluster"
	r.mu.Unlock()
	if err := newTableWorkload(r).with(ctx, l, func(c *tableClient) error {
		return errors.Join(c.checkAccounts(ctx), c.checkSlots(ctx), c.checkChain(ctx))
	}); err != nil {
		r.t.Errorf("tables in a copy of the cluster: %v", err)
	}
	clock.ahead.Store(3600) // a clock that was an hour ahead may have scheduled a retry
	if err := checkQueue(ctx, l); err != nil {
		r.t.Errorf("queue in a copy of the cluster: %v", err)
	}
}

// readToEndOf reads a partition from start to end.
func readToEndOf(ctx context.Context, l *leat.Log, tp leat.TopicPartition) (rs []leat.Record, end leat.Offset, err error) {
	c, err := l.NewConsumer(leat.Assign(tp.Topic, tp.Partition), leat.StartAt(leat.Earliest))
	if err != nil {
		return nil, 0, err
	}
	defer c.Close()
	for rec, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return nil, 0, err
		}
		rs = append(rs, rec)
	}
	end, err = c.Position(tp)
	return rs, end, err
}
