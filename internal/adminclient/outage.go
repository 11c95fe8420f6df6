package adminclient

import (
	"cmp"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/wire"
)

// Outage says what the nodes that are down or behind mean for the data. Its texts are sentences for the user.
type Outage struct {
	Topics []AffectedTopic // sorted by CompareTopics
	// Verdict says whether the data is safe. It is "" if no fault is known.
	Verdict string
	// Advice says what to do about a node that is down.
	Advice string
}

// AffectedTopic counts the unhealthy partitions of a topic.
type AffectedTopic struct {
	Name            string
	Partitions      int
	WithoutLeader   int
	UnderReplicated int // with a leader
}

// CompareTopics orders topics by name, the internal ones last.
func CompareTopics(a, b string) int {
	rank := func(name string) int {
		if strings.HasPrefix(name, "__") {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), strings.Compare(a, b))
}

// Outage assesses the cluster. v is its Visibility.
func (c *Cluster) Outage(v Visibility) (o Outage) {
	var all wire.HiddenPartitions
	if c.Hidden != nil {
		all = *c.Hidden
	}
	// A broker that does not respond keeps its partitions until it is fenced.
	certain := len(c.Unreachable) == 0 && (v.Topics == nil || c.Hidden != nil)
	for _, t := range c.Topics {
		certain = certain && t.ErrorCode == 0
		a := AffectedTopic{Name: wire.String(t.Topic), Partitions: len(t.Partitions)}
		for _, p := range t.Partitions {
			if p.Leader < 0 {
				a.WithoutLeader++
			} else if len(p.ISR) < len(p.Replicas) {
				a.UnderReplicated++
			}
		}
		if a.WithoutLeader+a.UnderReplicated > 0 {
			o.Topics = append(o.Topics, a)
			all.WithoutLeader += a.WithoutLeader
			all.UnderReplicated += a.UnderReplicated
		}
	}
	slices.SortFunc(o.Topics, func(a, b AffectedTopic) int { return CompareTopics(a.Name, b.Name) })

	// A drain needs a quorum in each shard, and another node for each replica.
	o.Advice = "Restart it. It catches up by itself. If it is lost permanently, add a node first; then drain and remove the lost one."
	switch {
	case !c.Quorum() || all.WithoutLeader > 0:
		o.Verdict = "Some data is unavailable. If nodes are down, bring them back, and keep their disks: they may have the only copy of some records."
		o.Advice = "Restart it with its data directory, or repair the network. A drain cannot move partitions that have no leader."
	case all.UnderReplicated == 0 && len(c.Unreachable) == 0:
	case certain:
		o.Verdict = "Data is safe: every partition has a leader. Stop no other node while partitions are under-replicated."
	default:
		o.Verdict = "It is unknown whether every partition has a leader. Stop no other node for now."
	}
	return o
}
