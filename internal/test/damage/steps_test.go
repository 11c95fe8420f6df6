package damage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

// A step is something that must succeed after the fault. It is repeated until it does.
type step struct {
	name string
	do   func(r *run, ctx context.Context, l *leat.Log) error
}

// steps run in this order. Any of them may be the first to meet the damage.
var steps = []step{
	{"read", (*run).read},
	{"idempotent retry", (*run).retryIdempotent},
	{"open transaction", (*run).endOpenTransaction},
	{"write", (*run).write},
	{"commit", (*run).commit},
	{"jobs", (*run).runJobs},
	{"retention", (*run).applyRetention},
	{"erase", (*run).erase},
	{"backup", (*run).awaitBackup},
	{"heal", (*run).awaitReplicas},
	{"second read", (*run).read},
	{"drain", (*run).drain},
	{"last write", (*run).write},
	{"last read", (*run).readEverywhere},
}

func (r *run) read(ctx context.Context, l *leat.Log) error { return r.model.read(ctx, l) }

// readEverywhere reads through every node, so that it also checks the replicas that were copied from damaged ones.
func (r *run) readEverywhere(ctx context.Context, _ *leat.Log) error {
	for _, n := range r.host.nodes {
		l, err := n.log()
		if err == nil {
			err = r.model.read(ctx, l)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// retryIdempotent repeats the last batch of the idempotent producer.
func (r *run) retryIdempotent(ctx context.Context, _ *leat.Log) error {
	p, want := &r.model.Idempotent, r.model.IdempotentLast
	last := r.model.Topics[ledger].Records[want]
	if last.lost {
		return nil
	}
	got, err := p.send(ctx, r.host, ledger, *last, p.Sequences[ledger]-1)
	if err == nil && got != want {
		return violated("an idempotent batch is duplicated", "offsets %d and %d", want, got)
	}
	return err
}

// endOpenTransaction commits the transaction that the workload has left open. After a loss, the producer starts over.
func (r *run) endOpenTransaction(ctx context.Context, _ *leat.Log) error {
	p := &r.model.Transactional
	if r.salvaged && !r.committing {
		r.model.endTransaction(aborted)
		return p.init(ctx, r.host)
	}
	r.committing = true
	r.model.endTransaction(ending)
	err := p.end(ctx, r.host, true)
	if err != nil && r.salvaged {
		return p.init(ctx, r.host) // the outcome stays unknown
	}
	if err == nil {
		time.Sleep(100 * time.Millisecond) // until the markers are written
		r.model.endTransaction(committed)
	}
	return err
}

// write appends a record to every topic, once by a producer and once in a transaction.
func (r *run) write(ctx context.Context, l *leat.Log) error {
	for _, name := range topics {
		size := 10
		if name == events {
			size = valueLogBytes
		}
		next := r.attempt(name, size)
		written, err := produce(ctx, l, name, next)
		if err == nil {
			err = r.model.acknowledge(name, written[0].Offset, next)
		}
		if err != nil {
			return err
		}
	}
	table, err := l.Table(ctx, accounts)
	if err != nil {
		return err
	}
	records := map[string]record{accounts: r.attempt(accounts, 10), events: r.attempt(events, 300)}
	written, err := l.UpdateWithMetadata(ctx, func(tx *leat.Tx) error {
		_, _, err := tx.Get(table, []byte("key-002"))
		return errors.Join(err, tx.Put(table, []byte(records[accounts].Key), []byte(records[accounts].Value)),
			tx.Produce(leat.Record{Topic: events, Value: []byte(records[events].Value)}))
	})
	for _, w := range written {
		err = errors.Join(err, r.model.acknowledge(w.Topic, w.Offset, records[w.Topic]))
	}
	return err
}

// attempt returns a new record, which readers may find from now on.
func (r *run) attempt(name string, size int) record {
	next := record{Value: r.model.value("new", size)}
	if name == compacted || name == accounts {
		next.Key = next.Value
	}
	t := r.model.Topics[name]
	if t.attempted == nil {
		t.attempted = make(map[string]bool)
	}
	t.attempted[next.Value] = true
	return next
}

func (r *run) commit(ctx context.Context, l *leat.Log) error {
	const group, offset = "billing", 300
	err := commitOffset(ctx, l, group, offset)
	if err == nil {
		r.model.Groups[group] = append(r.model.Groups[group], offset)
	}
	return err
}

// runJobs runs all unfinished jobs.
func (r *run) runJobs(ctx context.Context, l *leat.Log) (err error) {
	m, t := r.model, r.model.Topics[jobs]
	worker, err := l.NewWorker(ctx, queue, []string{jobs})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, worker.Close()) }()
	for {
		for offset := range m.Unfinished {
			if t.Records[offset].lost {
				delete(m.Unfinished, offset)
			}
		}
		if len(m.Unfinished) == 0 {
			return nil
		}
		taken, err := worker.Take(ctx, 100)
		if err != nil {
			return fmt.Errorf("%d jobs have not run: %w", len(m.Unfinished), err)
		}
		for _, job := range taken {
			if m.Finished[job.Offset] {
				return violated("a finished job runs again without a report", "offset %d", job.Offset)
			}
			if err := t.check(job.Record, true); err != nil {
				return err
			}
			delete(m.Unfinished, job.Offset)
		}
		if err := worker.Finish(ctx, nil, taken...); err != nil {
			return err
		}
		for _, job := range taken {
			m.Finished[job.Offset] = true
		}
	}
}

// applyRetention removes about a tenth of the events.
func (r *run) applyRetention(ctx context.Context, l *leat.Log) error {
	p, err := partition(ctx, l, events)
	if err != nil {
		return err
	}
	before, err := p.Info(ctx)
	if err != nil {
		return err
	}
	limit := before.Bytes * 9 / 10
	if err := l.AlterTopic(ctx, events, func(c *leat.TopicConfig) { c.RetentionBytes = limit }); err != nil {
		return err
	}
	if _, err := p.Topic().ApplyRetention(ctx); err != nil {
		return err
	}
	after, err := p.Info(ctx)
	if err != nil {
		return err
	}
	const largestBatch = 2 * valueLogBytes
	if after.Bytes > limit+largestBatch || after.Bytes < limit-largestBatch {
		return fmt.Errorf("retention has left %d bytes instead of %d", after.Bytes, limit)
	}
	t := r.model.Topics[events]
	t.Start = max(t.Start, after.LogStart)
	return nil
}

func (r *run) erase(ctx context.Context, l *leat.Log) error {
	_, err := l.Erase(ctx, nil)
	return err
}

func (r *run) awaitBackup(ctx context.Context, l *leat.Log) error {
	if r.host.remote == nil {
		return nil
	}
	return l.WaitBackup(ctx)
}

// awaitReplicas waits until all nodes are ready, and every shard has its voters again.
func (r *run) awaitReplicas(ctx context.Context, _ *leat.Log) error {
	return r.host.awaitShards(ctx, func(s leat.ShardInfo) bool {
		states := make(map[string]int)
		for _, replica := range s.Replicas {
			states[replica.State]++
		}
		return states["voter"] >= r.host.replicas && states["voter"]+states["observer"] == len(s.Replicas)
	})
}

// drain moves all replicas off a node: off the damaged one, unless the finder has begun to drain another.
func (r *run) drain(ctx context.Context, l *leat.Log) error {
	if r.host.replicas == 0 {
		return nil
	}
	if len(r.host.nodes) == 3 {
		spare := r.host.addNode()
		spare.join = true
		spare.start()
	}
	for r.host.nodes[3].isOpening() && ctx.Err() == nil {
		time.Sleep(20 * time.Millisecond)
	}
	return l.DrainNode(ctx, uint64(r.drained))
}
