package share

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
)

// List implements Leader.
func (l *Local) List(ctx context.Context, listing queue.Listing) (page sharetype.Page, err error) {
	err = l.do(ctx, &call{stored: func(p *partition) (err error) {
		_, end := p.log.Bounds()
		page.Behind = end < p.Records.HighWatermark()
		unreadable := p.withoutWaiting(func() { page.Page, err = p.q.List(listing) })
		if err == nil && len(page.Jobs) == 0 {
			return unreadable
		}
		return markCorrupt(err)
	}})
	if err != nil {
		return sharetype.Page{}, err
	}
	size := 0
	for i := range page.Jobs {
		size += page.Jobs[i].Size()
	}
	buf := make([]byte, 0, size) // as in detach
	for i := range page.Jobs {
		buf = page.Jobs[i].MoveTo(buf)
	}
	return page, nil
}

// Act implements Leader.
func (l *Local) Act(ctx context.Context, a queue.Action) (o queue.Outcome, err error) {
	err = l.do(ctx, &call{alone: true, apply: func(p *partition) error {
		if !p.q.Exists() {
			return sharetype.ErrNoState
		}
		if err := p.withoutWaiting(func() { o = p.q.Act(a) }); o.Again {
			return err
		}
		if _, end := p.log.Bounds(); o.State == queue.Finished && !o.Applied && end <= a.Offset && a.Offset < p.Records.HighWatermark() {
			o.State, o.Again = queue.Blocked, true
		}
		return nil
	}})
	if err != nil {
		return queue.Outcome{}, err
	}
	return o, nil
}

// Select implements Leader.
func (l *Local) Select(ctx context.Context, s queue.Selection) (out queue.Selected, err error) {
	err = l.do(ctx, &call{alone: true, apply: func(p *partition) error {
		if !p.q.Exists() {
			return sharetype.ErrNoState
		}
		if err := p.withoutWaiting(func() { out = p.q.Select(s, p.Records.HighWatermark()) }); len(out.Changed) == 0 {
			return err // otherwise the next step reports it
		}
		return nil
	}})
	if err != nil {
		return queue.Selected{}, err
	}
	return out, nil
}

// withoutWaiting runs fn with a log that makes no progress where it is unreadable. It returns the reason, unless that is
// a download.
func (p *partition) withoutWaiting(fn func()) error {
	if err := p.log.deferring(fn); !errors.Is(err, storetype.ErrDownloading) {
		return err
	}
	return nil
}
