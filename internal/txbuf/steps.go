package txbuf

import (
	"sync"

	"github.com/leatlog/leat/internal/engine"
)

// stepsBytes is the amount of pending data at which Add blocks.
const stepsBytes = 1 << 20

// Steps group-commits a sequence of transactions, called steps. Steps that are added during a
// commit share the next commit. Each step carries a keyed mark, and a commit includes the last mark
// for each key.
//
// Invariants: the commit goroutine runs as long as there are marks and no error, and steps are
// committed in order.
type Steps[K comparable, V any] struct {
	updates *Factory
	commit  func(batches []*engine.Append, seen engine.Seen, marks map[K]V) error
	failed  func()

	mu         sync.Mutex
	turn       sync.Cond // on mu; signaled when a commit starts or ends
	batches    *Batches  // not yet taken by a commit
	marks      map[K]V   // of the steps not yet taken by a commit
	committing bool
	err        error // error of a failed commit; blocks further commits until Forget

	wg sync.WaitGroup // tracks run
}

// NewSteps returns a Steps that stores through commit, which is never called concurrently. failed
// is called once Err reports a commit error, and must not call methods of the Steps.
func NewSteps[K comparable, V any](updates *Factory, commit func(batches []*engine.Append, seen engine.Seen, marks map[K]V) error, failed func()) *Steps[K, V] {
	s := &Steps[K, V]{updates: updates, commit: commit, failed: failed}
	s.turn.L = &s.mu
	s.beginLocked()
	return s
}

func (s *Steps[K, V]) beginLocked() { s.batches, s.marks = s.updates.Batches(), make(map[K]V) }

// Add takes the records of u and queues them for the next commit. It blocks while too much data is
// pending. If an earlier commit has failed, it returns that error, and neither this step nor any
// other step after that commit is stored.
func (s *Steps[K, V]) Add(u *Buffer, key K, mark V) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && len(s.marks) > 0 && (s.batches.Bytes() >= stepsBytes || !s.batches.Fits(u)) {
		s.turn.Wait()
	}
	if s.err != nil {
		return s.err
	}
	if err := s.batches.Add(u); err != nil {
		return err
	}
	u.Reset()
	s.marks[key] = mark
	if !s.committing {
		s.committing = true
		s.wg.Go(s.run)
	}
	return nil
}

// run commits until no steps are pending.
func (s *Steps[K, V]) run() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && len(s.marks) > 0 {
		batches, marks := s.batches, s.marks
		s.beginLocked()
		s.turn.Broadcast()
		s.mu.Unlock()
		err := batches.Store(func(list []*engine.Append, seen engine.Seen) error { return s.commit(list, seen, marks) })
		s.mu.Lock()
		if s.err = err; err != nil {
			s.failed()
		}
	}
	s.committing = false
	s.turn.Broadcast()
}

// Err returns the error of a commit that failed since the last Forget.
func (s *Steps[K, V]) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Settle blocks until all steps are stored or a commit has failed, and returns the commit's error.
func (s *Steps[K, V]) Settle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.committing {
		s.turn.Wait()
	}
	return s.err
}

// Close is like Settle, but must be called after the last Add.
func (s *Steps[K, V]) Close() error {
	s.wg.Wait()
	return s.Err()
}

// Forget discards the uncommitted steps and clears the error.
func (s *Steps[K, V]) Forget() {
	_ = s.Settle()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beginLocked()
	s.err = nil
}
