package session

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
)

// These durations are in real time.
const (
	// resumeWait is how long a Link tries only the server that has its session.
	resumeWait = 2 * time.Second
	// The timeout of a connection attempt doubles from connectMin to connectMax, and the pause after a round of them up to
	// retryMax, which must stay well below base.ReclaimTimeout.
	connectMin, connectMax = 3 * time.Second, 12 * time.Second
	retryMin, retryMax     = 5 * time.Millisecond, 500 * time.Millisecond
	// goodbyeMax is how long Close tries to end the session at the server.
	goodbyeMax = time.Second
)

// Options configures a Link.
type Options struct {
	Addrs    []string
	Dial     func(ctx context.Context, addr string) (net.Conn, error)
	SASL     sasl.Mechanism // may be nil
	ClientID string
	Logger   *slog.Logger
	// Wait makes Connect repeat its attempts until its context ends.
	Wait bool
}

// Link is a client's sequence of sessions. It is safe for concurrent use.
type Link struct {
	o       Options
	ctx     context.Context // ends with the Link; its cause is the error of later calls
	stop    context.CancelCauseFunc
	done    chan struct{}    // closed when run has returned
	changed engine.Broadcast // at each new connection, and at the end of a session
	faults  *statelog.Log
	// retryNow ends the pause before the next attempt to connect. It has capacity 1, and is never closed.
	retryNow chan struct{}

	// Workers have their own credit, so that calls which wait for a quota delay no lock renewals.
	credit, workerCredit *semaphore.Weighted

	// Owned by run.
	home     int    // the index of the last server's address
	id       string // of the last session
	live     bool   // that session may still exist
	farewell bool   // its server has said goodbye
	dataset  string // hello.Identity

	stream
	conn         *connection // the current or last one
	state        State
	epoch        uint64 // the number of the current or next session
	requestBytes int
	lastCall     uint64
	calls        map[uint64]*Call // unanswered
	stopResuming func()           // ends the attempts to resume the session; nil unless they are being made
}

// State describes a Link.
type State struct {
	// Down is why there is no connection, or nil. Since is when the last one ended.
	Down  error
	Since time.Time
	// Reconnects and SessionsLost count the connections and sessions that have ended.
	Reconnects, SessionsLost int64
}

// Connect tries each address once, unless o.Wait is set. The caller must close the Link.
func Connect(ctx context.Context, o Options) (*Link, error) {
	l := &Link{o: o, done: make(chan struct{}), credit: semaphore.NewWeighted(creditBytes), faults: statelog.New(o.Logger, base.SystemClock{}),
		workerCredit: semaphore.NewWeighted(creditBytes), epoch: 1, calls: make(map[uint64]*Call)}
	l.wake, l.retryNow = make(chan struct{}, 1), make(chan struct{}, 1)
	timeout := connectMax
	if deadline, ok := ctx.Deadline(); ok && len(l.o.Addrs) > 1 { // a silent address must leave time for the others
		timeout = min(max(time.Until(deadline)/time.Duration(len(l.o.Addrs)), connectMin), connectMax)
	}
	c, err := l.connect(ctx, timeout)
	if err != nil {
		return nil, engine.Interrupted(ctx.Err(), err)
	}
	l.ctx, l.stop = context.WithCancelCause(context.Background())
	go l.run(c)
	return l, nil
}

// connect returns the first connection. It does not wait for a server that has rejected the client.
func (l *Link) connect(ctx context.Context, timeout time.Duration) (*connection, error) {
	var last error
	for pause := base.NewBackoff(base.SystemClock{}, retryMin, retryMax); ; {
		c, errs := l.tryAll(ctx, timeout, false)
		err := errors.Join(errs...)
		switch {
		case c != nil:
			l.faults.End(l)
			return c, nil
		case errors.Is(err, engine.ErrDenied), errors.Is(err, errors.ErrUnsupported):
			return nil, err
		case last == nil || ctx.Err() == nil: // an interrupted attempt does not know the cause
			last = err
		}
		if l.o.Wait && ctx.Err() == nil {
			l.reportFailure(err)
		}
		if !l.o.Wait || pause.Wait(ctx, nil) != nil {
			return nil, fmt.Errorf("%w: %w", engine.ErrUnavailable, last)
		}
	}
}

