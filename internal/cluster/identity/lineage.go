package identity

import (
	"fmt"
	"strings"
)

// Lineage distinguishes a cluster after quorum-loss recovery from its former self.
// Nodes of different lineages reject each other. A node that sees a later generation was left
// behind, and must not continue as the old cluster.
type Lineage struct {
	Generation int `json:"generation,omitempty"` // number of recoveries
	// Branch distinguishes independent recoveries, as when each half of a cluster declared the
	// other lost.
	Branch string `json:"branch,omitempty"`
}

// WireID returns the cluster id that nodes exchange in the handshake.
func (l Lineage) WireID(clusterID string) string {
	if l.Generation == 0 || clusterID == "" {
		return clusterID
	}
	return fmt.Sprintf("%s+%d.%s", clusterID, l.Generation, l.Branch)
}

// SupersededBy reports whether wireID is a later generation of the cluster.
func (l Lineage) SupersededBy(clusterID, wireID string) bool {
	rest, ok := strings.CutPrefix(wireID, clusterID+"+")
	if !ok || clusterID == "" {
		return false
	}
	var other Lineage
	n, err := fmt.Sscanf(rest, "%d.%s", &other.Generation, &other.Branch)
	return err == nil && n == 2 && other.Generation > l.Generation
}
