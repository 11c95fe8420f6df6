package produce

import (
	"sync"

	"github.com/leatlog/leat/internal/engine"
)

// stepsBytes is what steps may take before the next one has to wait for its turn.
const stepsBytes = 1 << 20

// Steps stores updates that are made one after the other, many of them by one commit: those that come
// while one is under way share the next. With each goes a mark, and of those under one key the last.
//
// Invariants: a goroutine commits as long as there are marks and no error; each commit has the
// steps behind those of the one before it.
type Steps[K comparable, V any] struct {
	updates *Updates
	commit  func(batches []*engine.Append, seen engine.Seen, marks map[K]V) error
	failed  func()

	mu         sync.Mutex
	turn       sync.Cond // on mu: a commit has begun or ended
	batches    *Batches  // that no commit has taken
	marks      map[K]V   // of all steps that no commit has taken
	committing bool
	err        error // of a commit: there is no other one until Forget

	wg sync.WaitGroup // run
}

// NewSteps returns Steps that commit by a function, which is called by one goroutine at a time. failed is
// called once Err returns the error of a commit; it must not call the Steps.
func NewSteps[K comparable, V any](updates *Updates, commit func(batches []*engine.Append, seen engine.Seen, marks map[K]V) error, failed func()) *Steps[K, V] {
	s := &Steps[K, V]{updates: updates, commit: commit, failed: failed}
	s.turn.L = &s.mu
	s.beginLocked()
	return s
}

func (s *Steps[K, V]) beginLocked() { s.batches, s.marks = s.updates.Batches(), make(map[K]V) }

// Add has a step stored soon, and takes its records. It waits when too much is on its way. It returns the
// error of a commit that has failed: then neither the step is stored nor what came after that commit.
func (s *Steps[K, V]) Add(u *Update, key K, mark V) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && len(s.marks) > 0 && (s.batches.Bytes() >= stepsBytes || !s.batches.Fits(u)) {
		s.turn.Wait()
	}
	if s.err != nil {
		return s.err
	}
	if err := s.batches.Add(u); err != nil { // it did not fit, and is alone
		s.batches = s.updates.Batches()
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

// run commits until there is nothing left.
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

// Err returns the error of a commit that has failed since the last Forget.
func (s *Steps[K, V]) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Settle returns when all steps are stored, or one has failed: with its error.
func (s *Steps[K, V]) Settle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.committing {
		s.turn.Wait()
	}
	return s.err
}

// Close is Settle after the last Add.
func (s *Steps[K, V]) Close() error {
	s.wg.Wait()
	return s.Err()
}

// Forget drops the steps that are not stored, with the error that keeps them from it.
func (s *Steps[K, V]) Forget() {
	_ = s.Settle()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beginLocked()
	s.err = nil
}