func (l *Link) reportFailure(err error) {
	l.faults.Begin(slog.LevelWarn, l, strconv.FormatBool(errors.Is(err, engine.ErrDenied)), err, "connecting to the server failed; retrying")
}

// Close ends the session. Unanswered calls fail, and no request is read afterwards.
func (l *Link) Close() { l.CloseWith(engine.ErrClosed) }

// CloseWith is Close with the error for later calls, which must match engine.ErrClosed.
func (l *Link) CloseWith(cause error) {
	l.stop(cause)
	<-l.done
}

// Abandon stops the Link permanently, because its server has other data.
func (l *Link) Abandon(cause error) {
	l.stop(cause)
	if context.Cause(l.ctx) == cause {
		l.o.Logger.Error("dialed Log stopped, because its server has other data", "err", cause)
	}
}

// Context ends when the Link is closed, or has failed permanently. Its cause says which.
func (l *Link) Context() context.Context { return l.ctx }

// Changed returns a channel that is closed at the next connection, or the end of the session.
func (l *Link) Changed() <-chan struct{} { return l.changed.Next() }

// Epoch returns the number of the current session, from 1.
func (l *Link) Epoch() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch
}

// State returns the current state.
func (l *Link) State() State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

var errGoodbye = errors.New("the server is shutting down")

func (l *Link) run(c *connection) {
	defer close(l.done)
	defer l.endSession()
	pause := base.NewBackoff(base.SystemClock{}, retryMin, retryMax)
	for ; c != nil; c = l.reconnect(pause) {
		began, before := time.Now(), l.received
		err, addr := l.serve(c), l.o.Addrs[l.home]
		if c.dropped.Load() {
			err, l.home = errSilent, (l.home+1)%len(l.o.Addrs)
		}
		l.mu.Lock()
		l.state.Down, l.state.Since = fmt.Errorf("%s: %w", addr, err), time.Now()
		l.state.Reconnects++
		l.mu.Unlock()
		if l.received > before || time.Since(began) > retryMax { // otherwise the server may close every connection
			pause.Reset()
		}
		if err == errGoodbye || errors.Is(err, protocol.ErrMalformed) {
			l.endSession()
		}
	}
}

// serve uses a connection until it fails, and closes it.
func (l *Link) serve(c *connection) error {
	var writer sync.WaitGroup
	defer writer.Wait()
	defer c.Close()
	failed := make(chan struct{})
	defer close(failed)
	hangUp := time.AfterFunc(math.MaxInt64, func() { c.Close() })
	defer hangUp.Stop()
	defer context.AfterFunc(l.ctx, func() { hangUp.Reset(goodbyeMax) })()
	writer.Go(func() {
		send := func(frames net.Buffers) error {
			_, err := frames.WriteTo(c.Conn)
			return err
		}
		if l.write(send, func() {}, failed, l.ctx.Done()) != nil || l.ctx.Err() != nil && l.flush(send, kindGoodbye) != nil {
			hangUp.Reset(goodbyeMax) // the reader gets the last replies, and then the same error
		}
	})
	for {
		b, transfer, err := c.readFrame(replyBytesMax)
		if err == nil {
			err = l.receive(b, transfer)
		}
		if err != nil {
			return err
		}
	}
}

func (l *Link) receive(b []byte, transfer time.Duration) error {
	f, err := parseFrame(b)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.acknowledgeLocked(f.received); err != nil {
		return err
	}
	switch c := l.calls[f.call]; {
	case f.kind == kindPing:
	case f.kind == kindGoodbye:
		l.farewell = true
		return errGoodbye
	case f.kind == kindReply && c != nil:
		l.countLocked(&f)
		c.Reply, c.Transfer = f.body, transfer
		c.endLocked(nil)
	default:
		return fmt.Errorf("%w: frame of kind %d for call %d", protocol.ErrMalformed, f.kind, f.call)
	}
	return nil
}

// reconnect returns the next connection, or nil once the Link has ended.
func (l *Link) reconnect(pause *base.Backoff) *connection {
	if l.live {
		resuming, stop := context.WithCancel(l.ctx)
		defer stop()
		l.setStopResuming(stop)
		c := l.retry(resuming, pause)
		l.setStopResuming(nil)
		if c != nil {
			return c
		}
		l.endSession()
	}
	return l.retry(l.ctx, pause)
}

