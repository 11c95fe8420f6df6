package session

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// These durations are in real time.
const (
	// When the listener stops, calls have drainMax to finish, and the client another second to read their replies.
	drainMax = 2 * time.Second
	// holdMax is how long a reply may hold memory that others are waiting for, and how long a request waits for memory.
	holdMax = 30 * time.Second
	// shortageMax is how long requests wait for memory before that ends a session that keeps much, such as many consumers.
	shortageMax = 20 * time.Second
	// insistMax is how long an unfit node serves a client before it has that try the other nodes again.
	insistMax = 5 * time.Second
	// excuseMax limits Peer.Excuse, which delays a shutdown.
	excuseMax = time.Second
)

// Service gives the calls their meaning.
type Service interface {
	// Identity names the data that is served. Unless known is empty or names an earlier state of that data, it returns
	// engine.ErrForeignDirectory.
	Identity(known string) (string, error)
	// Unfit returns why clients should prefer another node, or nil.
	Unfit() error
	// Open returns the Peer of a new session.
	Open(ctx context.Context) (Peer, error)
}

// Peer serves one session. Its methods may be called concurrently.
type Peer interface {
	// Handle decodes the next request, and sets the fields of r that describe its work. It must not block.
	Handle(r *Request, body []byte)
	// Disconnected reports that a connection was closed, so the client's process may have ended. It must not block.
	Disconnected()
	// RequireReclaim follows Disconnected once the running calls have finished, because they would count as a reclaim.
	// ctx ends if the client resumes the session.
	RequireReclaim(ctx context.Context)
	// Excuse reports that the server has ended the session of a connected client, because it is shutting down.
	Excuse(ctx context.Context)
}

// Server has the sessions of one listener. It has no goroutines outside the calls of Serve.
type Server struct {
	Service Service
	Logger  *slog.Logger

	sessions sync.Map // by id
	closing  atomic.Bool
	count    atomic.Int64
	lent     atomic.Int64 // see lentBytesMax
}

// Sessions returns their current number.
func (srv *Server) Sessions() int { return int(srv.count.Load()) }

// Shutdown ends all sessions, as the end of Serve's context does, and rejects new ones. It waits for them for a limited time.
func (srv *Server) Shutdown() {
	srv.closing.Store(true)
	for _, s := range srv.sessions.Range {
		s.(*session).stop()
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainMax+excuseMax)
	defer cancel()
	for _, s := range srv.sessions.Range {
		select {
		case <-s.(*session).ended:
		case <-ctx.Done():
		}
	}
}

// session is the server's side of a session.
type session struct {
	srv      *Server
	id, user string
	peer     Peer
	ctx      context.Context // ends when the session must drain
	stop     context.CancelFunc
	ended    chan struct{} // closed when no call runs any more
	replies  *semaphore.Weighted
	work     chan *Request // to idle workers; closed at the end
	workers  sync.WaitGroup
	finished chan struct{} // signaled when busy falls; capacity 1, never closed

	stream
	attached *attachment // nil once the session is ending
	lastCall uint64
	requests map[uint64]*Request // running, or keeping something
	busy     int                 // the running requests that do not poll
	standing int                 // the requests that poll or keep something
	lanes    map[any]*Request    // the last request of each lane that has not passed
	calm     time.Time           // when checkMemory last found no request waiting

	discarded uint64 // the number of replies up to the last one that reclaim has discarded
}

// attachment is one connection's use of a session.
type attachment struct {
	kafkatype.DialConn
	hello
	since   time.Time
	heard   time.Time       // of the last frame
	resumed context.Context // canceled by its successor
	resume  context.CancelFunc
	left    chan struct{} // closed when it no longer uses the session
}

// Serve implements kafkatype.DialServer. After the connection has failed, it waits for the session to be resumed or to end.
func (srv *Server) Serve(ctx context.Context, conn kafkatype.DialConn, first []byte) error {
	a := &attachment{DialConn: conn, since: time.Now(), left: make(chan struct{})}
	a.resumed, a.resume = context.WithCancel(context.Background())
	defer close(a.left)
	d := binfmt.NewDecoder(first)
	if lowest, highest := d.Uint16(), d.Uint16(); lowest > protocol.Version || highest < protocol.Version {
		return conn.Write(net.Buffers{handshakeFrame([]uint16{0, protocol.Version, protocol.Version})})
	}
	var s *session
	var w welcome
	_, err := protocol.Decode(d.Rest(), handshakeBytesMax, &a.hello)
	if err == nil {
		s, err = srv.attach(ctx, a, &w)
	}
	err = cmp.Or(conn.Write(net.Buffers{handshakeFrame([]uint16{protocol.Version}, &err, &w)}), err)
	if s == nil {
		return err
	}
	defer s.detach(a)
	a.heard = time.Now()
	if err == nil {
		err = s.serve(a)
	}
	conn.Close(err)
	switch {
	case ctx.Err() != nil || srv.closing.Load():
		excusing, cancel := context.WithTimeout(context.Background(), excuseMax)
		defer cancel()
		s.peer.Excuse(excusing)
	case time.Since(a.heard) < silenceMax: // silence is no sign that the client has ended
		s.peer.Disconnected()
		s.workers.Go(func() { s.requireReclaim(ctx, a) })
	}
	return err
}

