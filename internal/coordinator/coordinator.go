package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// Coordinator coordinates the consumer groups in the partitions of __consumer_offsets that this
// node leads. It is safe for concurrent use.
type Coordinator struct {
	opts     Options
	watchers watchers
	indexes  sync.Map // the set of the loaded partitions' *topicIndex
	runtime  *eventloop.Runtime[*tx]
}

// New returns a Coordinator. It reads nothing: a partition is loaded by Load or by the first
// request for one of its groups. For invalid options New returns one *RequestError each, joined.
func New(opts Options) (*Coordinator, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	c := &Coordinator{opts: opts}
	c.watchers.by = make(map[memberName]map[*watcher]struct{})
	c.runtime = eventloop.New(eventloop.Options[*tx]{
		Topic: eventloop.OffsetsTopic, Label: "group-coordinator", Labels: opts.Labels, Clock: opts.Clock, Now: opts.steady,
		Open: c.open, Closed: ErrClosed, NotCoordinator: ErrNotCoordinator, Unavailable: ErrNotAvailable,
		Failed: func(number int32, err error) {
			opts.Logger.Error("group partition failed; reloading on the next request", "partition", number, "err", err)
		},
		Finish:        (*tx).finish,
		BeginDeferred: func(after *tx) *tx { return after.partition.newTx() },
		Stopped: func(number int32) {
			c.watchers.fireAll(func(group string) bool { return c.PartitionFor(group) == number })
		},
	})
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
	if number < 0 || number >= c.opts.Partitions {
		return &RequestError{"partition", "in [0, Options.Partitions)"}
	}
	return c.runtime.Load(ctx, number)
}

// Unload stops serving a partition, for example after losing its leadership. Waiting requests fail
// with ErrNotCoordinator, an in-flight append is canceled, and the in-memory state is discarded.
// Unload returns once the partition's Log is no longer in use. A later request calls Options.Logs
// again.
func (c *Coordinator) Unload(number int32) { c.runtime.Unload(number) }

// Close stops all partitions and waits for them. Later requests return ErrClosed. Close may be
// called more than once. It does not close the Logs.
func (c *Coordinator) Close() error {
	c.runtime.Close()
	c.watchers.fireAll(func(string) bool { return true })
	return nil
}

func sortedKeys[K cmp.Ordered, V any](m map[K]V) []K { return slices.Sorted(maps.Keys(m)) }
