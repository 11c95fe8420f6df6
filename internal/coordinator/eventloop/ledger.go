package eventloop

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Round is what requests decide on that share a commit. What a request decides the next one sees.
// A request that is refused has written nothing.
type Round interface {
	// Written returns how many records the round has.
	Written() int
	// Full reports whether no further request shall join.
	Full() bool
}

// Book is one partition: what its records say, and its log. One goroutine at a time calls its
// methods.
type Book[R Round] interface {
	// Begin begins a round and does first what is due.
	Begin() R
	// Commit makes durable what the round has written. An error says that the book may differ from
	// the log: it is closed. Commit may call placed, before it returns, once what this process
	// appends later is durable only if this is.
	Commit(ctx context.Context, round R, placed func()) error
	// Due returns when Begin has something to do without a request; zero is never.
	Due() time.Time
	// Wake gets a value, or is closed, when that is now; it may be nil.
	Wake() <-chan struct{}
	// Empty reports whether nothing is in the book and nothing is to be done: its goroutine may end.
	Empty() bool
	// Close waits for what the book has started, whose ctx, that of Options.Open, has ended.
	Close()
}

// Options say what a Ledger serves. All fields are required.
type Options[R Round] struct {
	// Topic is the one whose partitions the books are, for errors.
	Topic string
	// Label names the goroutines in profiles.
	Label string
	// Partitions is how many books there are.
	Partitions int32
	// Clock is what Book.Due goes by.
	Clock base.Clock
	// Open reads a partition. It may block, and is called by one goroutine for each. ended is when
	// the last book of that number ended in this process, zero if there was none or nothing was in
	// it. One that is not served here is an error that wraps Elsewhere.
	Open func(ctx context.Context, number int32, ended time.Time) (Book[R], error)
	// Closed, Elsewhere and Unavailable are the errors that requests get after Close, after Unload,
	// and when a log fails: that wraps Unavailable and the cause.
	Closed, Elsewhere, Unavailable error
	// Failed is told the error of a log that failed while it was served. It must not block.
	Failed func(number int32, err error)
}

// Ledger serves the partitions of a topic that this node leads.
type Ledger[R Round] struct {
	opts   Options[R]
	steady func() time.Time // Options.Clock's, see base.Steady

	ctx    context.Context // of all books; ended by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // the shelves' goroutines

	mu      sync.Mutex
	closed  bool
	shelves map[int32]*shelf[R] // those whose goroutine runs
	ended   map[int32]time.Time // see Options.Open
}

// New returns a Ledger. It reads nothing yet.
func New[R Round](opts Options[R]) *Ledger[R] {
	l := &Ledger[R]{opts: opts, steady: base.Steady(opts.Clock), shelves: make(map[int32]*shelf[R]), ended: make(map[int32]time.Time)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Load reads a partition, unless that is done, and returns once it can be served. It fails with
// Options.Elsewhere, Unavailable (which wraps the cause), Closed or ctx's error; in the last case
// loading goes on.
func (l *Ledger[R]) Load(ctx context.Context, number int32) error {
	s, err := l.shelf(number, nil)
	if err != nil {
		return err
	}
	select {
	case <-s.ready:
		return nil
	case <-s.done:
		select {
		case <-s.ready: // and it ended since, or was empty
			return nil
		default:
			return s.reason()
		}
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unload gives a partition up, as when its leadership is lost: requests that wait are refused with
// Options.Elsewhere, a commit under way is cancelled, and what was known is forgotten. It returns
// when the Book is closed. A later request opens another.
func (l *Ledger[R]) Unload(number int32) {
	l.mu.Lock()
	s := l.shelves[number]
	l.mu.Unlock()
	if s != nil {
		s.stop(l.opts.Elsewhere)
		<-s.done
	}
}

// Close stops everything and waits for it; later requests get Options.Closed. It may be called more
// than once.
func (l *Ledger[R]) Close() {
	l.mu.Lock()
	l.closed = true
	shelves := slices.Collect(maps.Values(l.shelves))
	l.mu.Unlock()
	for _, s := range shelves {
		s.stop(l.opts.Closed)
	}
	l.cancel()
	l.wg.Wait()
}

// shelf returns the place of a partition, starting to load it if it is not there: then first, if it
// is not nil, is handed in already.
func (l *Ledger[R]) shelf(number int32, first *op[R]) (*shelf[R], error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, l.opts.Closed
	}
	s := l.shelves[number]
	if s == nil {
		s = &shelf[R]{l: l, number: number, ops: make(chan *op[R], maxQueuedRequests),
			ready: make(chan struct{}), done: make(chan struct{})}
		if first != nil {
			s.ops <- first
			first.queued = true
		}
		var ctx context.Context
		ctx, s.cancel = context.WithCancel(l.ctx)
		l.shelves[number] = s
		l.wg.Go(func() { s.run(ctx) })
	}
	return s, nil
}

// remove forgets a shelf whose goroutine ends.
func (l *Ledger[R]) remove(s *shelf[R]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.shelves, s.number)
	if s.book != nil && !s.book.Empty() {
		l.ended[s.number] = time.Now()
	}
}
