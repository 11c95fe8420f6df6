package multiraft

import (
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// errExcluded aborts a snapshot from an excluded node.
var errExcluded = errors.New("sender is no longer a cluster member")

// Exclude makes this Node's data shards ignore the given nodes, which were removed from the
// cluster, until the Node is closed. Removed nodes may not know of their removal yet and still form
// a quorum; a replica that continues without them would follow their leader and lose its data. Once
// Exclude returns, no message from them can reach a replica that is started later.
//
// Messages to the metadata shard are still delivered, because a node learns of its removal through
// that shard.
func (n *Node) Exclude(nodes []base.NodeID) {
	n.mu.Lock()
	var all []base.NodeID
	if old := n.excluded.Load(); old != nil {
		all = *old
	}
	next := slices.Compact(slices.Sorted(slices.Values(slices.Concat(all, nodes))))
	news := len(next) > len(all)
	if news {
		n.excluded.Store(&next)
	}
	n.mu.Unlock()
	if r := n.cfg.Transport.raft.Load(); news && r != nil {
		r.waitForHandlers()
	}
}

// excludes reports whether messages from a node to a shard must be dropped.
func (n *Node) excludes(from base.NodeID, shard uint64) bool {
	all := n.excluded.Load()
	if all == nil || !slices.Contains(*all, from) {
		return false
	}
	kind, err := n.logs.kind(shard)
	return err != nil || kind == partitionShard
}
