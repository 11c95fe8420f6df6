package unattended

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
)

// The program's topics.
const (
	events   = "events"   // large records, which the group "audit" reads
	deposits = "deposits" // kept forever; "audit" reads them, and Process counts them in counts
	counts   = "counts"   // a table of how often each account's deposits and each job took effect
	sessions = "sessions" // a table with a TTL, which the watchers copy
	jobs     = "jobs"     // the topic of the queue
	archive  = "archive"  // large records that are kept forever, and read again after each incident of the bucket
	queue    = "mailer"
	dead     = "dlq." + queue // "audit" reads it

	sessionTTL = day
	jobTime    = time.Second // of a snoozing job's attempt
)

// watched are the key prefixes in sessions, each with a watcher.
const watched = "abc"

// jobKind says how a job behaves.
type jobKind string

const (
	plain    jobKind = "plain"    // succeeds
	flaky    jobKind = "flaky"    // fails twice
	poison   jobKind = "poison"   // always fails
	hanging  jobKind = "hanging"  // ignores its context until job.Until
	snoozing jobKind = "snoozing" // snoozes until job.Until
	delayed  jobKind = "delayed"  // must not run before job.NotBefore
)

// job is the value of a record in jobs.
type job struct {
	Kind      jobKind
	Until     time.Duration // the clock's elapsed time
	NotBefore time.Time
	Padding   []byte
}

// program is the application that embeds the Logs. Its memory survives restarts, like a database
// beside the Log.
type program struct {
	t *testing.T
	*machines
	dialed  *leat.Log // replaces the machines' Logs, if not nil
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex
	read      map[string]bool // the keys of the records that the group has read
	committed map[leat.TopicPartition]leat.Offset
	copies    [len(watched)]tableCopy
}

// tableCopy is the state of a watcher.
type tableCopy struct {
	keys     map[string]bool
	position leat.TablePosition
	saved    time.Duration // the clock's elapsed time when the watcher last stopped
}

func newProgram(m *machines) *program {
	p := &program{t: m.t, machines: m, read: make(map[string]bool), committed: make(map[leat.TopicPartition]leat.Offset)}
	for i := range p.copies {
		p.copies[i].keys = make(map[string]bool)
	}
	for name, cfg := range map[string]leat.TopicConfig{
		events:   tiered(leat.TopicConfig{Partitions: 2, Retention: 7 * day}),
		deposits: tiered(leat.TopicConfig{Partitions: 2, Retention: leat.Forever}),
		archive:  tiered(leat.TopicConfig{Partitions: 1, Retention: leat.Forever}),
		counts:   {CleanupPolicy: leat.Compact, Table: true},
		sessions: {Partitions: 2, CleanupPolicy: leat.Compact, Table: true, RowTTL: sessionTTL},
		jobs:     tiered(leat.TopicConfig{Partitions: 2, Retention: 7 * day}),
	} {
		_, err := m.log(0).CreateTopic(m.t.Context(), name, cfg)
		require.NoError(m.t, err)
	}
	return p
}

// tiered has a topic's records move to the bucket within two hours.
func tiered(c leat.TopicConfig) leat.TopicConfig {
	c.RemoteStorage, c.LocalRetention, c.SegmentAge = true, time.Hour, time.Hour
	return c
}

func (p *program) table(l *leat.Log, name string) *leat.Table {
	table, err := l.Table(p.t.Context(), name)
	require.NoError(p.t, err)
	return table
}

// client returns the Log that the program uses on the i-th machine.
func (p *program) client(i int) *leat.Log { return cmp.Or(p.dialed, p.log(i)) }

// launch starts the program's loops, spread over the machines.
func (p *program) launch() {
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(p.t.Context())
	run := func(name string, loop func() error) {
		p.running.Go(func() {
			for ctx.Err() == nil {
				// The docs ask a program to try again only after these errors.
				if err := loop(); ctx.Err() == nil && !errors.Is(err, leat.ErrDiskFull) && !errors.Is(err, leat.ErrRemote) {
					p.t.Errorf("%s ended: %v", name, err)
					return
				}
				time.Sleep(time.Second)
			}
		})
	}
	auditor, ledger, worker := p.client(0), p.client(1), p.client(2)
	run("the group", func() error { return p.audit(ctx, auditor) })
	balances, done := p.table(ledger, counts), p.table(worker, counts)
	run("Process", func() error {
		return ledger.Process(ctx, "ledger", []string{deposits}, func(tx *leat.Tx, r leat.Record) error { return increment(tx, balances, r.Value) })
	})
	run("Work", func() error {
		return worker.Work(ctx, queue, []string{jobs}, func(jobCtx context.Context, j *leat.Job) error {
			if err := p.attempt(ctx, j); err != nil {
				return err
			}
			return worker.Update(jobCtx, func(tx *leat.Tx) error { return errors.Join(increment(tx, done, j.Key), tx.Ack(j)) })
		})
	})
	for i := range p.copies {
		table := p.table(p.client(i), sessions)
		run("a watcher", func() error { return p.watch(ctx, table, i) })
	}
}

