package cluster

import (
	"fmt"

	"github.com/leatlog/leat/internal/engine"
)

// errLeftBehind is the error of a node that a quorum-loss recovery declared lost.
var errLeftBehind = fmt.Errorf("%w: \"leat cluster recover\" declared it lost; start it with a new node id and an empty directory", engine.ErrNodeRemoved)

// onOtherCluster is called with a peer's differing cluster id. It stops a node that was left
// behind, because such nodes could together revive the old cluster.
func (c *Node) onOtherCluster(wireID string) {
	c.mu.Lock()
	behind := c.identity.SupersededBy(c.identity.ClusterID, wireID)
	c.mu.Unlock()
	if behind && !c.leftBehind.Swap(true) {
		c.logger.Error("cluster was recovered without this node; shut it down", "cluster", wireID)
		c.stopLeftBehind()
	}
}

// stopLeftBehind stops replication, if it has started, on a node that was left behind.
func (c *Node) stopLeftBehind() {
	c.removed.Store(true)
	if c.metaShard() != nil { // set after c.node
		c.node.Fail(errLeftBehind)
	}
}

// checkLeftBehind returns an error if this node is known to have been left behind.
func (c *Node) checkLeftBehind() error {
	if !c.leftBehind.Load() {
		return nil
	}
	c.stopLeftBehind()
	return fmt.Errorf("node %d of cluster %q: %w", c.self, c.identity.ClusterID, errLeftBehind)
}
