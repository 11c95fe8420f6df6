package matrix

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat"
)

// library has the workloads of a program that calls a Log.
var library = slices.Concat(floors, topics, tables, indexes, transactions, groups, queues, administration)

const handlerTime = 100 * time.Microsecond

var floors = []workload{
	{name: "Get", run: func(e *env) time.Duration {
		rows := e.rows().Untyped()
		return e.each(func(int) {
			_, _, err := rows.Get(e.ctx, []byte(e.someKey()))
			e.must(err)
		})
	}},
	{name: "Put", run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(i int) { e.must(rows.Put(e.ctx, e.someKey(), orderOf(i))) })
	}},
	{name: "encode and Produce", run: func(e *env) time.Duration {
		to := e.newTopic(leat.TopicConfig{Partitions: partitions})
		return per(e.n, func() { e.produce(to, e.n, nil) })
	}},
	{name: "consume and decode", run: func(e *env) time.Duration {
		typed, from := e.rows().Topic(), e.records()
		return per(e.n, func() {
			c, err := e.log.NewConsumer(leat.Assign(from))
			e.must(err)
			drain(e, typed.DecodeAll(c.Records(e.ctx)), e.n)
			e.must(c.Close())
		})
	}},
	{name: "handler", run: func(*env) time.Duration { return handlerTime }},
}

var topics = []workload{
	{name: "typed Produce", floor: "Put", run: func(e *env) time.Duration {
		to := e.newTopic(leat.TopicConfig{Partitions: partitions})
		return e.each(func(i int) { e.ok(to.Produce(e.ctx, keyOf(i), orderOf(i))) })
	}},
	{name: "ProduceAll", floor: "encode and Produce", run: func(e *env) time.Duration {
		to := e.newTopic(leat.TopicConfig{Partitions: partitions})
		return per(e.n, func() { e.must(to.ProduceAll(e.ctx, orders(e.n))) })
	}},
	{name: "new consumer's first record", floor: "Get", rows: 100, run: func(e *env) time.Duration {
		from := e.records()
		return e.each(func(int) {
			c, err := e.log.NewConsumer(leat.Assign(from))
			e.must(err)
			drain(e, c.RecordsToEnd(e.ctx), 1)
			e.must(c.Close())
		})
	}},
	{name: "SeekToTime", floor: "Get", rows: partitions, run: func(e *env) time.Duration {
		c, err := e.log.NewConsumer(leat.Assign(e.records()))
		e.must(err)
		defer c.Close()
		first, err := c.Poll(e.ctx, 1)
		e.must(err)
		return e.each(func(int) { e.must(c.SeekToTime(e.ctx, first[0].Timestamp.Add(5*time.Millisecond))) })
	}},
}

var tables = []workload{
	{name: "typed Get", floor: "Get", run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) { e.found(rows.Get(e.ctx, e.someKey())) })
	}},
	{name: "Get of a missing row", floor: "Get", run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) {
			_, _, err := rows.Get(e.ctx, e.someKey()+"?")
			e.must(err)
		})
	}},
	{name: "GetMany of 100", floor: "Get", rows: 100, run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) { e.foundAll(rows.GetMany(e.ctx, e.someKeys(100)...)) })
	}},
	{name: "Scan of 10", floor: "Get", rows: 10 + partitions, run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) { drain(e, rows.All().From(e.someKey()).Scan(e.ctx), 10) })
	}},
	{name: "Page of 50", floor: "Get", rows: 50 + partitions, run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) { e.ok(rows.All().From(e.someKey()).Page(e.ctx, 50)) })
	}},
	{name: "Scan of all rows", floor: "consume and decode", run: func(e *env) time.Duration {
		rows := e.rows()
		return per(e.n, func() { drain(e, rows.All().Scan(e.ctx), e.n) })
	}},
	{name: "Scan of 10 busy counters", floor: "Get", rows: 10 + partitions, only: realTime, run: func(e *env) time.Duration {
		rows := e.counters().All()
		return e.each(func(int) { drain(e, rows.Scan(e.ctx), 10) })
	}},
	{name: "reverse Scan of 10 busy counters", floor: "Get", rows: 10 + partitions, only: realTime, run: func(e *env) time.Duration {
		rows := e.counters().All().Reverse()
		return e.each(func(int) { drain(e, rows.Scan(e.ctx), 10) })
	}},
	{name: "PutAll", floor: "encode and Produce", run: func(e *env) time.Duration {
		to := e.newTable()
		return per(e.n, func() { e.must(to.PutAll(e.ctx, orders(e.n))) })
	}},
	{name: "Delete", floor: "Put", run: func(e *env) time.Duration {
		rows := e.rows()
		return per(10, func() {
			for i := range 10 {
				e.must(rows.Delete(e.ctx, keyOf(e.n+i)))
			}
		})
	}},
	{name: "Changes until ready", floor: "Get", rows: 10 + partitions, run: func(e *env) time.Duration {
		rows := e.rows().All().To(keyOf(10))
		return e.each(func(int) { drain(e, rows.Changes(e.ctx, leat.TablePosition{}), 11) })
	}},
	{name: "Changes of all rows", floor: "consume and decode", run: func(e *env) time.Duration {
		rows := e.rows()
		return per(e.n, func() { drain(e, rows.All().Changes(e.ctx, leat.TablePosition{}), e.n) })
	}},
}

