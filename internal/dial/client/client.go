// Package client is the engine of a dialed Log. It forwards each call to one server, through a session.
//
// Producers, consumers, transactions and workers run unchanged on top of it. It keeps a copy of the server's metadata
// (metadata.go), prefetches for consumers (feed.go), and decides for each call what the end of a session means: most are
// sent again, reads continue in a new snapshot (rows.go), and a commit has an unknown outcome (commit.go).
//
// A Client has one goroutine for events, one for lost signals, one for the server's time, and one for each consumer,
// member and worker. At the start of a session, it has one for each partition that is being consumed (history.go).
//
// The copies that a Client keeps lag behind the server. Changed topics and queue settings arrive within a round trip, and
// a call that does not know a topic asks the server first. A consumer's lag is up to 100 ms and a round trip old, and its
// position can show an offset reset before the records arrive. Commits and DescribeQueue can return 250 ms after their
// context ends, to report the outcome.
//
// After a rollback of the server, only the high watermark is compared if no batch was fetched, or if the batch is deleted
// or only in the bucket. If a new session reports lower offsets, the Client asks the partition's leader, so that it
// follows a rollback but not a node that lags.
//
// # Differences from Open
//
// Consumer.Lag returns the last known lag while the server is unreachable. Internal topics cannot be altered. Timestamps
// use the clock of the client's process, or the server's if the two differ by over a second. A row expires once that
// clock and the server's last reported time have both passed its deadline. Reading an expired row in Update also needs
// the ACL write, because Update deletes the row.
//
// While no server is reachable, any call to which you pass a job handler's context waits without a limit. When the
// connection closes or the server restarts, a job of a queue with OrderByKey moves to another worker only after the
// queue's LockDuration, because the old worker may still be running it.
//
// # Limits
//
// A dialed Log has at most 512 requests and 16 MiB in flight, and the same again for workers. Further calls wait. It can
// have 8,192 workers, group members, open transactions and consumers in total. Each consumer counts twice. Prefetched
// records take up to an eighth of MemoryBudget, at most 32 MiB.
//
// An unresponsive dialed Log can hold old versions of rows, which take disk space, for up to 5 minutes, and server
// memory for requests and responses for up to 30 s.
package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/operations"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Options configures a Client.
type Options struct {
	session.Options
	Host    Host
	Catalog *catalog.Catalog
	Guard   *clockguard.Guard
	Memory  memory.Budget
	// Closing is closed when the Log starts to close. The session ends at most CloseTimeout later.
	Closing <-chan struct{}
}

// Host is the part of the Log that a Client needs.
type Host interface {
	Draining() context.Context
	TopicChanged(t *engine.Topic, gone bool)
	CallTopicHooks(topic string, partitions int, gone bool)
	DropJob(group string, job queueapi.JobID)
	// StopWorkers is called when the Client has failed permanently. An idle worker makes no call that would tell it.
	StopWorkers(cause error)
}

// Client is a connection to a Log in another process. It is safe for concurrent use.
type Client struct {
	o      Options
	link   *session.Link
	ctx    context.Context // of link, and persistent
	faults *statelog.Log
	tasks  sync.WaitGroup
	lastID atomic.Uint64 // of partitions, readers and signals

	server  atomic.Pointer[protocol.ServerInfo]
	meta    metadata
	signals signals
	feeds   feeds
	stretch atomic.Int64 // see protocol.EventsReply

	followers atomic.Int32  // see followersMax
	verifying chan struct{} // a semaphore; see verifyingMax
}

var (
	_ engine.Backend      = (*Client)(nil)
	_ operations.Operator = (*Client)(nil)
)

