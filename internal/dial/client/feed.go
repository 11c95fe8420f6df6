package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
)

const (
	// prefetchBytes limits the results that wait in all feeds. Beyond it, only a feed without any fetches, and little.
	prefetchBytes = 32 << 20
	// A fetch asks for at least fetchBytesMin, and for more while replies take less than transferMax. Other replies wait
	// behind it.
	fetchBytesMin, transferMax = 32 << 10, 500 * time.Millisecond
)

// feeds has a feed for each wake channel, and so for each consumer.
type feeds struct {
	buffered atomic.Int64

	mu sync.Mutex // locked before feed.mu
	by map[chan<- struct{}]*feed
}

// feed fetches for a set of readers, with one long poll at a time.
type feed struct {
	c      *Client
	wake   chan<- struct{}
	stop   context.CancelFunc
	repoll chan struct{} // ends the current poll; capacity 1, never closed
	// failedIn is the session whose node has reported failed storage, or 0. It is owned by run.
	failedIn uint64

	mu       sync.Mutex
	readers  map[uint64]*reader
	changed  []*reader // those that the next poll must mention
	buffered int
	progress uint64 // counts the results that were added, read or removed
	blocked  bool   // the current poll asks for no records
}

// Reader implements engine.Partition.
func (p *partition) Reader(wake chan<- struct{}, maxBytes int, committed bool) (engine.Reader, error) {
	c := p.c
	c.feeds.mu.Lock()
	defer c.feeds.mu.Unlock()
	f := c.feeds.by[wake]
	if f == nil {
		ctx, stop := context.WithCancel(c.ctx)
		f = &feed{c: c, wake: wake, stop: stop, repoll: make(chan struct{}, 1), readers: make(map[uint64]*reader)}
		c.feeds.by[wake] = f
		c.repeat(ctx, "fetch", f.run)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	r := &reader{partition: p, f: f, want: protocol.ReaderChange{Reader: c.lastID.Add(1), In: p.ref, Committed: committed, MaxBytes: maxBytes, From: -1, Report: true}}
	f.readers[r.want.Reader] = r
	r.changeLocked()
	return r, nil
}

// run polls until the server's side of the feed is lost. After a node's failure, it waits for the session to move instead.
func (f *feed) run(ctx context.Context) error {
	if changed := f.c.link.Changed(); f.failedIn != 0 {
		if f.failedIn == f.c.link.Epoch() {
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
		f.failedIn = 0
		return nil
	}
	handle, _, err := keep(ctx, f.c, protocol.OpenFeed, none{})
	if err == nil {
		defer handle.Cancel()
	}
	for size := 4 * fetchBytesMin; err == nil; {
		size, err = f.poll(ctx, handle, size)
		if errors.Is(err, errNodeFailed) {
			f.failedIn = handle.Epoch
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.readers {
		if from := r.want.From; from >= 0 && ctx.Err() == nil && !errors.Is(err, engine.ErrUnavailable) {
			r.receiveLocked(&protocol.Fetched{From: from, Offsets: r.offsets, Err: err})
		}
		r.changeLocked()
	}
	base.Signal(f.wake)
	return err
}

// poll makes one Fetch call for up to size bytes, and returns the size for the next.
func (f *feed) poll(ctx context.Context, handle *session.Call, size int) (next int, _ error) {
	p, err := start(ctx, f.c, protocol.Fetch, handle.Epoch, f.request(ctx, handle, size))
	if err != nil {
		return 0, err
	}
	select {
	case <-p.Done:
	case <-ctx.Done():
	case <-f.repoll:
		p.Cancel()
	}
	list, err := p.wait(ctx)
	if err != nil {
		return 0, err
	}
	if slices.ContainsFunc(list, func(r protocol.Fetched) bool { return errors.Is(r.Err, engine.ErrTopicDeleted) }) {
		if err := f.c.sync(ctx, protocol.SyncRequest{}); err != nil { // the consumer reports the deletion, once
			return 0, err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range list {
		if err := f.c.hideNodeFailure(list[i].Err); errors.Is(err, engine.ErrUnavailable) { // the server is closing or has failed
			return 0, err
		}
		if r := f.readers[list[i].Reader]; r != nil {
			r.history.add(handle.Epoch, &list[i])
			r.receiveLocked(&list[i])
			r.confirmHighLocked(ctx)
			base.Signal(f.wake)
		}
	}
	return nextFetchBytes(size, p.Call), nil
}

// nextFetchBytes returns how much to ask for after the reply to a request for size bytes.
func nextFetchBytes(size int, p *session.Call) int {
	if p.Transfer > transferMax {
		size /= 4
	} else if p.Transfer < transferMax/4 && len(p.Reply) > size/2 {
		size *= 4
	}
	return min(max(size, fetchBytesMin), protocol.FetchBytesMax)
}

func (f *feed) request(ctx context.Context, handle *session.Call, size int) protocol.FetchRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	q := protocol.FetchRequest{Feed: handle.ID, MaxBytes: min(size, f.allowanceLocked())}
	n := min(len(f.changed), protocol.ReaderChangesMax)
	for _, r := range f.changed[:n] {
		want := r.want
		if !want.Close && want.From >= 0 && !r.confirmedLocked(ctx, handle.Epoch) {
			want.From = -1
		}
		q.Changes = append(q.Changes, want)
		r.changed, r.want.Report = false, false
	}
	f.changed, f.blocked = slices.Delete(f.changed, 0, n), q.MaxBytes == 0
	select {
	case <-f.repoll:
	default:
	}
	if len(f.changed) > 0 {
		base.Signal(f.repoll)
	}
	if f.blocked {
		base.Signal(f.wake) // see starvesLocked
	}
	return q
}

// allowanceLocked returns the bytes that the feed may fetch.
func (f *feed) allowanceLocked() int {
	free := f.c.o.Memory.Scale(prefetchBytes) - int(f.c.feeds.buffered.Load())
	if free <= 0 && f.buffered > 0 {
		return 0
	}
	return max(free/2, fetchBytesMin)
}

func (f *feed) accountLocked(bytes int) {
	f.progress++
	f.buffered += bytes
	f.c.feeds.buffered.Add(int64(bytes))
	if f.blocked && f.allowanceLocked() > 0 {
		f.blocked = false
		base.Signal(f.repoll)
	}
}

// starvesLocked is called when a reader has nothing, and the results of others prevent a fetch. A consumer visits its
// partitions in turn. If it has touched none since its last visit to this one, the others are paused, and lose their results.
func (f *feed) starvesLocked(r *reader) {
	if r.visited != f.progress {
		r.visited = f.progress
		base.Signal(f.wake)
		return
	}
	for _, other := range f.readers {
		if len(other.results) > 0 {
			other.dropLocked(len(other.results))
			other.askLocked(-1)
		}
	}
}
