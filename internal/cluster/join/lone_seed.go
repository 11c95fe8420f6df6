package join

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/multiraft"
)

// A cluster that began with one node may have grown while that node's seeds still name only itself. If the node loses its
// disk, it has nobody to ask, and would form a second cluster at the old address. But the members keep probing that address.
// So the node listens first, and takes a member that calls as its seed. If all members are down meanwhile, the node does form
// a second cluster. It may have acknowledged records by the time that they call, so it only reports their calls.

// probeIntervalMin is the least time between two probes of package cutlinks, and probeSlack covers their scheduling.
const (
	probeIntervalMin = 2 * time.Second
	probeSlack       = time.Second
)

// lateCallAlertFor is how long the alert outlasts a lateCall. A running member calls every few seconds.
const lateCallAlertFor = time.Minute

// lateCall is a call from a member of another cluster, to which this node may have belonged.
type lateCall struct {
	at  time.Time
	err error
}

// noteCaller records a call from a member of a cluster to which this node does not belong.
func (j *Joiner) noteCaller(p multiraft.Peer) {
	if wanted := j.core.Config.ClusterID; wanted != "" && !belongsTo(p, wanted) {
		return
	}
	j.mu.Lock()
	own := j.identity.ClusterID
	j.mu.Unlock()
	switch {
	case own == "":
		j.caller.Store(&identity.Member{Node: p.Node, RaftAddr: p.Addr})
	case !belongsTo(p, own) && len(j.OtherSeeds()) == 0:
		err := fmt.Errorf("it is the only node of cluster %q, but node %d of cluster %q at %s calls its address; if it belongs to that cluster, "+
			"save what was written to it, and restart it with an empty directory and current members as its seeds", own, p.Node, p.ClusterID, p.Addr)
		j.lateCall.Store(&lateCall{at: j.core.Clock.Now(), err: err})
		j.core.Faults.Repeated(slog.LevelWarn, "second cluster", err, "this node may have formed a second cluster")
	}
}

// belongsTo reports whether p is a member of any generation of a cluster. After a recovery, a generation follows the id.
func belongsTo(p multiraft.Peer, clusterID string) bool {
	return p.ClusterID == clusterID || strings.HasPrefix(p.ClusterID, clusterID+"+")
}

// Alerts reports a second cluster for as long as the members of the first keep calling.
func (j *Joiner) Alerts() []string {
	call := j.lateCall.Load()
	if call == nil || j.core.Clock.Now().Sub(call.at) > lateCallAlertFor {
		return nil
	}
	return []string{fmt.Sprintf("node %d may have formed a second cluster: %v", j.core.Self, call.err)}
}

// awaitCaller waits until a member has called, or a running cluster would have called.
func (j *Joiner) awaitCaller(ctx context.Context) error {
	const step = 50 * time.Millisecond
	defer j.listening.Store(false)
	wait := max(probeIntervalMin, j.core.Config.HeartbeatInterval) + probeSlack
	for ; wait > 0 && j.caller.Load() == nil; wait -= step {
		if err := base.Sleep(ctx, base.SystemClock{}, step); err != nil { // the probes do not follow the Log's clock either
			return fmt.Errorf("leat: node %d is its only seed, and was waiting for a call from a running cluster: %w", j.core.Self, err)
		}
	}
	return nil
}

// bootstrapSeeds returns the nodes that an empty directory asks for its cluster.
func (j *Joiner) bootstrapSeeds() []identity.Member {
	seeds, caller := j.OtherSeeds(), j.caller.Load()
	if len(seeds) == 0 && caller != nil {
		return []identity.Member{*caller}
	}
	return seeds
}
