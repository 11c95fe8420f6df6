package watch

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
	// checkInterval is the time between two checks of a table. checkTimeout is how long one waits for a
	// leader, which outlasts an election.
	checkInterval = 10 * time.Second
	checkTimeout  = 5 * time.Second
)

// watchedTable is a table that has watchers.
type watchedTable struct {
	Table
	hub        *Hub
	faults     *statelog.Log
	monitoring task

	// Guarded by hub.mu.
	watchers   int
	feed       *feed // nil unless a watcher has started
	overflowed bool  // since the last check
}

func (t *watchedTable) overflowLocked() {
	t.overflowed = true
	t.hub.metrics.Overflows++
}

// The keys of watchedTable.faults.
const (
	faultStale = iota
	faultSlow
)

// checked is the result of a partition's last check.
type checked struct{ read, leaderEnd base.Offset }

// monitor reports a stale table and slow watchers until ctx ends. A replica that is cut off from its
// leader looks like one of a quiet table, so only the leader can tell them apart.
func (t *watchedTable) monitor(ctx context.Context) {
	last, stale := make([]checked, len(t.Partitions)), 0
	// note updates the gauge, and returns whether a queue has overflowed.
	note := func(now int) (overflowed bool) {
		t.hub.mu.Lock()
		defer t.hub.mu.Unlock()
		t.hub.metrics.StaleTables += now - stale
		stale, overflowed, t.overflowed = now, t.overflowed, false
		return overflowed
	}
	defer note(0)
	for base.Sleep(ctx, base.SystemClock{}, checkInterval) == nil {
		err, now := t.check(ctx, last), 0
		switch {
		case ctx.Err() != nil || t.Err() != nil:
			return
		case err != nil:
			now = 1
			t.faults.Begin(slog.LevelWarn, faultStale, "", err, "watched table is stale", "topic", t.Name)
		default:
			t.faults.End(faultStale)
		}
		if note(now) {
			t.faults.Begin(slog.LevelInfo, faultSlow, "", errOverflow, "table watcher is slow; it rereads changes from the log", "topic", t.Name)
		} else {
			t.faults.End(faultSlow)
		}
	}
}

// check returns an error if a partition has delivered nothing since the last check, and either its leader
// had more by then or does not respond now.
func (t *watchedTable) check(ctx context.Context, last []checked) error {
	for n, p := range t.Partitions {
		read, before := t.readOffset(n), last[n]
		last[n].read = read
		if read > before.read && before != (checked{}) {
			continue
		}
		if read >= 0 && read < before.leaderEnd {
			return fmt.Errorf("partition %d stays at offset %d, but its leader has reached %d", int(t.First)+n, read, before.leaderEnd)
		}
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		end, err := p.StableEnd(ctx)
		cancel()
		if err != nil {
			return err
		}
		last[n].leaderEnd = end
	}
	return nil
}

// readOffset returns the feed's offset in a partition, or -1 if there is no feed.
func (t *watchedTable) readOffset(partition int) base.Offset {
	t.hub.mu.Lock()
	defer t.hub.mu.Unlock()
	if t.feed == nil {
		return -1
	}
	return t.feed.parts[partition].Next
}
