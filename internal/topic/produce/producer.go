package produce

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Host is the interface through which producers use the Log.
type Host interface {
	// Topic returns a topic that can be produced to, and creates it if auto-creation is enabled.
	Topic(ctx context.Context, name string) (*Topic, error)
	// NewProducerID returns a unique producer ID.
	NewProducerID(ctx context.Context) (int64, error)
	// Draining returns a context that is canceled when retries must stop.
	Draining() context.Context
	// LeadersChanged returns a channel that is closed when any partition's leader changes, or nil
	// if leaders never change.
	LeadersChanged() <-chan struct{}
	// Error converts an error of a partition to the root package's error.
	Error(topic string, partition int32, err error) error
	// Guard calls an application function and recovers from any panic in it.
	Guard(what string, fn func())
}

// Acks selects when a record counts as acknowledged.
type Acks int8

const (
	AcksAll    Acks = iota // the record is durable
	AcksLeader             // the record has an offset
	AcksNone               // the record is in the producer's buffer
)

// Config configures a Producer. The caller must have validated it.
type Config struct {
	Host     Host
	Appender engine.Appender
	Clock    base.Clock
	Guard    *clockguard.Guard
	Labels   *goroutine.Labels
	Callouts *goroutine.Callouts
	Metrics  *Metrics      // shared by all producers
	Buffers  *bufpool.Pool // shared by all producers
	// CatalogVersion returns the number of changes to topics so far, including deletions. It is
	// nil if topics are never deleted.
	CatalogVersion func() uint64

	ID              int64 // recordbatch.NoProducerID without idempotence
	Acks            Acks
	Codec           recordbatch.Codec
	Level           int
	Linger          time.Duration
	BatchBytes      int
	BufferBytes     int64
	RecordBytes     int64 // limits a record, if it exceeds BufferBytes. Such a record has the buffer to itself
	NonBlocking     bool
	Partitioner     func(r *engine.Record, n int32) int32 // nil selects recordbatch.KeyPartition
	DeliveryTimeout time.Duration
}

// Producer collects records into per-partition batches and stores them together. An idle Producer
// runs no goroutines.
type Producer struct {
	Config

	// order is held from taking batches until their order in the log is fixed. Lock order: order
	// before mu.
	order      base.WaitMutex
	compressor recordbatch.Compressor // guarded by order

	mu            sync.Mutex
	topics        map[string]*Target
	recent        *Target // the most recently used of topics, or nil
	swept         uint64  // CatalogVersion when deleted topics were last removed from topics
	firstEpoch    int16   // of new accumulators
	lastEpoch     int16   // the highest of any accumulator
	clock         millisClock
	ready         []*accumulator // partitions with batches, in the order in which they are dispatched
	dueCount      int            // batches that no longer linger
	buffered      int64          // bytes accepted and not yet stored
	pending       int64          // the part of buffered that no dispatch has taken
	guessed       int64          // bytes of buffers that were sized in advance, for batches that no dispatch has taken
	space         []*spaceWaiter // waiting for buffer space, in FIFO order
	dispatches    int            // running or about to start
	awaitingFsync int            // the part of dispatches that is in awaitFsync
	active        []uint64       // numbers of the dispatches that have taken batches, oldest first
	nextDispatch  uint64
	retrying      int       // number of partitions for which retry is running
	progressed    sync.Cond // on mu; signaled when active or the callback backlog shrinks, or the callback goroutine exits
	woken         int       // synchronous records that the last dispatch completed
	syncWaiting   int       // synchronous records that no dispatch has taken

	lingering bool // lingerLoop is running
	flushing  int  // calls in progress that disable lingering, such as Flush and Close
	groups    []*flushGroup
	closed    bool
	closeOnce base.WaitOnce
	closeErr  error
	silentErr error            // first failure since the last Flush of a record without a Waiter
	unsynced  storetype.Syncer // not nil once a record was acknowledged before its fsync

	spareCompletions [][]completion
	scratch          engine.Record // the record passed to the partitioner

	callbacks       []*callbackJob // FIFO queue; the first job is running
	callbackBytes   int64
	callbackRunning bool // runCallbacks is running; not tracked by wg, because it can start after Close

	abandoned atomic.Bool // see Abandon

	stop chan struct{}  // closed by Close when everything is drained
	wg   sync.WaitGroup // dispatch and linger goroutines
}

