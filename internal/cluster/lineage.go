package cluster

import (
	"fmt"
	"strings"

	"github.com/leatlog/leat/internal/engine"
)

// lineage distinguishes a cluster after quorum-loss recovery (see Recover) from its former self.
// Nodes of different lineages reject each other. A node that sees a later generation was left
// behind, and must not continue as the old cluster.
type lineage struct {
	Generation int `json:"generation,omitempty"` // number of recoveries
	// Branch distinguishes independent recoveries, as when each half of a cluster declared the
	// other lost.
	Branch string `json:"branch,omitempty"`
}

// wireID returns the cluster id that nodes exchange in the handshake.
func (l lineage) wireID(clusterID string) string {
	if l.Generation == 0 || clusterID == "" {
		return clusterID
	}
	return fmt.Sprintf("%s+%d.%s", clusterID, l.Generation, l.Branch)
}

// supersededBy reports whether wireID is a later generation of the cluster.
func (l lineage) supersededBy(clusterID, wireID string) bool {
	rest, ok := strings.CutPrefix(wireID, clusterID+"+")
	if !ok || clusterID == "" {
		return false
	}
	var other lineage
	n, err := fmt.Sscanf(rest, "%d.%s", &other.Generation, &other.Branch)
	return err == nil && n == 2 && other.Generation > l.Generation
}

// errLeftBehind is the error of a node that a quorum-loss recovery declared lost.
var errLeftBehind = fmt.Errorf("%w: \"leat cluster recover\" declared it lost; start it with a new node id and an empty directory", engine.ErrNodeRemoved)

// onOtherCluster is called with a peer's differing cluster id. It stops a node that was left
// behind, because such nodes could together revive the old cluster.
func (c *Node) onOtherCluster(wireID string) {
	c.mu.Lock()
	behind := c.identity.supersededBy(c.identity.ClusterID, wireID)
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
