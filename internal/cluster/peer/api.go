package peer

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// api describes a Kafka API that can be sent to peers.
type api struct {
	*wire.API
	floor int16 // first version with the same fields as the newest
	named int16 // last version that identifies topics by name rather than ID; 0 if not applicable
	class class
}

func row(key kmsg.Key, floor, named int16, c class) api {
	return api{API: wire.Find(int16(key)), floor: floor, named: named, class: c}
}

// apis lists the APIs that can be sent to peers, sorted by key. A Pool uses the highest version
// that both it and the peer support. The slice is read-only.
var apis = []api{
	row(kmsg.Produce, 9, 12, classOrdered),
	row(kmsg.Fetch, 12, 12, classLong),
	row(kmsg.ListOffsets, 6, 0, classShort),
	row(kmsg.Metadata, 10, 0, classShort),
	row(kmsg.OffsetCommit, 8, 9, classMember),
	row(kmsg.OffsetFetch, 9, 9, classShort),
	row(kmsg.FindCoordinator, 4, 0, classShort),
	row(kmsg.JoinGroup, 5, 0, classLong),
	row(kmsg.Heartbeat, 3, 0, classShort),
	row(kmsg.LeaveGroup, 3, 0, classShort),
	row(kmsg.SyncGroup, 3, 0, classLong),
	row(kmsg.DescribeGroups, 3, 0, classShort),
	row(kmsg.ListGroups, 5, 0, classShort),
	row(kmsg.ApiVersions, 0, 0, classShort),
	row(kmsg.CreateTopics, 5, 0, classShort),
	row(kmsg.DeleteTopics, 6, 0, classShort),
	row(kmsg.DeleteRecords, 0, 0, classShort),
	row(kmsg.InitProducerID, 3, 0, classLong),
	row(kmsg.OffsetForLeaderEpoch, 3, 0, classShort),
	row(kmsg.AddPartitionsToTxn, 3, 0, classLong),
	row(kmsg.EndTxn, 5, 0, classLong),
	row(kmsg.WriteTxnMarkers, 2, 0, classLong),
	row(kmsg.TxnOffsetCommit, 5, 0, classMember),
	row(kmsg.DescribeConfigs, 1, 0, classShort),
	row(kmsg.AlterConfigs, 0, 0, classShort),
	row(kmsg.DescribeLogDirs, 0, 0, classShort),
	row(kmsg.CreatePartitions, 0, 0, classShort),
	row(kmsg.DeleteGroups, 0, 0, classShort),
	row(kmsg.ElectLeaders, 0, 0, classShort),
	row(kmsg.IncrementalAlterConfigs, 0, 0, classShort),
	row(kmsg.AlterPartitionAssignments, 0, 0, classShort),
	row(kmsg.ListPartitionReassignments, 0, 0, classShort),
	row(kmsg.OffsetDelete, 0, 0, classShort),
	row(kmsg.DescribeCluster, 0, 0, classShort),
	row(kmsg.DescribeProducers, 0, 0, classShort),
	row(kmsg.ConsumerGroupHeartbeat, 0, 0, classMember),
	row(kmsg.ConsumerGroupDescribe, 0, 0, classShort),
	row(kmsg.DescribeTopicPartitions, 0, 0, classShort),
}

// findAPI returns the entry for an API key, or nil.
func findAPI(key int16) *api {
	i, ok := slices.BinarySearchFunc(apis, key, func(a api, key int16) int { return int(a.Key) - int(key) })
	if !ok {
		return nil
	}
	return &apis[i]
}

// versions returns the range of versions that can express req, which depends on whether req
// identifies its topics by name, by ID or both.
func (a *api) versions(req kmsg.Request) versions {
	v := versions{a.floor, a.Max}
	if a.named == 0 {
		return v
	}
	ids, names := naming(req)
	if !ids {
		v.hi = a.named
	}
	if !names {
		v.lo = max(v.lo, a.named+1)
	}
	return v
}

// naming reports whether all topics in a request have IDs, and whether all have names.
func naming(req kmsg.Request) (ids, names bool) {
	ids, names = true, true
	add := func(name string, id [16]byte) {
		ids = ids && id != [16]byte{}
		names = names && name != ""
	}
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		for i := range req.Topics {
			add(req.Topics[i].Topic, req.Topics[i].TopicID)
		}
	case *kmsg.FetchRequest:
		for i := range req.Topics {
			add(req.Topics[i].Topic, req.Topics[i].TopicID)
		}
	case *kmsg.OffsetCommitRequest:
		for i := range req.Topics {
			add(req.Topics[i].Topic, req.Topics[i].TopicID)
		}
	case *kmsg.OffsetFetchRequest:
		for i := range req.Groups {
			for j := range req.Groups[i].Topics {
				add(req.Groups[i].Topics[j].Topic, req.Groups[i].Topics[j].TopicID)
			}
			if len(req.Groups[i].Topics) == 0 {
				ids = false // the response covers all topics, and must name them
			}
		}
	}
	return ids, names
}
