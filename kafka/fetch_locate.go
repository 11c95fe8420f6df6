package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// wantedParts returns the partitions of a request in order. For a duplicated partition the last
// entry wins; otherwise a small request could trigger any number of reads and watches.
func wantedParts(req *kmsg.FetchRequest) []fetched {
	type place struct {
		topic     topicKey
		partition int32
	}
	n := 0
	for i := range req.Topics {
		n += len(req.Topics[i].Partitions)
	}
	parts, known := make([]fetched, 0, n), make(map[place]int, n)
	for i := range req.Topics {
		t := &req.Topics[i]
		key := topicKey{name: t.Topic}
		if req.Version >= fetchVersionIDs {
			key = topicKey{id: t.TopicID}
		}
		for j := range t.Partitions {
			p := &t.Partitions[j]
			at, again := known[place{key, p.Partition}]
			if !again {
				at = len(parts)
				known[place{key, p.Partition}] = at
				parts = append(parts, fetched{})
			}
			parts[at] = fetched{key: key, number: p.Partition, from: base.Offset(p.FetchOffset),
				maxBytes: int(p.PartitionMaxBytes), epoch: p.CurrentLeaderEpoch, preferred: NoNode}
		}
	}
	return parts
}

// nearNodes returns the nodes in a rack, or nil if the rack is empty or contains this node.
func (c *conn) nearNodes(rack string) (near map[int32]struct{}) {
	if rack == "" {
		return nil
	}
	cluster := c.server.backend.Cluster()
	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		switch {
		case n.Rack != rack:
		case n.ID == c.server.self:
			return nil
		default:
			if near == nil {
				near = make(map[int32]struct{})
			}
			near[n.ID] = struct{}{}
		}
	}
	return near
}

// resolve looks up the topics and locates the partitions.
func (f *fetcher) resolve() {
	b := f.conn.server.backend
	var topic Topic
	for i := range f.parts {
		one := &f.parts[i]
		byID := f.version >= fetchVersionIDs
		if i == 0 || f.parts[i-1].key != one.key {
			if byID {
				topic = b.TopicByID(one.key.id)
			} else {
				topic = b.Topic(one.key.name)
			}
		}
		switch {
		case topic == nil && byID:
			one.code, one.missing = UnknownTopicID, true
		case topic == nil:
			one.code, one.missing = UnknownTopicOrPartition, true
		default:
			one.topic = topic
			f.locate(one)
			one.missing = one.code == UnknownTopicOrPartition
		}
	}
}

// locate selects the replica to read a partition from. It runs after every wakeup, because
// leadership can move.
func (f *fetcher) locate(one *fetched) {
	if one.topic == nil {
		return
	}
	one.replica, one.follows, one.preferred, one.code = nil, false, NoNode, None
	at, err := one.topic.Locate(one.number)
	if err == nil {
		err = checkEpoch(at.Epoch, one.epoch)
	}
	leads := at.Leader == f.conn.server.self
	switch {
	case err == nil && leads && at.Replica != nil:
		if one.within(at.Replica) {
			one.preferred = f.prefer(one.number, at.InSync)
		}
		if one.preferred == NoNode {
			one.replica = at.Replica
		}
	case err == nil && !leads && at.Replica != nil && f.version >= fetchVersionFollower:
		one.replica, one.follows = at.Replica, true
	case err == nil:
		err = notLeader(&at)
	}
	if err != nil {
		one.code, one.moved = f.conn.code(err), at
	}
}

// within reports whether the fetch offset is in the range of the leader's replica. If not, the
// leader must return the error itself: after an error from a follower, clients ask the leader and
// would be redirected again.
func (one *fetched) within(r Replica) bool {
	return one.from >= r.LogStart() && one.from <= r.HighWatermark()
}

// prefer picks an in-sync replica in the client's rack, spreading the load by partition. It returns
// NoNode if there is none.
func (f *fetcher) prefer(partition int32, inSync func() []int32) int32 {
	if f.near == nil || inSync == nil {
		return NoNode
	}
	n, nodes := 0, inSync()
	for _, id := range nodes {
		if _, ok := f.near[id]; ok {
			n++
		}
	}
	if n == 0 {
		return NoNode
	}
	n = int(partition) % n
	for _, id := range nodes {
		if _, ok := f.near[id]; ok {
			if n == 0 {
				return id
			}
			n--
		}
	}
	return NoNode
}
