package adminclient

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// DialFunc opens a connection to a broker.
type DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// FailSilent returns a DialFunc whose connections fail if the broker does not respond at all: a dead
// machine, a stopped process, or a node that is still starting. kgo then turns to another broker, or
// reports the error for that broker alone. Otherwise it waits for seconds, even after a request's context
// has ended.
//
// limit covers connecting and the first response. That is the one to ApiVersions, so no change is
// interrupted. Further connections to a silent broker fail at once for the time of shun. A client with one
// seed has no other broker to turn to, and gets no limit until it has had a response.
func FailSilent(dial DialFunc, seeds int, limit, shun time.Duration) DialFunc {
	s := &silentBrokers{next: dial, limit: limit, shun: shun}
	s.armed.Store(seeds > 1)
	return s.dial
}

type silentBrokers struct {
	next        DialFunc
	limit, shun time.Duration
	armed       atomic.Bool // limit applies
	until       sync.Map    // address to the time.Time at which shunning ends
}

// errorFor returns the kind of error after which kgo tries another broker.
func (s *silentBrokers) errorFor(addr string) error {
	return &net.OpError{Op: "connect to", Net: addr, Err: silentError{s.limit, s.shun > 0}}
}

type silentError struct {
	limit   time.Duration
	shunned bool
}

func (e silentError) Error() string { return fmt.Sprintf("no response within %v", e.limit) }

// Temporary makes kgo retry, without which a coordinator lookup would end at the first silent broker. A
// retry costs no time only if that broker is shunned.
func (e silentError) Temporary() bool { return e.shunned }

func (s *silentBrokers) note(addr string) error {
	s.until.Store(addr, time.Now().Add(s.shun))
	return s.errorFor(addr)
}

func (s *silentBrokers) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if until, ok := s.until.Load(addr); ok && time.Now().Before(until.(time.Time)) {
		return nil, s.errorFor(addr)
	}
	s.until.Delete(addr)
	deadline := time.Now().Add(s.limit)
	if !s.armed.Load() {
		deadline = deadline.Add(unlimited)
	}
	within, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err := s.next(within, network, addr)
	if err != nil {
		if ctx.Err() == nil && !time.Now().Before(deadline) {
			err = s.note(addr)
		}
		return nil, err
	}
	c := &watchedConn{Conn: conn, brokers: s}
	c.timer = time.AfterFunc(time.Until(deadline), func() {
		c.silent.Store(new(s.note(addr)))
		_ = conn.Close() // the client sees the error of its pending read or write
	})
	return c, nil
}

// unlimited is longer than kgo's own timeouts.
const unlimited = time.Hour

// watchedConn is a connection that is closed unless it receives data in time.
type watchedConn struct {
	net.Conn
	brokers *silentBrokers
	timer   *time.Timer
	silent  atomic.Pointer[error] // set when timer has fired
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.timer.Stop() {
		c.brokers.armed.Store(true)
	}
	return n, c.explain(err)
}

func (c *watchedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.explain(err)
}

func (c *watchedConn) Close() error {
	c.timer.Stop()
	return c.Conn.Close()
}

func (c *watchedConn) explain(err error) error {
	if silent := c.silent.Load(); err != nil && silent != nil {
		return *silent
	}
	return err
}
