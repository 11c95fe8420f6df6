package consume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Consumer reads the partitions that are assigned to it. It is safe for concurrent use, but only one goroutine
// may poll at a time.
type Consumer struct {
	env  Env
	opts Options

	// wake signals a blocked Poll to check again. Partitions, the catalog and the consumer's
	// methods send on it without blocking. It has capacity 1 and is never closed.
	wake chan struct{}
	done chan struct{} // closed by Close
	// polling is set during a Poll, so that wake has a single receiver.
	polling atomic.Bool
	// changes counts the events that invalidate read-ahead records without moving the position:
	// Pause, RemovePartitions and Close.
	changes     atomic.Uint64
	interrupted atomic.Bool // see Interrupt

	mu           sync.Mutex
	closed       bool
	assigned     map[base.TopicPartition]*Cursor
	rotation     []*Cursor        // round-robin order, by time of assignment
	rotationAt   int              // index in rotation of the partition to read; 0 when empty
	follows      []*followedTopic // topics assigned as a whole
	followed     uint64           // catalog version that follows was last checked against
	watched      map[string]int   // number of cursors and follows, by topic name
	pendingErrs  []error          // errors from following topics, for Poll to return
	pausedAll    bool             // also pause new partitions of followed topics
	retryIn      time.Duration    // time until a failed partition is retried; 0 if none
	buffered     fetchBuffer
	left         run // records left over from an ended Records loop, in leftBuffer
	leftBuffer   []engine.Record
	decompressor *recordbatch.Decompressor

	decompressed int // bytes decompressed for the records being collected

	headers []recordbatch.RecordHeader // arena for headers; returned headers are never reused
	polled  []engine.Record            // result of the last Poll, for Options.Reuse
	spare   []engine.Record            // buffer for the next Records loop
	read    int                        // bytes read by the current Poll
}

// New returns a consumer that has no partitions. opts must be valid. The caller must close the consumer before
// env.Calls waits for the calls in flight.
func New(env Env, opts Options) *Consumer {
	return &Consumer{
		env:          env,
		opts:         opts,
		wake:         make(chan struct{}, 1),
		done:         make(chan struct{}),
		assigned:     make(map[base.TopicPartition]*Cursor),
		watched:      make(map[string]int),
		decompressor: recordbatch.NewDecompressor(engine.MaxDecompressedBytes),
	}
}

// Poll returns between 1 and max records, or up to Options.MaxPollRecords if max is not positive. It blocks while
// no records are available.
func (c *Consumer) Poll(ctx context.Context, max int) ([]engine.Record, error) {
	if max <= 0 {
		max = c.opts.MaxPollRecords
	}
	var rs []engine.Record
	err := c.await(ctx, func() (bool, error) {
		var err error
		rs, err = c.fillLocked(max)
		return len(rs) > 0, err
	})
	return rs, err
}

// await calls try with c.mu held, until try finds something or fails.
func (c *Consumer) await(ctx context.Context, try func() (bool, error)) error {
	if err := c.env.Calls.Begin(ctx); err != nil {
		return c.ended(err)
	}
	defer c.env.Calls.End()
	if !c.polling.CompareAndSwap(false, true) {
		return ErrConcurrentPoll
	}
	defer c.polling.Store(false)
	for {
		c.mu.Lock()
		if c.closed {
			c.mu.Unlock()
			return engine.ErrClosed
		}
		c.followLocked()
		found, err := try()
		rest := c.retryIn
		c.mu.Unlock()
		if found || err != nil {
			return err
		}
		if c.interrupted.CompareAndSwap(true, false) {
			return ErrInterrupted
		}
		if c.opts.BeforeWait != nil {
			if err := c.opts.BeforeWait(ctx); err != nil {
				return err
			}
		}
		if err := c.Sleep(ctx, rest); err != nil {
			return err
		}
	}
}

// Sleep blocks until records may be available or, if d is not 0, for at most d.
func (c *Consumer) Sleep(ctx context.Context, d time.Duration) error {
	var over <-chan time.Time
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		over = t.C
	}
	select {
	case <-c.wake:
	case <-over:
	case <-c.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// ended returns engine.ErrClosed if the consumer is closed, and err otherwise.
func (c *Consumer) ended(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return engine.ErrClosed
	}
	return err
}

// fillLocked collects the available records for a Poll.
func (c *Consumer) fillLocked(max int) ([]engine.Record, error) {
	rs := c.polled[:0]
	var failure error
	for c.read = 0; len(rs) < max && c.read < c.opts.MaxPollBytes; {
		n := len(rs)
		var r run
		rs, r, failure = c.takeLocked(rs, max)
		if failure != nil || len(rs) == n {
			break
		}
		if !r.p.position.CompareAndSwap(int64(r.at), int64(r.next)) {
			rs = rs[:n] // a Records loop has delivered them
		} else if c.decompressed >= c.env.Memory.Scale(decompressedBytesMax) {
			break
		}
	}
	if len(rs) > 0 {
		c.env.Metrics.Delivered(len(rs))
	}
	if c.opts.Reuse {
		if n := len(rs); n < len(c.polled) {
			clear(c.polled[n:]) // do not hold on to old batches
		}
		c.polled = rs
	}
	return rs, failure
}

// Interrupt makes the current or next poll return ErrInterrupted once it finds no records.
func (c *Consumer) Interrupt() {
	c.interrupted.Store(true)
	c.wakeUp()
}

// Polling reports whether a call is collecting records or waiting for them.
func (c *Consumer) Polling() bool { return c.polling.Load() }

func (c *Consumer) wakeUp() { base.Signal(c.wake) }

// Close makes a blocked Poll and all later calls return engine.ErrClosed. It may be called more than once.
func (c *Consumer) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	c.closed = true
	c.changes.Add(1)
	close(c.done)
	for name := range c.watched {
		c.env.Catalog.Unwatch(name, c.wake)
	}
	for _, p := range c.rotation {
		p.r.Close()
	}
	c.buffered, c.left = fetchBuffer{}, run{}
	c.leftBuffer, c.headers, c.polled, c.spare = nil, nil, nil, nil
}
