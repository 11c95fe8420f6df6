package coordinator

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// partition is the state machine of one partition of __consumer_offsets.
type partition struct {
	c         *Coordinator
	number    int32
	log       Log
	state     *state
	unwatch   func()    // ends the reports of topic changes
	nextCheck time.Time // time of the next offset expiry check
}

var _ eventloop.StateMachine[*tx] = (*partition)(nil)

// open builds a partition's state from its log.
func (c *Coordinator) open(ctx context.Context, number int32, ended time.Time) (eventloop.StateMachine[*tx], error) {
	begin := c.opts.steady()
	log, err := c.opts.Logs(ctx, number)
	if err != nil {
		return nil, err
	}
	p := &partition{c: c, number: number, log: log, state: newState()}
	p.state.since = log.Since()
	if ended.After(p.state.since) {
		p.state.since = ended
	}
	records, skipped := 0, 0
	err = log.Replay(ctx, func(e Entry) error {
		records++
		known, err := p.state.replay(e)
		if !known {
			skipped++
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	p.unwatch = c.opts.Topics.Watch(p.state.index.topicChanged)
	c.indexes.Store(p.state.index, nil)
	now := c.opts.steady()
	p.state.loaded(now, &c.opts)
	p.nextCheck = now.Add(c.opts.OffsetsRetentionCheckInterval)
	c.opts.Logger.Info("loaded groups", "partition", number, "groups", len(p.state.groups)+len(p.state.shares),
		"records", records, "skipped", skipped, "took", now.Sub(begin))
	return p, nil
}

// Begin implements eventloop.StateMachine.
func (p *partition) Begin() *tx {
	t := p.newTx()
	p.maintain(t)
	return t
}

// Commit implements eventloop.StateMachine. A cycle has either records or held batches.
func (p *partition) Commit(ctx context.Context, t *tx, _ func()) error {
	if len(t.held) > 0 {
		return p.appendHeld(ctx, t.held)
	}
	return p.log.Append(ctx, t.records)
}

// Due implements eventloop.StateMachine.
func (p *partition) Due() time.Time {
	next := p.nextCheck
	if t := p.state.timers; len(t) > 0 && t[0].due().Before(next) {
		next = t[0].due()
	}
	if at, any := p.state.alarms.next(); any && at.Before(next) {
		next = at
	}
	return next
}

// Wake implements eventloop.StateMachine.
func (p *partition) Wake() <-chan struct{} { return p.state.index.wake }

// Empty implements eventloop.StateMachine. A partition stays loaded even without groups, so that it
// is not replayed for every request and every reload advances state.since.
func (p *partition) Empty() bool { return false }

// Close implements eventloop.StateMachine.
func (p *partition) Close() {
	p.unwatch()
	p.c.indexes.Delete(p.state.index)
	p.keepNames()
}

func (p *partition) keepNames() {
	if keep := p.c.opts.KeepNames; keep != nil {
		keep(p.number, slices.Concat(sortedKeys(p.state.groups), sortedKeys(p.state.shares)))
	}
}

func (p *partition) newTx() *tx {
	return &tx{state: p.state, partition: p, opts: &p.c.opts, now: p.c.opts.steady(), date: p.c.opts.Guard.Stamp(p.c.opts.Clock.Now())}
}

// maintain handles expired timeouts, topic changes and offset retention.
func (p *partition) maintain(t *tx) {
	t.expireMembers(func(g *group, m *member) {
		why := "session expired"
		if m.unclaimed {
			why = "its dialed Log did not return after a restart or a disconnection"
		}
		if m.sessionEnds.After(t.now) {
			why = "did not revoke partitions within the rebalance timeout"
			if m.usesClassic() {
				why = "did not rejoin or sync within the rebalance timeout"
			}
		}
		t.opts.Logger.Warn("member removed", slog.String("group", g.id), slog.String("member", m.id),
			slog.String("instance", m.meta.instanceID), slog.Any("epoch", m.current.epoch), slog.String("why", why))
	})
	t.fireAlarms()
	t.followTopics()
	if !t.now.Before(p.nextCheck) {
		p.nextCheck = t.now.Add(t.opts.OffsetsRetentionCheckInterval)
		if more := t.expireOffsets(); more {
			p.nextCheck = t.now
		} else {
			p.keepNames()
		}
	}
}

// followTopics brings the groups up to date with the topics and nodes that have changed. Groups that do not fit in
// this cycle wait for the next.
func (t *tx) followTopics() {
	ids, all := t.index.takeStale()
	if all {
		ids = slices.Concat(sortedKeys(t.groups), sortedKeys(t.shares))
	}
	for _, id := range ids {
		g, share := t.groups[id], t.shares[id]
		more := t.Full()
		if !more && g != nil {
			t.refresh(g)
			for _, m := range g.members {
				t.limitDeadlines(m)
			}
			more = t.expireDeleted(g)
		} else if !more && share != nil {
			more = t.dropDeletedTopics(share)
		}
		if more {
			t.index.markStale(id)
		}
	}
}

// notifyWatchers signals the in-process members affected by the changes that are now durable.
func (p *partition) notifyWatchers() {
	for _, name := range p.state.gone {
		p.c.wake(name)
	}
	p.state.gone = p.state.gone[:0]
	for id := range p.state.touched {
		if g := p.state.groups[id]; g != nil {
			for _, m := range g.members {
				if g.awaited || !m.notified && g.hasUpdate(m) {
					m.notified = true
					p.c.wake(memberName{id, m.id})
				}
			}
			g.awaited = false
		}
	}
	clear(p.state.touched)
}