func (e *env) found(_ order, ok bool, err error) { e.foundAll(nil, []bool{ok}, err) }

func (e *env) foundAll(_ []order, found []bool, err error) {
	if e.must(err); slices.Contains(found, false) {
		e.t.Fatal("a row is missing")
	}
}

func (e *env) someKeys(n int) (keys []string) {
	for range n {
		keys = append(keys, e.someKey())
	}
	return keys
}

// counters returns a table of ten rows, each of which has been written 500 times.
func (e *env) counters() *table {
	rows := e.newTable()
	for range 500 {
		e.must(e.log.Update(e.ctx, func(tx *leat.Tx) (err error) {
			for i := range 10 {
				err = errors.Join(err, rows.PutTx(tx, keyOf(i), order{}))
			}
			return err
		}))
	}
	return rows
}

type index = leat.Index[string, order, string]

func (e *env) newIndex(rows *table) *index {
	x := leat.NewIndex(rows, e.name(), leat.StringCodec(), func(_ string, o order) []string { return []string{o.Customer} })
	e.must(x.Sync(e.ctx))
	return x
}

var indexes = []workload{
	{name: "Index build", floor: "consume and decode", run: func(e *env) time.Duration {
		rows := e.rows()
		return per(e.n, func() { e.newIndex(rows) })
	}},
	{name: "Index.Page of 50", floor: "Get", rows: 50 + partitions, run: func(e *env) time.Duration {
		x := e.newIndex(e.rows())
		return e.each(func(i int) { e.ok(x.All().From(fmt.Sprint("customer-", i)).Page(e.ctx, 50)) })
	}},
	{name: "Update of 20 rows and Index.Page", floor: "Put", rows: 2, run: func(e *env) time.Duration {
		rows := e.newTable()
		x := e.newIndex(rows)
		return e.each(func(i int) {
			e.must(e.log.Update(e.ctx, func(tx *leat.Tx) (err error) {
				for n := range 20 {
					err = errors.Join(err, rows.PutTx(tx, keyOf(20*i+n), orderOf(i)))
				}
				return err
			}))
			e.ok(x.All().Page(e.ctx, 10))
		})
	}},
	{name: "Index.Scan of all rows", floor: "consume and decode", run: func(e *env) time.Duration {
		x := e.newIndex(e.rows())
		return per(e.n, func() { drain(e, x.All().Scan(e.ctx), e.n) })
	}},
	{name: "unique check in a bulk Update", floor: "Get", rows: 2, run: func(e *env) time.Duration {
		rows, n := e.newTable(), e.n/100
		x := e.newIndex(rows)
		return per(n, func() {
			e.must(e.log.Update(e.ctx, func(tx *leat.Tx) (err error) {
				for i := range n {
					for range x.Equal(keyOf(i)).ScanTx(tx) {
						return errors.New("the value exists")
					}
					err = errors.Join(err, rows.PutTx(tx, keyOf(i), order{Customer: keyOf(i)}))
				}
				return err
			}))
		})
	}},
}

var transactions = []workload{
	{name: "Update of one row", floor: "Put", run: func(e *env) time.Duration { return e.update(1) }},
	{name: "Update of 20 rows", floor: "Put", rows: 2, run: func(e *env) time.Duration { return e.update(20) }},
	{name: "View of 100 rows", floor: "Get", rows: 100, run: func(e *env) time.Duration {
		rows := e.rows()
		return e.each(func(int) {
			e.must(e.log.View(e.ctx, func(tx *leat.Tx) error {
				_, _, err := rows.GetManyTx(tx, e.someKeys(100)...)
				return err
			}))
		})
	}},
	{name: "Process that copies", floor: "encode and Produce", rows: 2, run: func(e *env) time.Duration {
		to := e.newTopic(leat.TopicConfig{Partitions: partitions}).Untyped().Name()
		return e.process(func(tx *leat.Tx, r leat.Record) error {
			return tx.Produce(leat.Record{Topic: to, Key: r.Key, Value: r.Value})
		})
	}},
	{name: "Process that looks up new keys", floor: "encode and Produce", rows: 2, run: func(e *env) time.Duration {
		rows := e.newTable().Untyped()
		return e.process(func(tx *leat.Tx, r leat.Record) error {
			_, _, err := tx.Get(rows, r.Key)
			return errors.Join(err, tx.Put(rows, r.Key, r.Value))
		})
	}},
}

