package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// After its last read, an upload may still have this much in socket buffers, and drain them this slowly.
const (
	bufferedBytesMax    = 4 << 20
	drainBytesPerSecond = 16 << 10
)

const (
	// slowdownMax bounds timeouts.slowdown. It allows for four uploads on a link of 64 kbit/s.
	slowdownMax = 8
	// fillTime is how long the reads of an upload are no progress for a Meter: each attempt fills the buffers, even one that fails.
	fillTime = time.Second
	// largeBytes is the size from which an upload shows the speed of the link.
	largeBytes = 64 << 10
)

type timeouts struct {
	inner Bucket
	stall time.Duration
	// slowdown is how many further drain times an upload gets after each read.
	slowdown atomic.Int64
}

var _ Bucket = (*timeouts)(nil)

// WithTimeouts returns a Bucket that cancels the context of a request to b that makes no progress for stall.
// The request's error then matches os.ErrDeadlineExceeded, and not context.Canceled.
//
// Progress is a read of Create's source, bytes from Read's body, or a listed name. Time that the caller spends
// between reads of a body or between names does not count. Once Create has read the end of its source, it gets
// additional time to send up to 4 MiB at 16 KiB/s. That time grows while uploads time out although the bucket responds.
// A panic of b becomes the error of its request. If stall is not positive, WithTimeouts returns b.
func WithTimeouts(b Bucket, stall time.Duration) Bucket {
	if stall <= 0 {
		return b
	}
	if e, ok := b.(*encrypted); ok { // or a timeout would discard the block that was arriving
		return &encrypted{inner: WithTimeouts(e.inner, stall), keys: e.keys}
	}
	return &timeouts{inner: recovering{b}, stall: stall}
}

func (t *timeouts) String() string { return Location(t.inner) }

func (t *timeouts) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	began, slowdown := time.Now(), t.slowdown.Load()
	drain := time.Duration(min(size, bufferedBytesMax)) * time.Second / drainBytesPerSecond
	watched, w := t.watch(ctx, "create", name)
	err := w.explain(t.inner.Create(watched, name, &watchedSource{r, size, began, drain, time.Duration(slowdown) * drain, w}, size))
	switch w.close(); {
	case size < largeBytes:
	case err == nil && time.Since(began) < drain:
		t.slowdown.Store(0)
	case errors.Is(err, os.ErrDeadlineExceeded) && Responds(ctx, t, name):
		t.slowdown.Store(min(2*slowdown+2, slowdownMax))
	}
	return err
}

func (t *timeouts) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	ctx, w := t.watch(ctx, "read", name)
	body, err := t.inner.Read(ctx, name, offset, length)
	if err != nil {
		defer w.close()
		return nil, w.explain(err)
	}
	w.pause()
	w.meter.Advance()
	return &watchedBody{body, w}, nil
}

func (t *timeouts) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		ctx, w := t.watch(ctx, "list", prefix)
		defer w.close()
		for name, err := range t.inner.List(ctx, prefix) {
			w.pause()
			if !yield(name, w.explain(err)) || err != nil {
				return
			}
			w.restart(0)
		}
		w.meter.Advance()
	}
}

func (t *timeouts) Delete(ctx context.Context, name string) error {
	ctx, w := t.watch(ctx, "delete", name)
	defer w.close()
	err := t.inner.Delete(ctx, name)
	if err == nil && w.meter != nil {
		w.meter.deletions.Add(1)
	}
	return w.explain(err)
}

// watchdog cancels one request when its timer fires.
type watchdog struct {
	bucket   *timeouts
	op, name string
	cancel   context.CancelFunc
	meter    *Meter      // may be nil
	report   func(error) // may be nil

	mu      sync.Mutex
	timer   *time.Timer
	limit   time.Duration // of the current wait
	stalled error         // set once the watchdog has canceled the request
	closed  bool
}

func (t *timeouts) watch(ctx context.Context, op, name string) (context.Context, *watchdog) {
	ctx, cancel := context.WithCancel(ctx)
	w := &watchdog{bucket: t, op: op, name: name, cancel: cancel, limit: t.stall}
	w.meter, _ = ctx.Value(meterKey{}).(*Meter)
	w.report, _ = ctx.Value(stallKey{}).(func(error))
	w.timer = time.AfterFunc(t.stall, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if ctx.Err() == nil { // otherwise the caller canceled first, and must get its own error
			w.stalled = fmt.Errorf("no progress for %v: %w", w.limit.Round(time.Millisecond), os.ErrDeadlineExceeded)
			cancel()
		}
	})
	return context.WithValue(ctx, watchdogKey{}, w), w
}

type stallKey struct{}

// ReportStalls returns a context whose requests call report, possibly concurrently, with the error of each timeout of
// WithTimeouts. The attempts of Retry would otherwise hide a stall for minutes.
func ReportStalls(ctx context.Context, report func(error)) context.Context {
	return context.WithValue(ctx, stallKey{}, report)
}

type watchdogKey struct{}

// ReportProgress returns a body whose bytes count as progress of the request with ctx. It is for a Bucket that reads much
// before it returns anything, such as a page of names or an encrypted block.
func ReportProgress(ctx context.Context, body io.ReadCloser) io.ReadCloser {
	if w, ok := ctx.Value(watchdogKey{}).(*watchdog); ok {
		return reportingBody{body, w}
	}
	return body
}

type reportingBody struct {
	io.ReadCloser
	watchdog *watchdog
}

func (b reportingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if n > 0 {
		b.watchdog.restart(0)
		b.watchdog.meter.Advance()
	}
	return n, err
}

// restart begins a new wait for progress.
func (w *watchdog) restart(extra time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.limit = max(w.bucket.stall+extra, w.bucket.stall) // the sum can overflow
		w.timer.Reset(w.limit)
	}
}

func (w *watchdog) pause() { w.timer.Stop() }

func (w *watchdog) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = true
	w.timer.Stop()
	w.cancel()
}

// explain records the outcome of a step, and replaces the error of a request that the watchdog canceled.
func (w *watchdog) explain(err error) error {
	if err == nil || err == io.EOF || errors.Is(err, fs.ErrExist) || errors.Is(err, fs.ErrNotExist) {
		w.meter.Advance()
		return err
	}
	w.mu.Lock()
	stalled := w.stalled
	w.mu.Unlock()
	if stalled == nil {
		return err
	}
	err = RequestError(w.bucket, w.op, w.name, stalled)
	if w.report != nil {
		w.report(err)
	}
	return err
}

type watchedSource struct {
	source     io.ReaderAt
	size       int64
	began      time.Time
	last, each time.Duration // the additional times after a read
	watchdog   *watchdog
}

func (s *watchedSource) ReadAt(p []byte, offset int64) (int, error) {
	n, err := s.source.ReadAt(p, offset)
	extra := s.each
	if offset+int64(n) >= s.size {
		extra += s.last
	}
	s.watchdog.restart(extra)
	if time.Since(s.began) >= fillTime {
		s.watchdog.meter.Advance()
	}
	return n, err
}

type watchedBody struct {
	body     io.ReadCloser
	watchdog *watchdog
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.watchdog.restart(0)
	n, err := b.body.Read(p)
	b.watchdog.pause()
	return n, b.watchdog.explain(err)
}

func (b *watchedBody) Close() error {
	b.watchdog.restart(0)
	defer b.watchdog.close()
	return b.watchdog.explain(b.body.Close())
}
