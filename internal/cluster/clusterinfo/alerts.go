package clusterinfo

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Alerts describes the repairs in progress and the conditions that need an operator.
func Alerts(v *engine.View) (all []string) {
	if v.Stopped != nil { // all that it knows about the cluster is stale
		return []string{fmt.Sprintf("node %d is out of service: %v", v.Self, v.Stopped)}
	}
	for s := range v.Image.Shards() {
		for _, r := range s.Replicas {
			switch {
			case r.State != raftmeta.ReplicaDamaged:
			case s.Moving():
				all = append(all, fmt.Sprintf("the replica of shard %d on node %d is corrupt or lacks space, and is being rebuilt", s.ID, r.Node))
			default:
				all = append(all, fmt.Sprintf("the replica of shard %d on node %d is corrupt and will be rebuilt once the other replicas have a quorum", s.ID, r.Node))
			}
		}
	}
	for b := range v.Image.Brokers() {
		if !b.Replaced {
			continue
		}
		left := 0
		for s := range v.Image.ShardsOn(b.ID) {
			if s.Kind != raftmeta.ShardMetadata {
				left++
			}
		}
		switch {
		case b.Live():
			all = append(all, fmt.Sprintf("node %d is back after a long outage and will be assigned replicas again soon", b.ID))
		case left > 0:
			all = append(all, fmt.Sprintf("node %d has been down for a long time; its replicas are being rebuilt on other nodes (shards left: %d)", b.ID, left))
		default:
			all = append(all, fmt.Sprintf("node %d has been down for a long time and its replicas were rebuilt on other nodes; start it or remove it", b.ID))
		}
	}
	for b := range v.Image.RemovedBrokers() {
		if _, votes := v.Image.Shard(raftmeta.MetadataShard).On(b.ID); votes {
			all = append(all, fmt.Sprintf("node %d was removed, but the metadata quorum may still need it; stop no node, and repair those that are down or hung", b.ID))
		}
	}
	if v.Alarm != "" {
		all = append(all, v.Alarm)
	}
	return slices.Concat(v.Split, all, v.Replicas, v.FullDisks, v.SlowDisks, v.SickNodes, v.CutLinks, v.Listeners, quorumAlerts(v))
}

func nodeNumbers(nodes []base.NodeID, between string) string {
	all := make([]string, len(nodes))
	for i, n := range nodes {
		all[i] = fmt.Sprint(n)
	}
	return strings.Join(all, between)
}

// quorumAlerts returns alerts for lost metadata and partition quorums.
func quorumAlerts(v *engine.View) (all []string) {
	if v.NoQuorum && len(v.SlowDisks) > 0 {
		return []string{fmt.Sprintf("node %d has no quorum: the metadata voters do not respond in time; repair the slow disks first", v.Self)}
	}
	if v.NoQuorum { // the image is stale, so no advice may be based on it
		return []string{fmt.Sprintf("node %d has no quorum: a majority of the metadata voters is down or unreachable; start them or repair the network", v.Self)}
	}
	var down []base.NodeID
	for b := range v.Image.Brokers() {
		if b.Fenced {
			down = append(down, b.ID)
		}
	}
	counts := make(map[string]int) // partitions per advice
	unexplained := 0
	for s := range v.Image.Shards() {
		left, offline := v.Image.Remaining(s, down)
		if offline && s.Kind != raftmeta.ShardMetadata && s.Partitions > 0 && !hasLeader(v, s.ID) {
			counts[offlineAdvice(s.Replicas, left, down)] += s.Partitions
		} else if slices.Contains(v.Offline, s.ID) && !hasLeader(v, s.ID) {
			unexplained += s.Partitions
		}
	}
	if unexplained > 0 && len(v.SlowDisks) == 0 {
		all = append(all, fmt.Sprintf("node %d knows no leader for %d partitions; check the network and the logs of their nodes", v.Self, unexplained))
	}
	for _, advice := range slices.Sorted(maps.Keys(counts)) {
		all = append(all, fmt.Sprintf("%d partitions are offline and have no quorum without nodes %s", counts[advice], advice))
	}
	return all
}

func hasLeader(v *engine.View, shard base.ShardID) bool {
	leader, _ := v.Leader(shard)
	return leader != 0
}

// offlineAdvice names the nodes that a shard needs for a quorum, and what to do. left are its
// available replicas.
//
// Recovery continues from the last replica and discards the acknowledged records that only others
// have. A node that is down may be restarting with its data intact, so recovery is advised only if
// every missing replica is known to be lost.
func offlineAdvice(replicas, left []raftmeta.Replica, down []base.NodeID) string {
	var missing, mayReturn []base.NodeID
	for _, r := range replicas {
		if slices.ContainsFunc(left, func(l raftmeta.Replica) bool { return l.Node == r.Node }) {
			continue
		}
		missing = append(missing, r.Node)
		if r.State != raftmeta.ReplicaLost && slices.Contains(down, r.Node) {
			mayReturn = append(mayReturn, r.Node)
		}
	}
	list := func(nodes []base.NodeID, separator string) string {
		slices.Sort(nodes)
		return nodeNumbers(slices.Compact(nodes), separator)
	}
	advice := list(slices.Clone(missing), ", ")
	if len(mayReturn) > 0 {
		advice += fmt.Sprintf(": start nodes %s, which may hold acknowledged records that no running node has", list(mayReturn, ", "))
	} else {
		advice += ": their replicas are lost"
	}
	if len(left) == 1 {
		advice += fmt.Sprintf("; node %d has the only available replicas", left[0].Node)
		if len(mayReturn) == 0 {
			advice += fmt.Sprintf(": stop it and run \"leat cluster recover --dir DIR --lost %s\" there", list(missing, ","))
		}
	}
	return advice
}
