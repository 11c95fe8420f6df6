package reach

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
)

// A link is slow if its round trips take slowMin, and slowFactor times as long as those through a third node. It counts
// as cut after silenceMin.
const (
	slowMin    = 250 * time.Millisecond
	slowFactor = 5
)

// findSlowLinks judges the links by a round's probes. took is 0 for a probe that has failed.
func (p *Prober) findSlowLinks(ctx context.Context, peers []base.NodeID, took []time.Duration, errs []error) {
	nearest := -1
	for i, d := range took {
		if d > 0 && (nearest < 0 || d < took[nearest]) {
			nearest = i
		}
	}
	slow := make([]bool, len(peers))
	fanout.Each(len(peers), func(i int) {
		direct := took[i]
		if errors.Is(errs[i], context.DeadlineExceeded) {
			direct = probeTimeout
		}
		limit := direct / slowFactor
		slow[i] = direct >= slowMin && nearest >= 0 && took[nearest] < limit && p.hasShortcut(ctx, peers[i], peers[nearest], limit)
	})
	before := p.slowSince
	p.slowSince = make(map[base.NodeID]time.Time)
	p.update(func(now time.Time) {
		for i, node := range peers {
			since, known := before[node]
			if !slow[i] {
				continue
			} else if !known {
				since = now
				p.historyLocked(node).watchedUntil = now.Add(watchTime)
			}
			if p.slowSince[node] = since; now.Sub(since) < silenceMin {
				continue
			}
			l := link{p.core.Self, node}
			if old, found := p.cut[l]; !found || old.slow { // the probes of a silent link time out too
				p.cut[l] = p.newFinding(now, true)
			}
		}
	})
}

// hasShortcut reports whether a probe through a witness takes less than limit. A link that a transfer saturates has none,
// because another leader would begin that transfer again.
func (p *Prober) hasShortcut(ctx context.Context, node, witness base.NodeID, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := p.ask(ctx, witness, node)
	return err == nil && !p.core.Traffic.Saturated(node) && !slices.Contains(resp.Saturated, p.core.Self)
}
