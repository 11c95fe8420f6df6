package session

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// The bounds of a session.
const (
	// requestsMax limits its requests and unacknowledged replies. A correct client stays far below it.
	requestsMax = 32 << 10
	// standingMax limits the requests that poll or keep something.
	standingMax = 8 << 10
	// requestBytes is charged for a request apart from its data. It covers a reply of smallReplyBytes.
	requestBytes, smallReplyBytes = 4 << 10, 2 << 10
	// repliesBytesMax limits its other replies.
	repliesBytesMax = 32 << 20
	// keptBytesMax limits the memory of its requests that are older than holdMax, while others wait for memory.
	keptBytesMax = 4 << 20
	// lentBytesMax limits what Charge grants to all sessions of a listener beyond the budget and their overdrafts, and
	// borrowedBytesMax the share of one request.
	lentBytesMax, borrowedBytesMax = 16 << 20, 1 << 20
	// workerIdle is how long, in real time, a goroutine keeps its grown stack for the next request.
	workerIdle = 200 * time.Millisecond
)

// The errors for a client that exceeds them.
var (
	ErrTooMany  = fmt.Errorf("%w: the session has %d consumers, workers, members and open transactions", engine.ErrUnavailable, standingMax)
	ErrNoMemory = fmt.Errorf("%w: the listener's memory is exhausted (KafkaLimits.MemoryBytes, MemoryBytesPerAddr)", engine.ErrUnavailable)
)

// Request is a call at the server. Its methods are for its Run function.
type Request struct {
	// Ctx ends when the client cancels the call or the session ends, and when the call has finished and keeps nothing.
	Ctx   context.Context
	Conn  kafkatype.DialConn
	Frame kafkatype.Frame

	// Peer.Handle sets the following. Run returns the reply, or nil to end the session without one.
	Run func() net.Buffers
	// Decoded is the memory of the decoded request.
	Decoded int
	Polls   bool
	// Lane, if it is not nil, orders the requests that have the same value; see AwaitLane.
	Lane any

	s          *session
	id         uint64
	began      time.Time
	cancel     context.CancelFunc
	before     <-chan struct{} // the passed channel of its predecessor in the lane, or nil
	passed     chan struct{}   // closed by PassLane
	replyBytes int64           // reserved

	// Guarded by session.mu.
	held                int64 // of Conn.Requests, apart from requestBytes for the reply
	overdraft           int64 // what Charge may still grant without the budget
	borrowed            int64 // of Server.lent
	kept                any
	release             func()
	standing            bool
	moved               bool // requestBytes is released; see moveLocked
	finished, abandoned bool
}

// ID returns the number of the call. A client numbers its calls in ascending order across all its sessions.
func (r *Request) ID() uint64 { return r.id }

// admit starts a request once there is memory for it. After an error, the client sends it again.
func (s *session) admit(a *attachment, f *frame, in kafkatype.Frame) error {
	decode := func() *Request {
		r := &Request{Conn: a.DialConn, Frame: in, s: s, id: f.call, held: in.Held, began: a.heard}
		s.peer.Handle(r, f.body)
		return r
	}
	r := decode()
	more, err := int64(r.Decoded+requestBytes), error(nil)
	switch {
	case a.Requests().Try(more):
	case more <= in.Held: // it would wait behind a frame that is waiting for the memory of this one
		more = 0
	default:
		ctx, cancel := context.WithTimeout(s.ctx, holdMax)
		more, err = a.Admit(ctx, in, more)
		cancel()
		r = decode() // so that the first result was garbage during the wait
	}
	r.overdraft = in.Held + more
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ctx.Err() != nil: // the final count tells the client that the call has not run
		err = nil
	case err != nil:
		err = ErrNoMemory
	case f.call <= s.lastCall || len(s.requests)+len(s.unacked) >= requestsMax:
		err = fmt.Errorf("%w: call %d is out of order, or one of more than %d", protocol.ErrMalformed, f.call, requestsMax)
	default:
		r.held += more - requestBytes
		s.countLocked(f)
		s.startLocked(r)
		return nil
	}
	a.Requests().Release(r.held + more)
	return err
}

func (s *session) startLocked(r *Request) {
	r.Ctx, r.cancel = context.WithCancel(context.Background())
	s.lastCall, s.requests[r.id] = r.id, r
	if !r.Polls {
		s.busy++
	}
	if r.Lane != nil {
		if last := s.lanes[r.Lane]; last != nil {
			r.before = last.passed
		}
		r.passed, s.lanes[r.Lane] = make(chan struct{}), r
	}
	select {
	case s.work <- r:
	default:
		s.workers.Go(func() { s.serveRequests(r) })
	}
}

func (s *session) serveRequests(r *Request) {
	idle := time.NewTimer(workerIdle)
	defer idle.Stop()
	for r != nil {
		r.run()
		idle.Reset(workerIdle)
		select {
		case r = <-s.work:
		case <-idle.C:
			return
		}
	}
}

func (r *Request) run() {
	var reply net.Buffers
	defer func() {
		if v := recover(); v != nil {
			_, host := r.Conn.Client()
			r.s.srv.Logger.Error("request of a dialed Log panicked", "client", host, "panic", v, "stack", string(debug.Stack()))
		}
		r.PassLane()
		r.finish(reply)
	}()
	reply = r.Run()
}

