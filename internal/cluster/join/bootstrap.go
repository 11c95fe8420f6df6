package join

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
)

// This file decides what a node does when its directory belongs to no cluster. It uses no clock,
// disk or network.
//
// A founder (an initial member) starts as a metadata voter with a fixed replica id. If an earlier
// directory of the node used that id, the empty directory has lost its votes and entries, and could
// elect a leader that lacks committed entries. So a node starts as a founder only with proof that
// the id is unused. Otherwise it joins, which needs the metadata quorum and gives it a new id as a
// learner. A peer that does not know the node proves nothing: the peer may be starting, or may have
// been down for the cluster's whole lifetime.

// bootstrapPlanner holds the local inputs to the decision.
type bootstrapPlanner struct {
	self        identity.Member
	dir         string
	seeds       map[uint64]string
	clusterID   string // from the config, or ""
	proposal    string // the id for a new cluster
	incarnation []byte
	lineage     identity.Lineage
	// join rules out starting as a founder: Join is configured, or the node has already asked to
	// join.
	join bool
	// moved is set if MovedFrom is configured, which asserts that a cluster exists.
	moved bool
	// hasTopics is set if the directory has the topics of a standalone Log. otherHolder is another
	// node with such topics.
	hasTopics   bool
	otherHolder base.NodeID
}

// helloResult is a peer's response to a helloRequest.
type helloResult struct {
	identity.Member
	reply helloReply
	err   error
}

func (g *helloResult) String() string { return fmt.Sprintf("node %d at %s", g.Node, g.RaftAddr) }

type bootstrapAction int

const (
	bootstrapWait  bootstrapAction = iota
	bootstrapFound                 // start as a founder
	bootstrapAdopt                 // start a single-node cluster with the directory's topics
	bootstrapJoin                  // ask the members to add the node
)

// bootstrapPlan is the decision.
type bootstrapPlan struct {
	action  bootstrapAction
	waitFor string // with bootstrapWait

	clusterID    string
	founders     []identity.Member      // with bootstrapFound
	incarnations map[base.NodeID][]byte // with bootstrapFound; see identity.Identity
	members      []identity.Member      // with bootstrapJoin
	lineage      identity.Lineage       // with bootstrapJoin
}

func waitFor(format string, args ...any) bootstrapPlan {
	return bootstrapPlan{action: bootstrapWait, waitFor: fmt.Sprintf(format, args...)}
}

