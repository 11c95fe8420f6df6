package health

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// fencedAlertAfter is longer than a restart takes.
const fencedAlertAfter = time.Minute

// fencedTracker records when this node first saw each fenced node in that state.
type fencedTracker struct {
	mu    sync.Mutex
	since map[base.NodeID]time.Time
}

func (mon *Monitor) surveyFenced() {
	mon.fenced.mu.Lock()
	defer mon.fenced.mu.Unlock()
	since := make(map[base.NodeID]time.Time)
	for b := range mon.core.Machine.Image().Brokers() {
		if b.Fenced {
			since[b.ID] = cmp.Or(mon.fenced.since[b.ID], time.Now())
		}
	}
	mon.fenced.since = since
}

// NodeAlerts describes the sick and the distant nodes, and those that stay fenced. A replaced node has its own alert.
func (mon *Monitor) NodeAlerts() []string {
	alerts := mon.vitals.Alerts()
	if mon.noQuorum.Load() {
		return alerts // the metadata is stale
	}
	mon.fenced.mu.Lock()
	defer mon.fenced.mu.Unlock()
	for b := range mon.core.Machine.Image().Brokers() {
		if since, ok := mon.fenced.since[b.ID]; ok && b.Fenced && !b.Replaced && time.Since(since) >= fencedAlertAfter {
			alerts = append(alerts, fmt.Sprintf("node %d is fenced: it is down, unreachable or hung; start it, repair it, or replace it", b.ID))
		}
	}
	return alerts
}
