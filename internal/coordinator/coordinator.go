package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// Coordinator coordinates the consumer groups in the partitions of __consumer_offsets that this
// node leads. It is safe for concurrent use.
type Coordinator struct {
	opts     Options
	watchers watchers

	ctx    context.Context // parent of all partitions' contexts; canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // the partitions' goroutines

	mu         sync.Mutex
	closed     bool
	partitions map[int32]*partition // partitions with a running goroutine
	ended      map[int32]time.Time  // when each partition last stopped after being loaded
}

// New returns a Coordinator. It reads nothing: a partition is loaded by Load or by the first
// request for one of its groups. For invalid options New returns one *RequestError each, joined.
func New(opts Options) (*Coordinator, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{opts: opts, partitions: make(map[int32]*partition), ended: make(map[int32]time.Time)}
	c.watchers.by = make(map[memberName]map[*watcher]struct{})
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

// PartitionFor returns a group's partition of __consumer_offsets. As in Kafka, this is the absolute
// value of Java's hash of the id, modulo the partition count.
func (c *Coordinator) PartitionFor(group string) int32 {
	return eventloop.PartitionFor(group, c.opts.Partitions)
}

// Load loads a partition if needed and returns once its groups can be served. It fails with
// ErrNotCoordinator, ErrNotAvailable (wrapping the cause, such as ErrCorrupt), ErrClosed or ctx's
// error. If ctx is done, loading continues in the background.
func (c *Coordinator) Load(ctx context.Context, number int32) error {
	p, err := c.partition(number)
	if err != nil {
		return err
	}
	select {
	case <-p.ready:
		return nil
	case <-p.done:
		return p.reason()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unload stops serving a partition, for example after losing its leadership. Waiting requests fail
// with ErrNotCoordinator, an in-flight append is canceled, and the in-memory state is discarded.
// Unload returns once the partition's Log is no longer in use. A later request calls Options.Logs
// again.
func (c *Coordinator) Unload(number int32) {
	c.mu.Lock()
	p := c.partitions[number]
	c.mu.Unlock()
	if p != nil {
		p.stop(ErrNotCoordinator)
		<-p.done
	}
}

// Close stops all partitions and waits for them. Later requests return ErrClosed. Close may be
// called more than once. It does not close the Logs.
func (c *Coordinator) Close() error {
	c.mu.Lock()
	c.closed = true
	partitions := slices.Collect(maps.Values(c.partitions))
	c.mu.Unlock()
	for _, p := range partitions {
		p.stop(ErrClosed)
	}
	c.cancel()
	c.wg.Wait()
	c.watchers.fireAll(func(string) bool { return true })
	return nil
}

// partition returns a partition, and starts loading it if needed.
func (c *Coordinator) partition(number int32) (*partition, error) {
	if number < 0 || number >= c.opts.Partitions {
		return nil, &RequestError{"partition", "in [0, Options.Partitions)"}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	p := c.partitions[number]
	if p == nil {
		p = &partition{c: c, number: number, ops: make(chan *op, maxQueuedRequests),
			ready: make(chan struct{}), done: make(chan struct{})}
		var ctx context.Context
		ctx, p.cancel = context.WithCancel(c.ctx)
		c.partitions[number] = p
		c.wg.Go(func() { p.run(ctx) })
	}
	return p, nil
}

// remove unregisters a partition whose goroutine is exiting.
func (c *Coordinator) remove(p *partition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.partitions[p.number] == p {
		delete(c.partitions, p.number)
		select {
		case <-p.ready:
			c.ended[p.number] = time.Now()
		default: // never loaded, so it accepted no commits
		}
	}
}

// since returns the time from which a partition loaded now knows the origin of every commit. For
// earlier commits only the log's contents are known.
func (c *Coordinator) since(number int32, log Log) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := c.ended[number]; at.After(log.Since()) {
		return at
	}
	return log.Since()
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