func (l *Link) setStopResuming(stop func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopResuming = stop
}

// retry returns the next connection, or nil once ctx has ended.
func (l *Link) retry(ctx context.Context, pause *base.Backoff) *connection {
	since := time.Now()
	for timeout := connectMin; pause.Wait(ctx, l.retryNow) == nil; {
		c, errs := l.tryAll(ctx, timeout, l.live && time.Since(since) < resumeWait)
		if c != nil {
			l.faults.End(l)
			return c
		}
		err := errors.Join(errs...)
		if errors.Is(err, context.DeadlineExceeded) {
			timeout = base.NextDelay(timeout, connectMin, connectMax)
		}
		if len(errs) == len(l.o.Addrs) && !slices.ContainsFunc(errs, func(err error) bool { return !errors.Is(err, engine.ErrForeignDirectory) }) {
			l.Abandon(err)
		} else if ctx.Err() != nil {
			return nil
		} else {
			l.reportFailure(err)
		}
		l.mu.Lock()
		l.state.Down = err
		l.mu.Unlock()
		if time.Since(since) >= Timeout {
			l.endSession()
		}
	}
	return nil
}

// tryAll tries the addresses, starting with the last server's, and settles for an unfit node if there is no other. With
// stay, it leaves that server only if it is certainly gone or unfit: resuming keeps the outcomes of commits known.
func (l *Link) tryAll(ctx context.Context, timeout time.Duration, stay bool) (_ *connection, errs []error) {
	var unfit []int
	for i := range l.o.Addrs {
		n := (l.home + i) % len(l.o.Addrs)
		c, err := l.try(ctx, timeout, n, false)
		if err == nil {
			return c, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", l.o.Addrs[n], err))
		if errors.Is(err, protocol.ErrUnfit) {
			unfit = append(unfit, n)
		} else if stay && i == 0 && !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	for _, n := range unfit {
		if c, err := l.try(ctx, timeout, n, true); err == nil { // otherwise errs has the cause
			return c, nil
		}
	}
	return nil, errs
}

// try resumes the session at an address, or starts a new one there.
func (l *Link) try(ctx context.Context, timeout time.Duration, n int, insist bool) (*connection, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := l.o.Dial(ctx, l.o.Addrs[n])
	if err != nil {
		return nil, engine.Interrupted(ctx.Err(), err)
	}
	c := &connection{Conn: raw, silenceMax: 2 * timeout, opened: time.Now()}
	c.in = bufio.NewReaderSize(c, 16<<10)
	keep := context.AfterFunc(ctx, func() { raw.Close() })
	w, err := c.handshake(ctx, &l.o, l.o.Addrs[n], hello{Identity: l.dataset, Session: l.id, Resume: l.live, Received: l.received,
		HasChoice: len(l.o.Addrs) > 1, Insists: insist})
	if !keep() {
		return nil, fmt.Errorf("no response: %w", ctx.Err())
	}
	if err == nil {
		err = l.attach(n, c, &w)
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	c.silenceMax = silenceMax
	return c, nil
}

func (l *Link) attach(n int, c *connection, w *welcome) error {
	if w.Session != l.id && l.id != "" {
		l.endSession()
		l.o.Logger.Info("new session with the server", "addr", l.o.Addrs[n], "cause", l.State().Down)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.resumeLocked(w.Received); err != nil {
		return err
	}
	l.home, l.id, l.live, l.dataset = n, w.Session, true, w.Identity
	l.conn, l.state.Down, l.requestBytes = c, nil, w.RequestBytes
	l.changed.Fire()
	return nil
}

// endSession fails the unanswered calls. There is no connection meanwhile.
func (l *Link) endSession() {
	if !l.live {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.calls {
		if c.position >= l.offered || l.farewell && c.position >= l.acked {
			c.endLocked(ErrNotSent)
		} else {
			c.endLocked(ErrLost)
		}
	}
	l.unacked, l.acked, l.written, l.offered, l.received = nil, 0, 0, 0, 0
	l.live, l.farewell = false, false
	l.epoch++
	l.state.SessionsLost++
	l.changed.Fire()
}