// update times a transaction that reads and writes n rows.
func (e *env) update(n int) time.Duration {
	rows := e.rows()
	return e.each(func(int) {
		keys := e.someKeys(n)
		e.must(e.log.Update(e.ctx, func(tx *leat.Tx) error {
			values, _, err := rows.GetManyTx(tx, keys...)
			for i, v := range values {
				err = errors.Join(err, rows.PutTx(tx, keys[i], v))
			}
			return err
		}))
	})
}

func (e *env) process(fn func(*leat.Tx, leat.Record) error) time.Duration {
	from, group := e.records(), e.group()
	return e.until(e.n, func(ctx context.Context, done func()) error {
		return e.log.Process(ctx, group, []string{from}, func(tx *leat.Tx, r leat.Record) error {
			defer done()
			return fn(tx, r)
		})
	})
}

// group returns a new group, which has offsets at the start of e.records.
func (e *env) group() string {
	name := e.name()
	e.ok(e.log.ResetGroupOffsets(e.ctx, name, leat.Earliest, e.records()))
	return name
}

// join returns a member once it has partitions.
func (e *env) join(log *leat.Log, group string) *leat.ConsumerGroup {
	g, err := log.JoinGroup(e.ctx, group, []string{e.records()})
	e.must(err)
	e.ok(g.Poll(e.ctx, 1))
	return g
}

var groups = []workload{
	{name: "join, poll and leave", floor: "Put", rows: 3, run: func(e *env) time.Duration {
		group := e.group()
		return e.each(func(int) { e.must(e.join(e.log, group).Close()) })
	}},
	{name: "new group's first record", floor: "Put", rows: 3, run: func(e *env) time.Duration {
		return e.each(func(int) { e.must(e.join(e.log, e.name()).Close()) })
	}},
	{name: "second member's first record", floor: "Put", rows: 4, run: func(e *env) time.Duration {
		var slowest time.Duration
		for range 3 { // the groups have different coordinators
			group := e.group()
			first := e.join(e.peer, group)
			e.must(first.Pause(first.Assignment()...))
			ctx, cancel := context.WithCancel(e.ctx)
			polled := make(chan error)
			go func() {
				_, err := first.Poll(ctx, 1)
				polled <- errors.Join(err, first.Close())
			}()
			var second *leat.ConsumerGroup
			slowest = max(slowest, per(1, func() { second = e.join(e.log, group) }))
			cancel()
			<-polled
			e.must(second.Close())
		}
		return slowest
	}},
	{name: "poll and Commit", floor: "Put", run: func(e *env) time.Duration {
		g := e.join(e.log, e.group())
		defer g.Close()
		return e.each(func(int) {
			records, err := g.Poll(e.ctx, 1)
			g.Mark(records...)
			e.must(errors.Join(err, g.Commit(e.ctx)))
		})
	}},
	{name: "GroupLag", floor: "Get", rows: partitions, run: func(e *env) time.Duration {
		group := e.group()
		return e.each(func(int) { e.ok(e.log.GroupLag(e.ctx, group)) })
	}},
	{name: "ResetGroupOffsets", floor: "Put", run: func(e *env) time.Duration {
		group := e.group()
		return e.each(func(int) { e.ok(e.log.ResetGroupOffsets(e.ctx, group, leat.Latest, e.records())) })
	}},
}

// queue returns the name of a new queue, and of its topic, which has n jobs. edit and configure may be nil.
func (e *env) queue(n int, edit func(*leat.Record), configure func(*leat.QueueConfig)) string {
	name := e.produce(e.newTopic(leat.TopicConfig{}), n, edit)
	if configure != nil {
		e.must(e.log.AlterQueue(e.ctx, name, configure))
	}
	w, err := e.log.NewWorker(e.ctx, name, []string{name})
	e.must(err)
	e.must(w.Close())
	return name
}

// work times n calls of a handler.
func (e *env) work(queue string, n int, handle func(*leat.Job) error, opts ...leat.WorkOption) time.Duration {
	return e.until(n, func(ctx context.Context, done func()) error {
		return e.log.Work(ctx, queue, []string{queue}, func(_ context.Context, j *leat.Job) error {
			defer done()
			return handle(j)
		}, opts...)
	})
}

func accept(*leat.Job) error { return nil }

func sleep(*leat.Job) error {
	time.Sleep(handlerTime)
	return nil
}

func delay(d time.Duration) func(*leat.Record) {
	return func(r *leat.Record) { r.Headers = []leat.Header{leat.NotBefore(time.Now().Add(d))} }
}

