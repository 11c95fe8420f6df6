package share

import "github.com/leatlog/leat/internal/queue"

// lossLogMillis is the least time between two log lines about the lost deliveries of a share partition.
const lossLogMillis = 60_000

// Totals count events in all share partitions of a Manager.
type Totals struct {
	queue.Counts
	// FailedMoves counts the attempts to move dead letters that failed after the previous attempt had failed too.
	FailedMoves int64
}

// Totals counts the events of all steps that this Manager has stored.
func (m *Manager) Totals() Totals {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.totals
}

// report logs and counts the events of a step that is durable. A record that leaves the queue without
// having been accepted is always logged.
func (p *partition) report(r *queue.Report, now queue.Time) {
	if r.Counts == (queue.Counts{}) || p.config.Internal {
		return
	}
	if r.Lost > 0 && now.Steady >= p.nextLossLog {
		p.nextLossLog = now.Steady + lossLogMillis
		p.warn("acquisition locks expired, or their member stopped", "offset", r.LostRange.First, "last_offset", r.LostRange.Last, "count", r.Lost)
	}
	for _, d := range r.Deaths {
		msg := "job became a dead letter"
		if d.Dropped {
			msg = "job dropped; the queue has no dead letter topic"
		}
		p.warn(msg, "offset", d.Offset, "attempts", d.Deliveries, "reason", d.Cause, "err", d.LastError)
	}
	if r.Removed > 0 {
		p.warn("unfinished jobs dropped; their offsets were removed from the log",
			"offset", r.RemovedRange.First, "last_offset", r.RemovedRange.Last, "count", r.Removed)
	}
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	t := &p.m.totals
	t.Accepted += r.Accepted
	t.Released += r.Released
	t.Lost += r.Lost
	t.Dead += r.Dead
	t.Dropped += r.Dropped
	t.Removed += r.Removed
}

// warn logs a message about the share partition.
func (p *partition) warn(msg string, args ...any) {
	p.m.opts.Logger.Warn(msg, append([]any{"group", p.Group, "topic", p.Topic, "partition", p.Partition}, args...)...)
}
