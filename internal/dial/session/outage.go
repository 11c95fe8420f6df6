package session

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// These durations are in real time.
const (
	// stopOutageMax is the part of an outage during which a caller that is stopping still waits for the server. It counts
	// from the start of the outage, so that the waits of several such callers do not add up.
	stopOutageMax = 3 * time.Second
	// stopSilenceMax also ends that wait. It counts from the server's last byte, and leaves time to try another address.
	stopSilenceMax = stopOutageMax + time.Second
	// stopCheckInterval is the time between the checks of both. A caller that stops late thus waits for one more attempt to connect.
	stopCheckInterval = 200 * time.Millisecond
)

var errSilent = errors.New("the server does not respond")

// OnOutage implements calls.Gate.Outages. After giveUp it ends the session, which fails the unanswered calls.
func (l *Link) OnOutage(giveUp func(cause error)) (stop func()) {
	ctx, cancel := context.WithCancel(l.ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		if cause := l.awaitOutage(ctx); cause != nil {
			giveUp(cause)
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.stopResuming != nil {
				l.stopResuming()
			}
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// awaitOutage returns the result of Unavailable once the server counts as gone, or nil when ctx ends.
func (l *Link) awaitOutage(ctx context.Context) error {
	if l.State().Down != nil {
		base.Signal(l.retryNow) // the server may be back
	}
	for base.Sleep(ctx, base.SystemClock{}, stopCheckInterval) == nil {
		l.mu.Lock()
		s, c := l.state, l.conn
		l.mu.Unlock()
		switch {
		case s.Down == nil && c.silence() >= stopOutageMax:
			// The server's machine may have lost power. There is no time to wait for silenceMax, and then for an
			// attempt at the same address.
			c.dropped.Store(true)
			_ = c.Close() // the reader reports errSilent
		case s.Down != nil && (time.Since(s.Since) >= stopOutageMax || c.silence() >= stopSilenceMax):
			return unavailable(s.Down)
		}
	}
	return nil
}
