package process

import (
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// streamBytes is the amount of pending data at which Add blocks.
const streamBytes = 1 << 20

// stream commits the transactions that have read nothing. Those that are added during a commit share the next one,
// which includes the last mark of each partition. Unlike the calls of a chunk, they cannot depend on each other, so the
// stream keeps no consumed records, and a call that fails or is too large for the commit never runs again.
//
// Invariants: the commit goroutine runs as long as there are marks and no error, and transactions are
// committed in order.
type stream struct {
	buffers *txbuf.Factory
	commit  func(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error
	failed  func()

	mu         sync.Mutex
	changed    sync.Cond                         // on mu; signaled when a commit starts or ends
	batches    *txbuf.Batches                    // not yet taken by a commit
	marks      map[*member.Partition]member.Mark // of the transactions not yet taken by a commit
	committing bool
	err        error // error of a failed commit; blocks further commits until Forget

	wg sync.WaitGroup // tracks run
}

// newStream returns a stream that stores through commit, which is never called concurrently. failed
// is called once Err reports a commit error, and must not call methods of the stream.
func newStream(buffers *txbuf.Factory, commit func(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error, failed func()) *stream {
	s := &stream{buffers: buffers, commit: commit, failed: failed}
	s.changed.L = &s.mu
	s.beginLocked()
	return s
}

func (s *stream) beginLocked() {
	s.batches, s.marks = s.buffers.Batches(), make(map[*member.Partition]member.Mark)
}

// Add takes the records of u and queues them for the next commit. It blocks while too much data is
// pending. If an earlier commit has failed, it returns that error, and neither this transaction nor any
// other after that commit is stored.
func (s *stream) Add(u *txbuf.Buffer, p *member.Partition, mark member.Mark) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && len(s.marks) > 0 && (s.batches.Bytes() >= streamBytes || !s.batches.Fits(u)) {
		s.changed.Wait()
	}
	if s.err != nil {
		return s.err
	}
	if err := s.batches.Add(u); err != nil {
		return err
	}
	u.Reset()
	s.marks[p] = mark
	if !s.committing {
		s.committing = true
		s.wg.Go(s.run)
	}
	return nil
}

// run commits until no transactions are pending.
func (s *stream) run() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil && len(s.marks) > 0 {
		batches, marks := s.batches, s.marks
		s.beginLocked()
		s.changed.Broadcast()
		s.mu.Unlock()
		err := batches.Store(func(list []*engine.Append, seen engine.Seen) error { return s.commit(list, seen, marks) })
		s.mu.Lock()
		s.err = err
		if err != nil {
			s.failed()
		}
	}
	s.committing = false
	s.changed.Broadcast()
}

// Err returns the error of a commit that failed since the last Forget.
func (s *stream) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Settle blocks until all transactions are stored or a commit has failed, and returns the commit's error.
func (s *stream) Settle() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.committing {
		s.changed.Wait()
	}
	return s.err
}

// Close is like Settle, but must be called after the last Add.
func (s *stream) Close() error {
	s.wg.Wait()
	return s.Err()
}

// Forget discards the uncommitted transactions and clears the error.
func (s *stream) Forget() {
	_ = s.Settle()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.beginLocked()
	s.err = nil
}