// New returns a producer, which the caller must Close.
func New(cfg Config) *Producer {
	p := &Producer{
		Config: cfg,
		clock:  newMillisClock(cfg.Clock),
		topics: make(map[string]*Target),
		groups: []*flushGroup{{done: make(chan struct{})}},
		stop:   make(chan struct{}),
	}
	p.progressed.L = &p.mu
	return p
}

// Add buffers a record to be stored asynchronously. If w is not nil, it receives the result exactly
// once. Add blocks only for buffer space, and checks ctx only then. If Add returns an error, w is not
// called; see Fail.
//
// A synchronous caller numbers its records with index, starting at 0, and calls Store after the
// last. With index Callback, w is called on a producer goroutine.
func (p *Producer) Add(ctx context.Context, r *engine.Record, w Waiter, index int32) error {
	size := int64(recordbatch.RecordSizeMax(r.Key, r.Value, r.Headers)) + recordbatch.HeaderSize
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return engine.ErrClosed
	}
	t, err := p.targetLocked(ctx, r.Topic)
	if err != nil {
		return err
	}
	if limit := max(p.BufferBytes, p.RecordBytes); size > limit {
		return &RecordTooLargeError{Topic: r.Topic, Bytes: int(size), Limit: int(limit), Setting: "the producer's buffer.memory"}
	}
	if !p.hasSpaceLocked(size) || len(p.space) > 0 {
		if err := p.waitSpaceLocked(ctx, size); err != nil {
			return err
		}
	} else {
		p.buffered += size
	}
	if err := p.appendLocked(ctx, t, r, size, completion{waiter: w, index: index}); err != nil {
		p.releaseLocked(size)
		return err
	}
	if index == Callback && p.startLocked() {
		p.wg.Go(p.run)
	}
	return nil
}

// Store starts a dispatch for the records of a synchronous call, unless a dispatch in progress will take
// them. It runs the dispatch on the caller's goroutine if possible, which is faster.
func (p *Producer) Store(ctx context.Context) {
	p.mu.Lock()
	start := p.startLocked()
	p.mu.Unlock()
	if start {
		p.runInline(ctx)
	}
}

// Closed reports whether the producer has stopped accepting records.
func (p *Producer) Closed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

// Load describes a producer's outstanding work. It is zero for an idle producer.
type Load struct {
	Buffered      int64 // bytes accepted and not yet stored
	Pending       int64 // the part of Buffered that no dispatch has taken
	Guessed       int64 // buffers that were sized in advance, for batches that no dispatch has taken
	Due, Batches  int   // batches that no longer linger, and all batches whose callbacks have not run
	Dispatches    int   // dispatches in progress
	Retrying      int   // partitions that are retrying
	Callbacks     int   // queued callback jobs, whose size is CallbackBytes
	CallbackBytes int64
	Waiting       int // calls waiting for buffer space
	SyncWaiting   int // synchronous records that no dispatch has taken
	Flushing      int // Flush and Close calls in progress
}

// Load returns the current load.
func (p *Producer) Load() Load {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := Load{Buffered: p.buffered, Pending: p.pending, Guessed: p.guessed, Due: p.dueCount, Dispatches: max(p.dispatches, len(p.active)), Retrying: p.retrying,
		Callbacks: len(p.callbacks), CallbackBytes: p.callbackBytes, Waiting: len(p.space), SyncWaiting: p.syncWaiting, Flushing: p.flushing}
	for _, g := range p.groups {
		l.Batches += g.batches
	}
	return l
}

// Close stops accepting records, stores the buffered records, and waits for all callbacks,
// including those of records that were rejected because of Close. Every call returns the first
// failure that Flush would return.
func (p *Producer) Close() error {
	p.closeOnce.Do(func() {
		p.mu.Lock()
		p.closed = true
		p.flushing++
		p.grantLocked()
		p.mu.Unlock()
		p.closeErr = p.flush(context.Background())
		close(p.stop)
		p.wg.Wait()
	})
	p.mu.Lock()
	for p.callbackRunning {
		p.progressed.Wait()
	}
	p.mu.Unlock()
	return p.closeErr
}

// Abandon ends the retries of a producer that is closing. Their records fail with engine.ErrClosed. It does not block.
func (p *Producer) Abandon() { p.abandoned.Store(true) }

// Metadata has the same fields as the root package's type of that name.
type Metadata struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	Timestamp time.Time
}