// decide returns the next step, given the responses of all other seeds. An error is permanent.
func (b *bootstrapPlanner) decide(peers []helloResult) (bootstrapPlan, error) {
	var formed, fresh, silent []helloResult
	var misconfigured error
	for _, g := range peers {
		switch {
		case rpc.IsWrongPeer(g.err):
			misconfigured = cmp.Or[error](misconfigured, &base.SettingError{Err: fmt.Errorf("%w; give this node an unused NodeID (--node-id), or correct Seeds (--seeds)", g.err)})
		case isRefusedUser(g.err):
			misconfigured = cmp.Or[error](misconfigured, &base.SettingError{Err: g.err})
		case rpc.IsPermanentRejection(g.err):
			misconfigured = cmp.Or[error](misconfigured, &base.SettingError{Err: fmt.Errorf("%w; run the same version of leat on both nodes", g.err)})
		case g.err != nil:
			silent = append(silent, g)
		case g.reply.Node != g.Node:
			misconfigured = cmp.Or[error](misconfigured, &engine.ConfigError{Property: fmt.Sprintf("Cluster.Seeds[%d]", g.Node), Value: g.RaftAddr,
				Rule: fmt.Sprintf("must be the address of that node, but node %d responded", g.reply.Node)})
		case g.reply.ClusterID == "":
			fresh = append(fresh, g)
		default:
			formed = append(formed, g)
		}
	}
	if len(formed) == 0 && misconfigured != nil { // an existing cluster may outlive its configured seeds
		return bootstrapPlan{}, misconfigured
	}
	if len(silent) > 0 && len(silent) == len(peers) && !slices.ContainsFunc(silent, func(g helloResult) bool { return !isHandshakeMismatch(g.err) }) {
		var errs []error // every seed failed; one mismatch among several would not show which side is wrong
		for _, g := range silent {
			errs = append(errs, fmt.Errorf("%v: %w", &g, g.err))
		}
		return bootstrapPlan{}, fmt.Errorf("leat: node %d: handshake failed with every seed; check Config.Cluster.TLS (--tls-cert, --tls-key, --raft-tls-ca) and Seeds (--seeds): %w", b.self.Node, errors.Join(errs...))
	}
	if b.hasTopics {
		if err := b.checkFounding(formed, fresh); err != nil {
			return bootstrapPlan{}, err
		}
	}
	switch {
	case len(formed) > 0:
		return b.enterCluster(formed, fresh)
	case len(silent) > 0:
		var list []string
		for _, g := range silent {
			list = append(list, fmt.Sprintf("%v (%s)", &g, causeOf(g.err)))
		}
		return waitFor("%s to respond, because the directory is empty and no seed has responded as a member of a cluster; "+
			"start those nodes, or correct Seeds (--seeds)", strings.Join(list, ", ")), nil
	case b.join:
		return waitFor("the seeds to form a cluster, because their directories are empty too; start the first nodes of a new " +
			"cluster without Join (--join), or correct Seeds (--seeds)"), nil
	case b.moved && len(peers) == 0: // the members would call the former address
		return bootstrapPlan{}, &engine.ConfigError{Property: "Cluster.Seeds", Value: formatSeeds(b.seeds),
			Rule: "must name current members of the node's cluster, because MovedFrom (--moved-from) is set and the directory belongs to no cluster; " +
				"to form a new cluster instead, remove MovedFrom (--moved-from)"}
	}
	return b.formCluster(fresh)
}

// isRefusedUser reports whether a peer on loopback has refused this node because they run as different users.
func isRefusedUser(err error) bool {
	refused, ok := errors.AsType[*multiraft.RefusedError](err)
	return ok && refused.Reason == multiraft.RefusedUser
}

// formCluster handles the case that every other seed belongs to no cluster. All seeds see the same
// proposed cluster ids and choose the one from the lowest node id.
func (b *bootstrapPlanner) formCluster(fresh []helloResult) (bootstrapPlan, error) {
	plan := bootstrapPlan{action: bootstrapFound, clusterID: b.proposal, founders: []identity.Member{b.self},
		incarnations: map[base.NodeID][]byte{b.self.Node: b.incarnation}}
	lowest := b.self.Node
	for _, g := range fresh {
		if b.clusterID != "" && g.reply.Proposal != b.clusterID {
			return bootstrapPlan{}, &engine.ConfigError{Property: "Cluster.ClusterID", Value: b.clusterID,
				Rule: fmt.Sprintf("must be the same on all nodes that form a cluster; node %d is configured with a different cluster id, or none", g.Node)}
		}
		if !maps.Equal(g.reply.Seeds, b.seeds) {
			return bootstrapPlan{}, &engine.ConfigError{Property: "Cluster.Seeds", Value: formatSeeds(b.seeds),
				Rule: fmt.Sprintf("must be the same on all nodes that form a cluster; node %d has %s", g.Node, formatSeeds(g.reply.Seeds))}
		}
		if g.Node < lowest {
			lowest, plan.clusterID = g.Node, g.reply.Proposal
		}
		plan.founders, plan.incarnations[g.Node] = append(plan.founders, g.Member), g.reply.Incarnation
	}
	if b.hasTopics {
		return bootstrapPlan{action: bootstrapAdopt}, nil
	}
	if i := slices.IndexFunc(fresh, func(g helloResult) bool { return g.reply.Holds }); i >= 0 {
		return waitFor("node %d, which has topics, to form the cluster", fresh[i].Node), nil
	}
	slices.SortFunc(plan.founders, func(a, b identity.Member) int { return cmp.Compare(a.Node, b.Node) })
	plan.founders = plan.founders[:min(len(plan.founders), metadataVoters)]
	if !slices.Contains(plan.founders, b.self) {
		return waitFor("the first seeds to form the cluster"), nil
	}
	return plan, nil
}