// finish queues the reply, with its memory.
func (r *Request) finish(reply net.Buffers) {
	s, size := r.s, Size(reply)
	// A reservation may be exceeded by one record. Waiting for the rest while holding it could deadlock.
	if !r.Fits(size) && r.replyBytes == 0 && r.reserve(s.ctx, size) != nil {
		reply = nil
	}
	r.unreserve(r.replyBytes - chargeOf(size))
	if reply == nil {
		s.stop()
	}
	s.mu.Lock()
	r.Run, r.Frame, r.finished = nil, (kafkatype.Frame{}), true
	if !r.Polls {
		s.busy--
		base.Signal(s.finished)
	}
	if reply == nil || s.attached == nil {
		r.deliveredLocked()
	} else {
		s.queueLocked(message{kind: kindReply, call: r.id, body: reply, of: r, queued: time.Now()})
	}
	ends := r.kept == nil || r.abandoned
	s.mu.Unlock()
	base.Signal(s.wake)
	if ends {
		r.abort()
	}
}

// deliveredLocked frees the memory of the reply.
func (r *Request) deliveredLocked() {
	r.unreserve(r.replyBytes)
	if !r.moved {
		r.Conn.Requests().Release(requestBytes)
	}
}

// cancel handles the client's cancellation of a call, which may have ended.
func (s *session) cancel(f *frame) {
	s.mu.Lock()
	if s.ctx.Err() == nil { // otherwise a call before it may be uncounted
		s.countLocked(f)
	}
	r := s.requests[f.call]
	s.mu.Unlock()
	if r != nil {
		r.abort()
	}
}

// abort cancels the request. If it has finished, it also releases it. It is idempotent.
func (r *Request) abort() {
	s := r.s
	r.cancel()
	s.mu.Lock()
	r.abandoned = true
	if !r.finished || s.requests[r.id] == nil {
		s.mu.Unlock()
		return
	}
	delete(s.requests, r.id)
	if r.standing {
		s.standing--
	}
	r.Conn.Requests().Release(r.held)
	s.srv.lent.Add(-r.borrowed)
	release := r.release
	r.kept, r.release = nil, nil
	s.mu.Unlock()
	if release != nil {
		release()
	}
}

// Stand counts the request among those that poll or keep something, or returns ErrTooMany.
func (r *Request) Stand() error {
	s := r.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if !r.standing {
		if s.standing >= standingMax {
			return ErrTooMany
		}
		r.standing = true
		s.standing++
	}
	return nil
}

// Keep makes v available to later requests, until the client cancels this one. release is called then, and must not block.
func (r *Request) Keep(v any, release func()) {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.kept, r.release = v, release
}

// Kept returns what a call of the session keeps, or nil. The id 0 means this call.
func (r *Request) Kept(id uint64) any {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if owner := r.s.requests[cmp.Or(id, r.id)]; owner != nil {
		return owner.kept
	}
	return nil
}

// Charge adds to the memory of the request and of what it keeps, or returns ErrNoMemory. Later requests may call it too.
// It cannot wait, so a request may exceed the budget by its own size, and borrow more: otherwise backpressure would fail
// ordinary calls.
func (r *Request) Charge(bytes int) error {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if r.s.requests[r.id] == nil {
		return context.Canceled
	}
	switch n := int64(bytes); {
	case r.Conn.Requests().Try(n):
		r.held += n
	case n <= r.overdraft:
		r.overdraft -= n
	case r.s.srv.lent.Add(n) <= lentBytesMax && r.borrowed+n <= borrowedBytesMax:
		r.borrowed += n
	default:
		r.s.srv.lent.Add(-n)
		return ErrNoMemory
	}
	return nil
}

// Session returns a context that ends with the session.
func (r *Request) Session() context.Context { return r.s.ctx }

// Go runs fn on a goroutine for which the end of the session waits.
func (r *Request) Go(fn func()) { r.s.workers.Go(fn) }

// AwaitLane waits until the earlier requests of the lane have called PassLane or finished.
func (r *Request) AwaitLane() {
	if r.before != nil {
		<-r.before
	}
}

// PassLane lets the next request of the lane continue. It is idempotent.
func (r *Request) PassLane() {
	if r.Lane == nil {
		return
	}
	r.AwaitLane()
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if r.s.lanes[r.Lane] == r {
		delete(r.s.lanes, r.Lane)
	}
	close(r.passed)
	r.Lane = nil
}

// chargeOf returns the reservation that a reply needs.
func chargeOf(size int) int64 {
	if size <= smallReplyBytes {
		return 0
	}
	return int64(min(size, repliesBytesMax))
}

// Fits extends the reservation to a reply of the given size, and reports whether that was possible without waiting.
func (r *Request) Fits(size int) bool { return r.extend(chargeOf(size) - r.replyBytes) }

func (r *Request) extend(more int64) bool {
	if more <= 0 {
		return true
	}
	if !r.s.replies.TryAcquire(more) {
		return false
	}
	if !r.Conn.Responses().Try(more) {
		r.s.replies.Release(more)
		return false
	}
	r.replyBytes += more
	return true
}

// Reserve replaces the reservation with one for a reply of the given size, and waits for the memory if necessary.
func (r *Request) Reserve(size int) error {
	r.unreserve(r.replyBytes)
	if r.Fits(size) {
		return nil
	}
	return r.reserve(r.Ctx, size)
}

func (r *Request) reserve(ctx context.Context, size int) (err error) {
	if err := r.s.replies.Acquire(ctx, chargeOf(size)); err != nil {
		return err
	}
	r.replyBytes, err = r.Conn.Responses().Acquire(ctx, chargeOf(size))
	r.s.replies.Release(chargeOf(size) - r.replyBytes)
	return err
}

func (r *Request) unreserve(n int64) {
	if n > 0 {
		r.replyBytes -= n
		r.s.replies.Release(n)
		r.Conn.Responses().Release(n)
	}
}
