package join

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// errLeftBehind is the error of a node that a quorum-loss recovery declared lost.
var errLeftBehind = fmt.Errorf("%w: \"leat cluster recover\" declared it lost; start it with a new node id and an empty directory", engine.ErrNodeRemoved)

// onOtherCluster is called with a peer's differing cluster id. It stops a node that was left
// behind, because such nodes could together revive the old cluster.
func (j *Joiner) onOtherCluster(wireID string) {
	j.mu.Lock()
	behind := j.identity.SupersededBy(j.identity.ClusterID, wireID)
	j.mu.Unlock()
	if behind && !j.leftBehind.Swap(true) {
		j.core.Logger.Error("cluster was recovered without this node; shut it down", "cluster", wireID)
		j.stopLeftBehind()
	}
}

// stopLeftBehind stops replication, if it has started, on a node that was left behind.
func (j *Joiner) stopLeftBehind() {
	j.removed.Store(true)
	if j.core.MetaShard() != nil { // set after j.core.node
		j.core.Raft.Fail(errLeftBehind)
	}
}

// checkLeftBehind returns an error if this node is known to have been left behind.
func (j *Joiner) checkLeftBehind() error {
	if !j.leftBehind.Load() {
		return nil
	}
	j.stopLeftBehind()
	return fmt.Errorf("node %d of cluster %q: %w", j.core.Self, j.identity.ClusterID, errLeftBehind)
}

// MarkRemoved records that this node was removed from the cluster.
func (j *Joiner) MarkRemoved() {
	if !j.removed.Swap(true) {
		j.core.Logger.Error("node was removed from its cluster; shut it down", "cluster", j.identity.ClusterID)
		base.Signal(j.removal)
	}
}

// Removed reports whether this node was removed from its cluster, or left behind by a recovery.
func (j *Joiner) Removed() bool { return j.removed.Load() }

// LeftBehind reports whether a quorum-loss recovery has excluded this node.
func (j *Joiner) LeftBehind() bool { return j.leftBehind.Load() }

// Removal returns a channel that receives one value after MarkRemoved.
func (j *Joiner) Removal() <-chan struct{} { return j.removal }
