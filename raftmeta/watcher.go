package raftmeta

import (
	"context"
	"sync"
)

// A Watcher reports changes to a Machine's image. It keeps only the last image that it reported and
// has no queue, so a slow reader gets one Delta that spans many changes. Close it when it is no
// longer needed.
type Watcher struct {
	m *Machine
	// news has capacity 1 and signals a possible change. It is never closed.
	news chan struct{}
	// closed is closed by Close.
	closed    chan struct{}
	closeOnce sync.Once

	mu   sync.Mutex
	last *Image
}

// Watch returns a watcher whose first Delta starts at from. If from is nil, the first Delta starts
// at the image of an empty cluster, and thus covers all metadata.
func (m *Machine) Watch(from *Image) *Watcher {
	if from == nil {
		from = emptyImage()
	}
	w := &Watcher{m: m, news: make(chan struct{}, 1), closed: make(chan struct{}), last: from}
	m.mu.Lock()
	m.watchers[w] = struct{}{}
	m.mu.Unlock()
	w.wake() // the current image may already be newer than from
	return w
}

func (w *Watcher) wake() {
	select {
	case w.news <- struct{}{}:
	default:
	}
}

// News returns a channel that receives a value when Take may have a change to return, or when the
// machine has halted. The channel is never closed.
func (w *Watcher) News() <-chan struct{} { return w.news }

// Take returns the changes since the last Take or Next, or false if there is no newer image. The
// Delta may be Empty, because a rejected command also advances the index.
func (w *Watcher) Take() (Delta, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := Delta{From: w.last, To: w.m.Image()}
	w.last = d.To
	return d, d.To.index != d.From.index
}

// Next blocks until there is a newer image, and returns the changes since the last Take or Next.
//
// It returns the context's error, the machine's error once it has halted, or ErrClosed after Close.
func (w *Watcher) Next(ctx context.Context) (Delta, error) {
	for {
		if d, ok := w.Take(); ok {
			return d, nil
		}
		if err := w.m.Err(); err != nil {
			return Delta{}, err
		}
		select {
		case <-w.news:
		case <-w.closed:
			return Delta{}, ErrClosed
		case <-ctx.Done():
			return Delta{}, context.Cause(ctx)
		}
	}
}

// Close stops the watcher. It may be called more than once.
func (w *Watcher) Close() {
	w.closeOnce.Do(func() {
		w.m.mu.Lock()
		delete(w.m.watchers, w)
		w.m.mu.Unlock()
		close(w.closed)
	})
}

// Wait blocks until the machine has applied index, and returns the current image. A node that has
// received the Result of a command uses Wait to observe the change locally.
func (m *Machine) Wait(ctx context.Context, index RaftIndex) (*Image, error) {
	if img := m.Image(); img.index >= index {
		return img, nil
	}
	w := m.Watch(m.Image())
	defer w.Close()
	for {
		if img := m.Image(); img.index >= index {
			return img, nil
		}
		if _, err := w.Next(ctx); err != nil {
			return nil, err
		}
	}
}
