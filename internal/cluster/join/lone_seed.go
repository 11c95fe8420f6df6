package join

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/replication"
)

// A cluster that began with one node may have grown while that node's seeds still name only itself. If the node loses its
// disk, it has nobody to ask, and would form a second cluster at the old address. But the members keep probing that address.
// So the node listens first, and takes a member that calls as its seed.

// probeIntervalMin is the least time between two probes of package cutlinks, and probeSlack covers their scheduling.
const (
	probeIntervalMin = 2 * time.Second
	probeSlack       = time.Second
)

// noteCaller records a member of a cluster that has connected while this node belongs to none.
func (j *Joiner) noteCaller(p replication.Peer) {
	// After a recovery, a generation follows the id.
	wanted := j.core.Config.ClusterID
	if wanted == "" || p.ClusterID == wanted || strings.HasPrefix(p.ClusterID, wanted+"+") {
		j.caller.Store(&identity.Member{Node: p.Node, RaftAddr: p.Addr})
	}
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