// requireReclaim calls Peer.RequireReclaim after a's connection was closed.
func (s *session) requireReclaim(ctx context.Context, a *attachment) {
	s.drain(a.resumed.Done())
	if a.resumed.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	defer context.AfterFunc(a.resumed, cancel)()
	defer context.AfterFunc(s.ctx, cancel)()
	s.peer.RequireReclaim(ctx)
}

// attach returns the session of a hello. The caller must detach from it, even with an error.
func (srv *Server) attach(ctx context.Context, a *attachment, w *welcome) (s *session, err error) {
	if srv.closing.Load() {
		return nil, errGoodbye
	}
	w.Identity, err = srv.Service.Identity(a.Identity)
	if err != nil {
		return nil, err
	}
	if err := srv.Service.Unfit(); err != nil && a.HasChoice && !a.Insists {
		return nil, fmt.Errorf("%w: %w", protocol.ErrUnfit, err)
	}
	limited, cancel := context.WithTimeout(ctx, connectMax)
	defer cancel()
	user, _ := a.Client()
	if found, ok := srv.sessions.Load(a.Session); ok && found.(*session).user == user {
		s = found.(*session)
		if !a.Resume || !s.takeOver(a) {
			s.stop()
			if err := detach.Wait(limited, s.ended); err != nil { // or its commits could follow those of its successor
				return nil, fmt.Errorf("the calls of the previous session are still running: %w", err)
			}
			s = nil
		}
	}
	if s == nil {
		peer, err := srv.Service.Open(limited)
		if err != nil {
			return nil, err
		}
		s, a.Received = srv.newSession(ctx, user, peer, a), 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Session, w.Received = s.id, s.received
	w.RequestBytes, _ = a.Limits()
	return s, s.resumeLocked(a.Received)
}

func (srv *Server) newSession(ctx context.Context, user string, p Peer, a *attachment) *session {
	s := &session{srv: srv, id: rand.Text(), user: user, peer: p, ended: make(chan struct{}), replies: semaphore.NewWeighted(repliesBytesMax),
		work: make(chan *Request), finished: make(chan struct{}, 1), attached: a, requests: make(map[uint64]*Request), lanes: make(map[any]*Request)}
	s.wake = make(chan struct{}, 1)
	s.ctx, s.stop = context.WithCancel(ctx)
	srv.sessions.Store(s.id, s)
	srv.count.Add(1)
	if srv.closing.Load() { // Shutdown may have missed it
		s.stop()
	}
	return s
}

var errReplaced = errors.New("the session was resumed on another connection")

// takeOver makes a the only user of the session, unless that is ending or lacks replies that the client needs.
func (s *session) takeOver(a *attachment) bool {
	s.mu.Lock()
	previous := s.attached
	if previous == nil || s.ctx.Err() != nil || a.Received < s.discarded {
		s.mu.Unlock()
		return false
	}
	s.attached = a
	s.mu.Unlock()
	previous.resume()
	previous.Close(errReplaced)
	<-previous.left
	return true
}

// serve uses a connection until it fails or the session ends.
func (s *session) serve(a *attachment) (err error) {
	var writer sync.WaitGroup
	defer writer.Wait()
	defer func() { a.Close(err) }()
	failed := make(chan struct{})
	defer close(failed)
	hangUp := time.AfterFunc(math.MaxInt64, func() { a.Close(os.ErrDeadlineExceeded) })
	defer hangUp.Stop()
	defer context.AfterFunc(s.ctx, func() { hangUp.Reset(drainMax + time.Second) })()
	writer.Go(func() {
		flushed, stop := s.reclaimer(a)
		defer stop()
		var checked time.Time
		err := s.write(func(frames net.Buffers) error {
			if time.Since(checked) >= time.Second {
				checked = time.Now()
				if err := s.checkMemory(a); err != nil {
					return err
				}
			}
			return a.Write(frames)
		}, flushed, failed, s.ctx.Done())
		if err == nil && s.ctx.Err() != nil {
			s.drain(failed)
			err = s.flush(a.Write, kindGoodbye) // the client hangs up; closing first could discard its last replies
		}
		if err != nil {
			a.Close(err)
			s.reclaimUntil(a, failed)
		}
	})
	for checked := (time.Time{}); err == nil; {
		var f kafkatype.Frame
		f, err = a.Read(silenceMax)
		if err != nil {
			break
		}
		a.heard, err = time.Now(), s.receive(a, f)
		if err == nil && a.heard.Sub(checked) >= time.Second {
			checked, err = a.heard, s.check(a)
		}
	}
	if errors.Is(err, protocol.ErrMalformed) {
		s.expel(a, err)
	}
	return err
}

// check returns an error if the client should not continue on this connection.
func (s *session) check(a *attachment) error {
	if err := s.checkMemory(a); err != nil {
		return err
	}
	if a.HasChoice && (!a.Insists || time.Since(a.since) >= insistMax) {
		return s.srv.Service.Unfit()
	}
	return nil
}

// checkMemory ends the session if it has held memory for too long while others wait. Both the reader and the writer call it,
// because a client can block either.
func (s *session) checkMemory(a *attachment) error {
	requests := a.Requests().Awaited()
	s.mu.Lock()
	if !requests {
		s.calm = time.Now()
	}
	if !requests && !a.Responses().Awaited() || s.ctx.Err() != nil {
		s.mu.Unlock()
		return nil
	}
	old, kept := time.Now().Add(-holdMax), int64(0)
	for _, r := range s.requests {
		if r.began.Before(old) {
			kept += r.held + r.borrowed
		}
	}
	hoards := time.Since(s.calm) >= shortageMax && kept > keptBytesMax || len(s.unacked) > 0 && s.unacked[0].queued.Before(old)
	s.mu.Unlock()
	if !hoards {
		return nil
	}
	err := fmt.Errorf("its calls or replies have held memory for %v while others wait: %w", holdMax, os.ErrDeadlineExceeded)
	s.expel(a, err)
	return err
}

// expel ends the session of a client that breaks the rules.
func (s *session) expel(a *attachment, why error) {
	user, host := a.Client()
	s.srv.Logger.Warn("session of a dialed Log terminated", "user", user, "client", host, "err", why)
	s.stop()
}

// receive handles a frame, and releases its memory or passes that to a request.
func (s *session) receive(a *attachment, in kafkatype.Frame) error {
	f, err := parseFrame(in.Bytes)
	if err == nil {
		s.mu.Lock()
		err = s.acknowledgeLocked(f.received)
		s.mu.Unlock()
	}
	if err == nil && f.kind == kindCall {
		return s.admit(a, &f, in)
	}
	switch a.Requests().Release(in.Held); {
	case err != nil, f.kind == kindPing:
	case f.kind == kindCancel:
		s.cancel(&f)
	case f.kind == kindGoodbye:
		s.stop()
		return io.EOF
	default:
		return fmt.Errorf("%w: frame of kind %d", protocol.ErrMalformed, f.kind)
	}
	return err
}

// drain waits for the running calls, so that a planned restart leaves no outcome unknown. No call is admitted meanwhile.
func (s *session) drain(failed <-chan struct{}) {
	for expired := time.After(drainMax); ; {
		s.mu.Lock()
		busy := s.busy
		s.mu.Unlock()
		if busy == 0 {
			return
		}
		select {
		case <-s.finished:
		case <-failed:
			return
		case <-expired:
			return
		}
	}
}

func (s *session) awaitResumption(a *attachment) {
	for expired := time.After(max(Timeout-time.Since(a.heard), Timeout-silenceMax)); s.checkMemory(a) == nil; {
		select {
		case now := <-time.After(time.Second):
			s.reclaim(a, now, true) // the next handshake needs memory too
			continue
		case <-a.resumed.Done():
		case <-s.ctx.Done():
		case <-expired:
		}
		return
	}
}

// detach waits for the client to resume the session, and otherwise ends it.
func (s *session) detach(a *attachment) {
	s.awaitResumption(a)
	s.mu.Lock()
	if s.attached != a {
		s.mu.Unlock()
		return
	}
	s.attached, s.offered = nil, math.MaxUint64
	_ = s.acknowledgeLocked(s.acked + uint64(len(s.unacked))) // frees the replies; the count is in range
	requests := slices.Collect(maps.Values(s.requests))
	s.mu.Unlock()
	s.stop()
	for _, r := range requests {
		r.abort()
	}
	close(s.work)
	s.workers.Wait()
	s.srv.sessions.Delete(s.id)
	s.srv.count.Add(-1)
	close(s.ended)
}