// delayed returns a queue whose jobs a worker has read, and found not to be due.
func (e *env) delayed() string {
	i, later := 0, delay(time.Hour)
	queue := e.queue(e.n+1, func(r *leat.Record) {
		if i++; i <= e.n {
			later(r)
		}
	}, nil)
	e.work(queue, 1, accept)
	return queue
}

var queues = []workload{
	{name: "Work", floor: "encode and Produce", run: func(e *env) time.Duration { return e.work(e.queue(e.n, nil, nil), e.n, accept) }},
	{name: "Work with 1 worker", floor: "handler", only: virtualTime, run: func(e *env) time.Duration {
		return e.work(e.queue(e.n, nil, nil), e.n, sleep, leat.WithWorkers(1))
	}},
	{name: "Work with 16 workers, times 16", floor: "handler", only: virtualTime, run: func(e *env) time.Duration {
		return 16 * e.work(e.queue(e.n, nil, nil), e.n, sleep, leat.WithWorkers(16))
	}},
	{name: "Work on one ordered key", floor: "Put", run: func(e *env) time.Duration {
		queue := e.queue(e.n/100, func(r *leat.Record) { r.Key = []byte("busy") }, func(c *leat.QueueConfig) { c.OrderByKey = true })
		if e.virtual {
			return e.work(queue, e.n/100, sleep, leat.WithWorkers(16))
		}
		return e.work(queue, e.n/100, accept, leat.WithWorkers(16))
	}},
	{name: "Work that retries, per attempt", floor: "encode and Produce", run: func(e *env) time.Duration {
		return e.work(e.queue(e.n/2, nil, nil), e.n, func(j *leat.Job) error {
			if j.Attempt == 1 {
				return leat.RetryAfter(time.Millisecond, nil)
			}
			return nil
		})
	}},
	{name: "Work that rejects", floor: "encode and Produce", rows: 2, run: func(e *env) time.Duration {
		return e.work(e.queue(e.n, nil, nil), e.n, func(*leat.Job) error { return leat.Reject(nil) })
	}},
	{name: "RunJobs and Work on delayed jobs", floor: "encode and Produce", rows: 2, run: func(e *env) time.Duration {
		queue := e.delayed()
		return per(e.n, func() { e.ok(e.log.RunJobs(e.ctx, queue, leat.JobSelection{State: leat.JobScheduled})) }) + e.work(queue, e.n, accept)
	}},
	{name: "CancelJobs of delayed jobs", floor: "encode and Produce", run: func(e *env) time.Duration {
		queue := e.delayed()
		return per(e.n, func() { e.ok(e.log.CancelJobs(e.ctx, queue, leat.JobSelection{State: leat.JobScheduled})) })
	}},
	{name: "Jobs, first page", floor: "Get", rows: 100, run: func(e *env) time.Duration {
		queue := e.queue(e.n, nil, nil)
		return e.each(func(int) {
			_, _, err := e.log.Jobs(e.ctx, queue, leat.JobQuery{State: leat.JobReady})
			e.must(err)
		})
	}},
	{name: "DescribeQueue", floor: "Get", rows: partitions, run: func(e *env) time.Duration {
		queue := e.name()
		w, err := e.log.NewWorker(e.ctx, queue, []string{e.records()})
		e.must(err)
		defer w.Close()
		return e.each(func(int) { e.ok(e.log.DescribeQueue(e.ctx, queue)) })
	}},
	{name: "NewWorker and Close", floor: "Put", rows: 2, run: func(e *env) time.Duration {
		from := e.records()
		return e.each(func(int) {
			w, err := e.log.NewWorker(e.ctx, e.name(), []string{from})
			e.must(err)
			e.must(w.Close())
		})
	}},
	{name: "SetSchedule", floor: "Put", run: func(e *env) time.Duration {
		to := e.records()
		return e.each(func(int) {
			e.must(e.log.SetSchedule(e.ctx, leat.Schedule{Name: e.name(), Every: 24 * time.Hour, Topic: to}))
		})
	}},
}

var administration = []workload{
	{name: "CreateTopic and DeleteTopic", floor: "Put", rows: 2, run: func(e *env) time.Duration {
		return e.each(func(int) {
			name := e.name()
			e.ok(e.log.CreateTopic(e.ctx, name, leat.TopicConfig{Partitions: partitions}))
			e.must(e.log.DeleteTopic(e.ctx, name))
		})
	}},
	{name: "PartitionInfos", floor: "Get", rows: partitions, run: func(e *env) time.Duration {
		t := e.rows().Untyped().Topic()
		return e.each(func(int) { e.ok(t.PartitionInfos(e.ctx)) })
	}},
	{name: "Compact", floor: "encode and Produce", rows: 2, only: realTime, run: func(e *env) time.Duration {
		t := e.newTable().Topic()
		e.produce(t, e.n, nil)
		e.produce(t, e.n, nil)
		return per(e.n, func() { e.ok(t.Untyped().Compact(e.ctx)) })
	}},
}
