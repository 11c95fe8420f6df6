package mirror

import (
	"iter"
	"time"
)

const (
	// windowMin and windowMax bound the bytes of a round, and of a Fetch request.
	windowMin = 16 << 10
	windowMax = 4 << 20
	// windowTime is how long a full window should take. A transaction must end well before its timeout, and a link
	// that breaks often must still complete some.
	windowTime = 2 * time.Second
)

// window adapts the size of transfers to the speed of the link.
type window struct {
	bytes, max int
	throttled  bool // a quota applies, which allows bursts that say nothing about its rate
}

// newWindow returns a window of at most one second of a rate limit. 0 means no limit.
func newWindow(bytesPerSecond int64) window {
	if bytesPerSecond <= 0 || bytesPerSecond > windowMax {
		bytesPerSecond = windowMax
	}
	w := window{max: int(bytesPerSecond)}
	w.reset()
	return w
}

// reset returns to the smallest size, after a failure.
func (w *window) reset() { w.bytes = min(windowMin, w.max) }

// observe takes the duration of a transfer. One that is far from full says little about the link.
func (w *window) observe(bytes int, took time.Duration) {
	if 2*bytes < w.bytes {
		return
	}
	fits := float64(bytes) * float64(windowTime) / float64(max(took, time.Millisecond))
	grown := 4 * w.bytes
	if w.throttled {
		grown = w.bytes + w.bytes/16
	}
	w.bytes = min(max(int(min(fits, float64(grown))), windowMin), w.max)
}

// inWindows yields consecutive parts of items that each fill w, and adapts w to the time that the caller takes for them.
func inWindows[T any](w *window, items []T, size func(T) int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		for rest := items; len(rest) > 0; {
			n, bytes, began := 0, 0, time.Now()
			for ; n < len(rest) && bytes < w.bytes; n++ {
				bytes += size(rest[n])
			}
			if !yield(rest[:n]) {
				return
			}
			w.observe(bytes, time.Since(began))
			rest = rest[n:]
		}
	}
}