func increment(tx *leat.Tx, table *leat.Table, key []byte) error {
	value, ok, err := tx.Get(table, key)
	n := 0
	if ok {
		n, err = strconv.Atoi(string(value))
	}
	if err != nil {
		return err
	}
	return tx.Put(table, key, strconv.AppendInt(nil, int64(n+1), 10))
}

// attempt behaves as the job's kind says. A hanging job returns early only when ctx, the program's
// context, ends.
func (p *program) attempt(ctx context.Context, j *leat.Job) error {
	var v job
	if err := json.Unmarshal(j.Value, &v); err != nil {
		return err
	}
	switch left := v.Until - p.clock.Elapsed(); {
	case v.Kind == poison, v.Kind == flaky && j.Attempt <= 2:
		return fmt.Errorf("the %s job failed", v.Kind)
	case v.Kind == hanging && left > 0:
		return base.Sleep(ctx, p.clock, left)
	case v.Kind == snoozing && left > 0:
		time.Sleep(jobTime)
		return leat.Snooze(time.Millisecond)
	case v.Kind == delayed && p.clock.Now().Before(v.NotBefore):
		p.t.Errorf("job %s ran at %v, before %v", j.Key, p.clock.Now(), v.NotBefore)
	}
	return nil
}

// audit reads as a group member, and reports a record that the group gets again after its commit.
func (p *program) audit(ctx context.Context, l *leat.Log) error {
	g, err := l.JoinGroup(ctx, "audit", []string{events, deposits, dead}, leat.WithResetPolicy(leat.ResetEarliest)) // a downtime may outlast a retention
	if err != nil {
		return err
	}
	defer g.Close() // the loop has committed everything that it reports as committed
	for {
		rs, err := g.Poll(ctx, 1000)
		if err == nil {
			p.noteRead(rs)
			g.Mark(rs...)
			err = g.Commit(ctx)
		}
		if errors.Is(err, leat.ErrMemberLost) || l == p.dialed && ctx.Err() == nil && isOutage(err) {
			continue
		} else if err != nil {
			return err
		}
		p.mu.Lock()
		for _, r := range rs {
			if ctx.Err() == nil { // otherwise the machine may have lost power
				p.committed[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}] = r.Offset + 1
			}
		}
		p.mu.Unlock()
	}
}

// isOutage reports whether err is how a group member reports that its server is down.
func isOutage(err error) bool {
	return errors.Is(err, leat.ErrUnavailable) || errors.Is(err, leat.ErrGroupNotAvailable)
}

func (p *program) noteRead(rs []leat.Record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range rs {
		p.read[string(r.Key)] = true
	}
	for _, r := range rs {
		if next := p.committed[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}]; r.Offset < next {
			p.t.Errorf("the group got offset %d of %s/%d again, after it committed %d", r.Offset, r.Topic, r.Partition, next)
			return
		}
	}
}

// watch maintains the i-th copy. A position that is younger than the table's DeleteRetention must be valid.
func (p *program) watch(ctx context.Context, table *leat.Table, i int) error {
	c := &p.copies[i]
	old := p.clock.Elapsed()-c.saved > day
	defer func() { c.saved = p.clock.Elapsed() }()
	for change, err := range table.Changes(ctx, leat.KeyRange{From: []byte{watched[i]}, To: []byte{watched[i] + 1}}, c.position) {
		if errors.Is(err, leat.ErrWatchBehind) && old {
			p.mu.Lock()
			clear(c.keys)
			p.mu.Unlock()
			c.position, c.saved = leat.TablePosition{}, p.clock.Elapsed()
			return p.watch(ctx, table, i)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		p.mu.Lock()
		switch change.Kind {
		case leat.ChangePut:
			c.keys[string(change.Record.Key)] = true
		case leat.ChangeDelete:
			delete(c.keys, string(change.Record.Key))
		case leat.ChangeReady:
			old = false
		}
		p.mu.Unlock()
		c.position = change.Position
	}
	return errors.New("the iteration ended without an error")
}
