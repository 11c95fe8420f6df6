package store

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// maxCommitBytes is where a commit stops taking more batches; one batch may
	// be larger.
	maxCommitBytes = 4 << 20
	// maxCommitsInFlight lets one commit be built while the one before it is
	// being fsynced.
	maxCommitsInFlight = 2
)

// task is what a commit is made of: batches to append, or another change.
type task struct {
	appends []*Append
	// build adds a change to the commit. It runs alone, after everything that
	// was committed before, and sees all of that. On an error it must have added
	// nothing.
	build func(b *pebble.Batch) error
	// update says that build reads settings of the database, which must hold what
	// the update before wrote: a commit has one of them at most.
	update bool
	hooks  AppendHooks

	err  error
	wake chan signal // of capacity 1: one signal lead at most, then one done
}

type signal int8

const (
	signalLead signal = iota
	signalDone
)

// committer makes commits out of tasks. There is no goroutine of its own: the
// caller whose task is the oldest becomes the leader, takes along what waits,
// writes it, and hands the lead over before it waits for its fsync.
//
// The interleaving to mind: commit 2 may learn of its fsync before commit 1,
// although the log's order made both durable. A commit therefore publishes only
// after the one before it has, through the chain of done channels; so the high
// watermark never skips and tasks complete in commit order.
type committer struct {
	mu       sync.Mutex
	idle     sync.Cond // on mu: no task waits and no commit is under way
	queue    []*task
	leading  bool
	inFlight int
	lastDone chan struct{} // closed when the newest commit has published

	batches *batchPool

	// spare has tasks of Append that are done. Each Store has its own: one that was
	// made in a bubble of testing/synctest must not be used outside of it.
	spare sync.Pool
}

// commit runs a task and waits until it is durable.
func (s *Store) commit(t *task) error {
	c := &s.committer
	c.mu.Lock()
	if err := s.usable(); err != nil {
		c.mu.Unlock()
		t.hooks.enqueued()
		return err
	}
	c.queue = append(c.queue, t)
	lead := c.takeLeadLocked() != nil
	c.mu.Unlock()
	t.hooks.enqueued()
	if lead {
		s.lead()
		// The oldest task leads, so ours was in the commit just made.
		return t.err
	}
	if <-t.wake == signalLead {
		s.lead()
	}
	return t.err
}

// drain waits until the last commit has completed.
func (c *committer) drain() {
	c.mu.Lock()
	for c.leading || c.inFlight > 0 || len(c.queue) > 0 {
		c.idle.Wait()
	}
	c.mu.Unlock()
}

// takeLeadLocked makes the oldest task's caller the leader if nobody leads and
// a commit may start; it returns that task.
func (c *committer) takeLeadLocked() *task {
	if c.leading || len(c.queue) == 0 || c.inFlight >= maxCommitsInFlight {
		return nil
	}
	c.leading = true
	return c.queue[0]
}

// takeTasksLocked takes the tasks of the next commit, the oldest that wait.
func (c *committer) takeTasksLocked() []*task {
	n, size, updated := 0, 0, false
	for n < len(c.queue) && (n == 0 || size < maxCommitBytes) {
		t := c.queue[n]
		if t.update && updated {
			break
		}
		updated = updated || t.update
		for _, a := range t.appends {
			size += len(a.Batch) + a.rowBytes()
		}
		n++
	}
	tasks := slices.Clone(c.queue[:n])
	c.queue = slices.Delete(c.queue, 0, n)
	return tasks
}

// lead makes one commit out of what waits. The caller's task is the oldest.
func (s *Store) lead() {
	c := &s.committer
	c.mu.Lock()
	tasks := c.takeTasksLocked()
	before := c.lastDone
	done := make(chan struct{})
	c.lastDone = done
	if c.inFlight++; c.inFlight == 1 {
		s.volume.idle.pause()
	}
	c.mu.Unlock()

	b := s.committer.batches.get()
	began, err := s.write(b, tasks)
	wrote := !began.IsZero()
	if err == nil {
		for _, t := range tasks {
			if t.hooks.Applied != nil && t.err == nil {
				t.hooks.Applied()
			}
		}
	}

	c.mu.Lock()
	c.leading = false
	next := c.takeLeadLocked()
	c.mu.Unlock()
	if next != nil {
		next.wake <- signalLead
	}

	if err == nil && wrote {
		if err = b.SyncWait(); err != nil {
			err = s.fail(fmt.Errorf("fsync of the write-ahead log: %w", err))
		}
	}
	if before != nil {
		<-before
	}
	// A commit that wrote nothing, or whose fsync succeeded after an earlier one
	// failed, is not better off than the earlier one; and Pebble is not told of a
	// failing fsync, see failStopFS.
	if err == nil {
		err = s.usableDisk()
	}
	if err == nil {
		s.publish(tasks)
		if wrote {
			s.counters.commits.Observe(int64(time.Since(began)), int64(CommitLatencyUnit))
		}
	}
	if err == nil {
		s.committer.batches.put(b)
	}
	close(done)

	c.mu.Lock()
	if c.inFlight--; c.inFlight == 0 {
		s.volume.idle.resume()
	}
	next = c.takeLeadLocked()
	if c.inFlight == 0 && next == nil {
		c.idle.Broadcast()
	}
	c.mu.Unlock()
	if next != nil {
		next.wake <- signalLead
	}
	for i, t := range tasks {
		if err != nil {
			t.err = err
		}
		if i > 0 {
			t.wake <- signalDone
		}
	}
}

// write builds the Pebble batch and applies it without waiting for its fsync. began is when
// the disk was asked for the first fsync, and zero when nothing came of the tasks; the batch
// itself does not tell, for Pebble takes the bytes of a large one.
func (s *Store) write(b *pebble.Batch, tasks []*task) (began time.Time, err error) {
	if err := s.usableDisk(); err != nil {
		return began, err
	}
	defer s.failOnPanic("writing to the database", &err)
	large := 0
	for _, t := range tasks {
		for _, a := range t.appends {
			large += s.largeBytes(a.Batch)
		}
	}
	apart, err := s.apart(large)
	if err != nil {
		return began, err
	}
	if apart {
		s.values.commits.RLock()
		defer s.values.commits.RUnlock()
	}
	for _, t := range tasks {
		if t.build != nil {
			t.err = t.build(b)
		}
		for group, rest := together(t.appends); len(group) > 0; group, rest = together(rest) {
			if !admitTogether(group) || !s.admitSpace(group) || !s.admitRows(group) {
				continue
			}
			for _, a := range group {
				if err := a.Partition.append(b, a, apart); err != nil {
					return began, s.fail(err)
				}
			}
		}
	}
	if b.Empty() {
		return began, nil
	}
	began = time.Now() // how fast the disk is, whatever the store's clock says
	if apart {
		if err := s.syncValues(); err != nil {
			return began, err
		}
	}
	err = s.writing("writing to the database", func() error { return s.db.ApplyNoSyncWait(b, pebble.Sync) })
	s.rows.applied()
	return began, err
}

// publish lets readers see what became durable. One commit publishes at a time.
func (s *Store) publish(tasks []*task) {
	for _, t := range tasks {
		for group, rest := together(t.appends); len(group) > 0; group, rest = together(rest) {
			if len(group) > 1 {
				s.showing.Add(1)
			}
			for _, a := range group {
				if a.Err == nil && !a.Duplicate {
					a.Partition.publish(a)
				}
			}
			if len(group) > 1 {
				s.showing.Add(1)
			}
		}
		if t.hooks.Published != nil && t.err == nil {
			t.hooks.Published()
		}
	}
}
