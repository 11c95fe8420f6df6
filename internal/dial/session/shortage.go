package session

import (
	"math"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// A reply holds memory until it is acknowledged, and its acknowledgement may be behind a request that waits for that
// memory. So while requests wait, written replies move to the budget for responses. If that is exhausted too, they are
// discarded, and the session can only be resumed by a client that has received them.
const (
	// reclaimDelay is how long, in real time, an acknowledgement has before that.
	reclaimDelay = 100 * time.Millisecond
	// reclaimedMax limits those replies of a session. It is twice what the credit of a Link allows.
	reclaimedMax = 4 * creditBytes / creditMin
	// finishedBytes is the memory of a finished request, apart from its reply.
	finishedBytes = 512
)

// reclaimer returns the function that a connection's writer calls when it has written everything.
func (s *session) reclaimer(a *attachment) (flushed func(), stop func() bool) {
	var due time.Time
	timer := time.AfterFunc(math.MaxInt64, func() { base.Signal(s.wake) })
	return func() {
		if now := time.Now(); !now.Before(due) && s.reclaim(a, now, false) {
			due = now.Add(reclaimDelay)
			timer.Reset(reclaimDelay)
		}
	}, timer.Stop
}

// reclaimUntil replaces the writer of a closed connection, whose reader may still wait for memory.
func (s *session) reclaimUntil(a *attachment, done <-chan struct{}) {
	for {
		select {
		case now := <-time.After(reclaimDelay):
			s.reclaim(a, now, true)
		case <-done:
			return
		}
	}
}

// reclaim frees the memory for which requests wait, and reports whether any written reply is unacknowledged. On a
// closed connection, all count as written.
func (s *session) reclaim(a *attachment, now time.Time, closed bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	written := s.unacked[:min(s.written-s.acked, reclaimedMax)]
	if closed {
		written = s.unacked[:min(len(s.unacked), reclaimedMax)]
	}
	if s.attached == a && a.Requests().Awaited() {
		for i := 0; i < len(written) && now.Sub(written[i].queued) >= reclaimDelay; i++ {
			if m := &written[i]; m.of != nil && !m.of.moveLocked(Size(m.body)) {
				m.of.deliveredLocked()
				m.of, m.body, s.discarded = nil, nil, max(s.discarded, s.acked+uint64(i)+1)
			}
		}
	}
	return len(written) > 0
}

// moveLocked charges a reply to the budget for responses alone. It returns false if that is exhausted.
func (r *Request) moveLocked(size int) bool {
	if r.moved {
		return !r.Conn.Responses().Awaited()
	}
	r.moved = r.extend(int64(finishedBytes+size) - r.replyBytes)
	if r.moved {
		r.Conn.Requests().Release(requestBytes)
	}
	return r.moved
}
