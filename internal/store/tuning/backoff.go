package tuning

import (
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Compactions pause after one has lacked space. The pause doubles with each further failure.
const minBackoff, maxBackoff = time.Second, 30 * time.Second

// backoff keeps Pebble from repeating a compaction at once.
type backoff struct {
	mu    sync.Mutex
	pause time.Duration
	until time.Time // zero before the first pause
}

// begin starts a pause and returns its length, or 0 during a pause.
func (b *backoff) begin() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Before(b.until) {
		return 0
	}
	if now.Sub(b.until) > 2*maxBackoff {
		b.pause = 0
	}
	b.pause = base.NextDelay(b.pause, minBackoff, maxBackoff)
	b.until = now.Add(b.pause)
	return b.pause
}

func (b *backoff) paused() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.until.IsZero() && time.Now().Before(b.until)
}
