package consume

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// countedMax is the longest range of offsets whose records Lag counts. A program may call Lag after each Poll.
	countedMax = 1000
	// countTimeout limits, in real time, how long Lag waits for other nodes.
	countTimeout = time.Second
)

// Lag returns, for each partition, the number of records from the position to the end that the consumer may read.
// Where it does not count them, it returns the number of offsets, which is never lower.
func (c *Consumer) Lag() map[base.TopicPartition]int64 {
	ctx, cancel := context.WithTimeout(c.env.Calls.Stopping(), countTimeout)
	defer cancel()
	lag := make(map[base.TopicPartition]int64)
	for p, r := range c.unread() {
		lag[p.tp] = max(0, int64(r.to-r.from))
		if r.from < 0 || lag[p.tp] == 0 || lag[p.tp] > countedMax || c.env.Calls.Begin(ctx) != nil {
			continue
		}
		if n, err := p.part.CountRecords(ctx, r.from, r.to, !c.opts.Uncommitted); err == nil { // Poll reports errors
			lag[p.tp] = n
		}
		c.env.Calls.End()
	}
	return lag
}

// Positions passes each partition's number and position to found. It reports whether the consumer knows of unread offsets.
func (c *Consumer) Positions(found func(partition int32, at base.Offset)) (behind bool) {
	for p, r := range c.unread() {
		found(p.tp.Partition, r.from)
		behind = behind || r.from < r.to
	}
	return behind
}

// unread returns the offsets that each cursor has yet to read.
func (c *Consumer) unread() map[*Cursor]offsetRange {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.followLocked()
	}
	all := make(map[*Cursor]offsetRange, len(c.rotation))
	for _, p := range c.rotation {
		end := p.r.HighWatermark()
		if first, open := p.r.Unstable(); open {
			end = min(end, first)
		}
		all[p] = offsetRange{p.Position(), end}
	}
	return all
}
