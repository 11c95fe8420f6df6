package assignor

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Assignor names in Kafka's ConsumerGroupHeartbeat.
const (
	NameRange      = "range"
	NameRoundRobin = "roundrobin"
	NameUniform    = "uniform"
)

// Partitions is a set of partitions by topic. In values returned by this package, every list is
// sorted and non-empty.
type Partitions map[string][]int32

// Assignment maps member ids to their partitions. Every member has an entry.
type Assignment map[string]Partitions

// Member describes a consumer to an assignor.
type Member struct {
	// ID is the member id, unique in the group.
	ID string
	// InstanceID is a static member's group.instance.id, or empty. range and roundrobin sort by it,
	// so that a static member keeps its position when it rejoins with a new member id.
	InstanceID string
	// Topics are the subscribed topics, in any order. Duplicates are ignored.
	Topics []string
	// Owned are the partitions that the member owns or was last assigned. Deleted and unsubscribed
	// partitions are ignored. If two members claim a partition, the lower ID wins.
	Owned Partitions
}

// Func is an assignor. Members may be in any order and must have distinct ids. partitions holds the
// partition count of each existing topic. Subscribed topics that do not exist or have no partitions
// are skipped.
type Func func(members []Member, partitions map[string]int32) Assignment

// ServerNames lists the names that Server accepts, for use in error messages.
const ServerNames = "uniform, range or roundrobin"

// Server returns the named server-side assignor (KIP-848's group.consumer.assignors) and whether it
// exists; see ServerNames. Kafka's brokers ship uniform and range. roundrobin is provided for
// groups that used it with the classic protocol.
func Server(name string) (Func, bool) {
	switch name {
	case NameUniform:
		return Uniform, true
	case NameRange:
		return Range, true
	case NameRoundRobin:
		return RoundRobin, true
	}
	return nil, false
}

// Count returns the number of partitions in p.
func (p Partitions) Count() int {
	n := 0
	for _, list := range p {
		n += len(list)
	}
	return n
}

// newAssignment returns an Assignment with an empty entry for each member.
func newAssignment(members []Member) Assignment {
	a := make(Assignment, len(members))
	for i := range members {
		a[members[i].ID] = Partitions{}
	}
	return a
}

// inAssignmentOrder sorts members as range and roundrobin require: static members first, by
// instance id, then dynamic members by member id.
func inAssignmentOrder(members []Member) []*Member {
	out := make([]*Member, len(members))
	for i := range members {
		out[i] = &members[i]
	}
	slices.SortFunc(out, func(a, b *Member) int {
		switch {
		case a.InstanceID == "" && b.InstanceID != "":
			return 1
		case a.InstanceID != "" && b.InstanceID == "":
			return -1
		}
		return cmp.Or(strings.Compare(a.InstanceID, b.InstanceID), strings.Compare(a.ID, b.ID))
	})
	return out
}

// subscribers returns the subscribed topics that have partitions and, for each, its subscribers as
// indexes into members. Both are in ascending order.
func subscribers(members []*Member, partitions map[string]int32) (byTopic map[string][]int32, topics []string) {
	byTopic = make(map[string][]int32)
	for i, m := range members {
		for _, t := range m.Topics {
			if partitions[t] <= 0 {
				continue
			}
			list := byTopic[t]
			if n := len(list); n > 0 && list[n-1] == int32(i) {
				continue // duplicate topic
			}
			byTopic[t] = append(list, int32(i))
		}
	}
	return byTopic, slices.Sorted(maps.Keys(byTopic))
}
