package store

import (
	"context"
	"time"
)

// pacer limits work to a byte rate. It protects the disk, so it uses real time rather than the
// store's clock.
type pacer struct {
	bytesPerSecond int64 // 0: unlimited
	next           time.Time
}

// spent accounts for bytes and blocks until the rate is within the limit or ctx is done.
func (p *pacer) spent(ctx context.Context, bytes int64) error {
	if p.bytesPerSecond <= 0 || bytes <= 0 {
		return ctx.Err()
	}
	now := time.Now()
	if p.next.Before(now) {
		p.next = now // unused budget does not accumulate
	}
	p.next = p.next.Add(time.Duration(float64(bytes) / float64(p.bytesPerSecond) * float64(time.Second)))
	t := time.NewTimer(p.next.Sub(now))
	defer t.Stop()
	select {
	case <-t.C:
		return ctx.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}