// Connect opens a session, and loads the metadata.
func Connect(ctx context.Context, o Options) (*Client, error) {
	if o.Wait {
		ctx = engine.Persistent(ctx)
	}
	link, err := session.Connect(ctx, o.Options)
	if err != nil {
		return nil, err
	}
	c := &Client{o: o, link: link, ctx: engine.Persistent(link.Context()), faults: statelog.New(o.Logger, base.SystemClock{})}
	c.meta.init()
	c.verifying = make(chan struct{}, verifyingMax)
	c.signals.by, c.feeds.by = make(map[uint64]func()), make(map[chan<- struct{}]*feed)
	c.tasks.Go(c.repeatSignals)
	c.repeat(c.ctx, "metadata", c.followEvents)
	if err = c.sync(ctx, protocol.SyncRequest{}); err == nil {
		err = c.readTime(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.repeat(c.ctx, "time", c.followTime)
	c.tasks.Go(func() { // producers and commits may be waiting for a server
		select {
		case <-o.Closing:
			if base.Sleep(c.ctx, base.SystemClock{}, c.CloseTimeout()) == nil {
				<-o.Host.Draining().Done() // ends at the same time, and stops the retries
				link.Close()
			}
		case <-c.ctx.Done():
			o.Host.StopWorkers(c.Err())
		}
	})
	return c, nil
}

// Close implements engine.Backend.
func (c *Client) Close() error {
	c.link.Close()
	c.tasks.Wait()
	return nil
}

// OnOutage implements calls.Gate.Outages.
func (c *Client) OnOutage(giveUp func(cause error)) (stop func()) { return c.link.OnOutage(giveUp) }

// Disconnect fails all current and later calls of a Log that is closing without a server. Close must still be called.
func (c *Client) Disconnect(cause error) {
	c.link.CloseWith(fmt.Errorf("%w: %w", engine.ErrClosed, cause))
}

// Server returns the server's settings.
func (c *Client) Server() *protocol.ServerInfo { return c.server.Load() }

// State describes the connection.
func (c *Client) State() session.State { return c.link.State() }

// Err implements engine.Backend.
func (c *Client) Err() error { return context.Cause(c.ctx) }

// CheckReady implements engine.Backend. It does not wait for a server that is known to be unavailable.
func (c *Client) CheckReady(ctx context.Context) error {
	err := c.awaitConnection(ctx, time.Second)
	if err == nil {
		_, err = call(ctx, c, protocol.Ready, none{})
	}
	if errors.Is(err, engine.ErrUnavailable) {
		return fmt.Errorf("%w: %w", engine.ErrNotReady, err)
	}
	return err
}

// awaitConnection returns engine.ErrUnavailable once an outage has lasted for limit.
func (c *Client) awaitConnection(ctx context.Context, limit time.Duration) error {
	if c.link.State().Down == nil {
		return nil
	}
	changed := c.link.Changed()
	if s := c.link.State(); s.Down != nil {
		select {
		case <-changed:
		case <-ctx.Done():
		case <-c.ctx.Done():
		case <-time.After(limit - time.Since(s.Since)):
		}
	}
	return cmp.Or(c.Err(), c.link.Unavailable())
}

// CloseTimeout implements engine.Backend.
func (c *Client) CloseTimeout() time.Duration { return session.Timeout }

// LeadersChanged implements engine.Backend. A producer retries after each reconnection.
func (c *Client) LeadersChanged() <-chan struct{} { return c.link.Changed() }

// Leads implements engine.Backend.
func (c *Client) Leads(engine.Partition) bool { return false }

// Stretch implements engine.Backend. It follows the server.
func (c *Client) Stretch(timeout time.Duration) time.Duration {
	return timeout * time.Duration(1+c.stretch.Load())
}

// repeat calls step on a new goroutine until ctx ends. It logs failures, and pauses after them.
func (c *Client) repeat(ctx context.Context, what string, step func(context.Context) error) {
	c.tasks.Go(func() {
		defer c.faults.Forget(&step)
		pause := base.NewBackoff(base.SystemClock{}, 100*time.Millisecond, 5*time.Second)
		for ctx.Err() == nil {
			if err := step(ctx); err != nil && !session.Ended(err) && ctx.Err() == nil {
				c.faults.Begin(slog.LevelWarn, &step, "", err, "request to the server failed; retrying", "request", what)
				_ = pause.Wait(ctx, nil) // the loop ends with ctx
			} else if !pause.First() {
				c.faults.End(&step)
				pause.Reset()
			}
		}
	})
}

// timeInterval is how often, in real time, the server's time is read.
const timeInterval = 30 * time.Second

func (c *Client) followTime(ctx context.Context) error {
	select {
	case <-c.link.Changed():
	case <-c.o.Guard.Outdated():
	case <-time.After(timeInterval):
	case <-ctx.Done():
	}
	return c.readTime(ctx)
}

func (c *Client) readTime(ctx context.Context) error {
	p, err := start(ctx, c, protocol.Time, 0, none{})
	if err != nil {
		return err
	}
	sent := time.Now()
	r, err := p.wait(ctx)
	if session.Ended(err) {
		return c.readTime(ctx)
	} else if err == nil {
		c.o.Guard.Follow(r, time.Since(sent))
	}
	return err
}
