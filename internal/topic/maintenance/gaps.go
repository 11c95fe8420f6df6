package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// gapCheckTimeout is how long Alerts and ReportGaps wait for the offsets of groups. It is real time.
	gapCheckTimeout = time.Second
	// gapPassTimeout is how long a retention pass waits for them.
	gapPassTimeout = 10 * time.Second
	// gapAlertsMax is the number of groups that get an alert of their own.
	gapAlertsMax = 10
)

// gaps has the alerts for the groups whose next records were deleted. Each retention pass renews them.
type gaps struct {
	alerts atomic.Pointer[[]string]
	// checked is cleared when records are deleted.
	checked atomic.Bool
	// reported maps a partition to the log start offset for which ReportGaps has checked.
	reported sync.Map

	mu sync.Mutex
	// logged has the gaps of the last check, with their ends.
	logged map[gap]base.Offset
}

// gap is a committed offset whose record was deleted.
type gap struct {
	group string
	base.TopicPartition
	at base.Offset
}

func (g *gaps) current() []string {
	if alerts := g.alerts.Load(); alerts != nil {
		return *alerts
	}
	return nil
}

// gapAlerts returns the alerts of gaps. It checks again if they may have changed, so that an alert neither waits for a
// retention pass, nor outlasts the reset of its group.
func (m *Manager) gapAlerts() []string {
	checked := m.gaps.checked.Swap(true)
	if checked && len(m.gaps.current()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), gapCheckTimeout)
	defer cancel()
	m.checkGaps(ctx)
	return m.gaps.current()
}

// ReportGaps logs the gaps that a partition's log start offset has caused, unless it has done so. A Kafka client that is
// told of its gap resets and commits its offset, so the next retention pass would find nothing.
func (m *Manager) ReportGaps(ctx context.Context, tp base.TopicPartition, logStart base.Offset) {
	if last, _ := m.gaps.reported.Load(tp); last == logStart {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, gapCheckTimeout)
	defer cancel()
	m.checkGaps(ctx)
	m.gaps.reported.Store(tp, logStart)
}

// renewGaps is checkGaps after a retention pass.
func (m *Manager) renewGaps(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, gapPassTimeout)
	defer cancel()
	m.checkGaps(ctx)
}

// checkGaps renews the alerts of gaps. If it cannot, they stay as they are. An unavailable coordinator and a failing disk
// have alerts of their own.
func (m *Manager) checkGaps(ctx context.Context) {
	if m.o.Calls.Begin(ctx) != nil {
		return
	}
	defer m.o.Calls.End()
	err := m.o.Calls.Offload.Do(ctx, &m.gaps, func() error { return m.findGaps(ctx) })
	if err != nil {
		m.o.Logger.Debug("checking groups for deleted records failed", "err", err)
	}
}

// findGaps compares the committed offsets of all groups with the local replicas. An alert names one partition of each group.
func (m *Manager) findGaps(ctx context.Context) error {
	var alerts []string
	var unreadable error
	behind := make(map[string]bool)
	found := make(map[gap]base.Offset)
	err := m.o.Groups.EachOffset(ctx, func(group string, tp base.TopicPartition, at base.Offset, unsubscribed bool) {
		p, err := m.o.Catalog.Find(tp)
		if err != nil || !m.o.Engine.Stores(p.At) { // Find fails only for a deleted topic
			return
		}
		gapEnd, err := m.gapEnd(p, at)
		unreadable = cmp.Or(unreadable, err)
		if gapEnd <= at {
			return
		}
		found[gap{group, tp, at}] = gapEnd
		if behind[group] || unsubscribed {
			return
		}
		behind[group] = true
		alerts = append(alerts, fmt.Sprintf("topic %q partition %d: offsets [%d, %d) were deleted before group %q read them; "+
			"to skip them, reset the group's offsets, or delete them if the group no longer reads the topic", tp.Topic, tp.Partition, at, gapEnd, group))
	})
	if err := cmp.Or(err, unreadable); err != nil {
		return err
	}
	if more := len(alerts) - gapAlertsMax; more > 0 {
		alerts = append(alerts[:gapAlertsMax], fmt.Sprintf("records were deleted before %d more groups read them", more))
	}
	m.gaps.alerts.Store(&alerts)
	m.logNewGaps(found)
	return nil
}

// logNewGaps logs the gaps that the last check has not found. A gap that only grows is not new.
func (m *Manager) logNewGaps(found map[gap]base.Offset) {
	m.gaps.mu.Lock()
	logged := m.gaps.logged
	m.gaps.logged = found
	m.gaps.mu.Unlock()
	for g, end := range found {
		if _, ok := logged[g]; !ok {
			m.o.Logger.Warn("records were deleted before a group committed them",
				"group", g.group, "topic", g.Topic, "partition", g.Partition, "from", g.at, "to", end)
		}
	}
}

// gapEnd returns the offset after the deleted records that a reader at an offset has missed, or at most that offset. It
// opens a partition only if the offset is below its log start offset.
func (m *Manager) gapEnd(p *catalog.Partition, at base.Offset) (base.Offset, error) {
	if local.Opened(p.At) == nil {
		inRange := false
		err := m.o.Store.Peek([]base.PartitionID{p.At.ID()}, func(_ int, k store.Peek, err error) {
			inRange = err == nil && k.LogStart <= at // if the peek fails, the partition is opened, which reports the error
		})
		if inRange || err != nil {
			return 0, err
		}
	}
	r, err := local.Open(p)
	if err != nil {
		return 0, err
	}
	return r.RecordsFrom(), nil
}
