package join

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// A member does not depend on its seeds, so nothing fails when they become outdated. The day its disk
// is replaced, they alone decide which cluster the node joins. This file warns before that day.

const (
	misleadingSeeds = "the seeds would mislead this node if its directory were empty; set them to the current members"
	loneSeed        = "the seeds name no other node: with an empty directory this node would form a new cluster; add the other nodes to the seeds, or set Join (--join)"
)

// warnOfSeeds logs when the seeds stop, or start again, leading to the members of img.
func (j *Joiner) warnOfSeeds(img *raftmeta.Image) {
	cfg, members := &j.core.Config, j.members(img)
	var outdated []string
	others, current := 0, 0
	for _, id := range slices.Sorted(maps.Keys(cfg.Seeds)) {
		seed := identity.Member{Node: base.NodeID(id), RaftAddr: cfg.Seeds[id]}
		if seed.Node == j.core.Self {
			continue
		}
		others++
		// A seed that the metadata does not know may be about to join.
		switch {
		case j.isMember(seed, members):
			current++
		case members[seed.Node] != "":
			outdated = append(outdated, fmt.Sprintf("node %d is at %s, not %s", id, members[seed.Node], seed.RaftAddr))
		case img.Broker(seed.Node) != nil:
			outdated = append(outdated, fmt.Sprintf("node %d at %s was removed", id, seed.RaftAddr))
		}
	}
	var misleading, lone error
	switch hasPeers := len(members) > 1; {
	case len(cfg.Seeds) == 0: // an empty directory is rejected, and the error asks for seeds
	case cfg.SeedsError != nil:
		misleading = cfg.SeedsError
	case len(outdated) > 0:
		misleading = errors.New(strings.Join(outdated, ", "))
	case others == 0 && hasPeers:
		lone = errors.New("the cluster has other nodes")
	case current == 0 && (hasPeers || cfg.Join):
		misleading = fmt.Errorf("no other seed is a member of cluster %q, to which the directory belongs", img.ClusterID())
	}
	j.core.ReportBlocked(misleadingSeeds, misleading)
	j.core.ReportBlocked(loneSeed, lone)
}

// isMember reports whether a seed has the address of the member with its id, or with a renewed id.
func (j *Joiner) isMember(seed identity.Member, members map[base.NodeID]string) bool {
	for node, addr := range members {
		sameHost := node == seed.Node || j.core.Config.RenewNodeID && identity.Renews(node, seed.Node)
		if sameHost && addr == seed.RaftAddr {
			return true
		}
	}
	return false
}

// warnOfForeignSeeds logs, once for each start, that another cluster has responded at a seed's address.
func (j *Joiner) warnOfForeignSeeds(responses []helloResult) {
	for _, g := range responses {
		refused, ok := errors.AsType[*multiraft.RefusedError](g.err)
		if ok && refused.Reason == multiraft.RefusedCluster && refused.Addr == j.seeds[uint64(g.Node)] {
			err := fmt.Errorf("the seed at %s belongs to cluster %q, but the directory belongs to cluster %q", refused.Addr, refused.ClusterID, j.identity.ClusterID)
			j.core.Faults.Begin(slog.LevelWarn, "foreign seed", "", err, misleadingSeeds)
		}
	}
}

// formatSeeds returns seeds in the form node=host:port,...
func formatSeeds(seeds map[uint64]string) string {
	var all []string
	for _, id := range slices.Sorted(maps.Keys(seeds)) {
		all = append(all, fmt.Sprintf("%d=%s", id, seeds[id]))
	}
	return strings.Join(all, ",")
}