// enterCluster handles the case that at least one seed belongs to a cluster.
func (b *bootstrapPlanner) enterCluster(formed, fresh []helloResult) (bootstrapPlan, error) {
	members := b.chooseCluster(formed)
	switch {
	case len(members) == 0 && b.clusterID != "":
		return bootstrapPlan{}, &engine.ConfigError{Property: "Cluster.ClusterID", Value: b.clusterID,
			Rule: fmt.Sprintf("the seeds belong to cluster %q; correct ClusterID (--cluster-id) or Seeds (--seeds)", formed[0].reply.ClusterID)}
	case len(members) == 0:
		var list []string
		for _, g := range formed {
			list = append(list, fmt.Sprintf("%v belongs to cluster %q", &g, g.reply.ClusterID))
		}
		return waitFor("a majority of the seeds to belong to one cluster: %s; check Seeds (--seeds), or set ClusterID (--cluster-id)", strings.Join(list, ", ")), nil
	}
	first := &members[0].reply
	if own := b.lineage; own.Generation > first.Generation || own.Generation == first.Generation && own != first.Lineage {
		return waitFor("a node of the recovered cluster: start the node that \"leat cluster recover\" named"), nil
	}
	join := bootstrapPlan{action: bootstrapJoin, clusterID: first.ClusterID, lineage: first.Lineage}
	var attested, used bool
	for _, g := range members {
		join.members = append(join.members, g.Member)
		attested = attested || bytes.Equal(g.reply.Incarnations[b.self.Node], b.incarnation)
		// Released versions do not send Used, but they remember their peers and directory ages.
		used = used || g.reply.Used || g.reply.Known || g.reply.Nodes > 0 || g.reply.Last.Age > 0
	}
	if b.join || !slices.Contains(first.Founders, b.self) {
		return join, nil
	}
	found := bootstrapPlan{action: bootstrapFound, clusterID: first.ClusterID, founders: first.Founders, incarnations: first.Incarnations}
	switch {
	case attested: // this process took part in the bootstrap and has not started its replica since
		return found, nil
	case used:
		return join, nil
	}
	// The node was restarted or replaced since the bootstrap. It takes all other founders to prove
	// that no leader was elected.
	for _, f := range first.Founders {
		is := func(g helloResult) bool { return g.Member == f }
		if f != b.self && !slices.ContainsFunc(members, is) && !slices.ContainsFunc(fresh, is) {
			return waitFor("node %d at %s, to learn whether cluster %q has been in use; start that node", f.Node, f.RaftAddr, first.ClusterID), nil
		}
	}
	return found, nil
}

// chooseCluster returns the seeds that belong to the configured cluster, or else to the cluster of
// a majority of formed, or nil. It omits nodes left behind by a quorum-loss recovery, which still
// consider themselves the cluster.
func (b *bootstrapPlanner) chooseCluster(formed []helloResult) []helloResult {
	for _, candidate := range formed {
		id := candidate.reply.ClusterID
		members := slices.DeleteFunc(slices.Clone(formed), func(g helloResult) bool { return g.reply.ClusterID != id })
		if id == b.clusterID || b.clusterID == "" && 2*len(members) > len(formed) {
			newest := slices.MaxFunc(members, func(a, b helloResult) int { return cmp.Compare(a.reply.Generation, b.reply.Generation) })
			return slices.DeleteFunc(members, func(g helloResult) bool { return g.reply.Lineage != newest.reply.Lineage })
		}
	}
	return nil
}
