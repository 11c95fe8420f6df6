package wire

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// API describes a Kafka API and the versions that a node supports.
type API struct {
	Key      kmsg.Key
	Min, Max int16 // versions
	// Request and Response are the message layouts.
	Request, Response *Layout
}

// Flexible reports whether a version has compact types and tagged fields (KIP-482).
func (a *API) Flexible(version int16) bool { return a.Request.Flexible(version) }

// ResponseHeaderHasTags reports whether the response header has tagged fields. It does in flexible
// versions, except for ApiVersions, whose response clients parse before they know the node's
// versions.
func (a *API) ResponseHeaderHasTags(version int16) bool {
	return a.Flexible(version) && a.Key != kmsg.ApiVersions
}

// Find returns the entry of APIs for a key, or nil.
func Find(key int16) *API {
	i, ok := slices.BinarySearchFunc(APIs, key, func(a API, key int16) int { return int(a.Key) - int(key) })
	if !ok {
		return nil
	}
	return &APIs[i]
}

func row(key kmsg.Key, lo, hi, flexible int16, request, response string) API {
	return API{Key: key, Min: lo, Max: hi, Request: MustParse(request, flexible), Response: MustParse(response, flexible)}
}

// APIs lists, in ascending key order, the APIs that leat's listener serves to clients and other
// nodes. It must not be modified.
//
// The minimum versions matter, because clients infer features from them. librdkafka disables
// compression without Produce v0, groups without FindCoordinator v0, and idempotence without
// InitProducerId v0.
var APIs = []API{
	row(kmsg.Produce, 0, 13, 9,
		"str:3+ i16 i32 [str:-12 uuid:13+ [i32 bytes]]",
		"[str:-12 uuid:13+ [i32 i16 i64 i64:2+ i64:5+ [i32 str]:8+ str:8+ <0 i32 i32>]] i32:1+ (0 [i32 str i32 str])"),
	row(kmsg.Fetch, 4, 18, 12,
		"i32:-14 i32 i32 i32:3+ i8:4+ i32:7+ i32:7+ [str:-12 uuid:13+ [i32 i32:9+ i64 i32:12+ i64:5+ i32]] [str:-12 uuid:13+ *i32]:7+ str:11+ <1 i32 i64>",
		"i32:1+ i16:7+ i32:7+ [str:-12 uuid:13+ [i32 i16 i64 i64:4+ i64:5+ [i64 i64]:4+ i32:11+ bytes <0 i32 i64> <1 i32 i32> <2 i64 i32>]] (0 [i32 str i32 str])"),
	row(kmsg.ListOffsets, 1, 11, 6,
		"i32 i8:2+ [str [i32 i32:4+ i64]] i32:10+",
		"i32:2+ [str [i32 i16 *i64:-0 i64:1+ i64:1+ i32:4+]]"),
	row(kmsg.Metadata, 0, 13, 9,
		"[uuid:10+ str] bool:4+ bool:8-10 bool:8+",
		"i32:3+ [i32 str i32 str:1+] str:2+ i32:1+ [i16 str uuid:10+ bool:1+ [i16 i32 i32 i32:7+ *i32 *i32 *i32:5+] i32:8+] i32:8-10 i16:13+"),
	row(kmsg.OffsetCommit, 2, 10, 8,
		"str i32:1+ str:1+ str:7+ i64:2-4 [str:-9 uuid:10+ [i32 i64 i64:1-1 i32:6+ str]]",
		"i32:3+ [str:-9 uuid:10+ [i32 i16]]"),
	row(kmsg.OffsetFetch, 1, 10, 6,
		"str:-7 [str *i32]:-7 [str str:9+ i32:9+ [str:-9 uuid:10+ *i32]]:8+ bool:7+",
		"i32:3+ [str [i32 i64 i32:5+ str i16]]:-7 i16:2-7 [str [str:8-9 uuid:10+ [i32 i64 i32 str i16]] i16]:8+"),
	row(kmsg.FindCoordinator, 0, 6, 3,
		"str:-3 i8:1+ *str:4+",
		"i32:1+ i16:-3 str:1-3 i32:-3 str:-3 i32:-3 [str i32 str i32 i16 str]:4+"),
	row(kmsg.JoinGroup, 0, 9, 6,
		"str i32 i32:1+ str str:5+ str [str bytes] str:8+",
		"i32:2+ i16 i32 str:7+ str str bool:9+ str [str str:5+ bytes]"),
	row(kmsg.Heartbeat, 0, 4, 4, "str i32 str str:3+", "i32:1+ i16"),
	row(kmsg.LeaveGroup, 0, 5, 4, "str str:-2 [str str str:5+]:3+", "i32:1+ i16 [str str i16]:3+"),
	row(kmsg.SyncGroup, 0, 5, 4, "str i32 str str:3+ str:5+ str:5+ [str bytes]", "i32:1+ i16 str:5+ str:5+ bytes"),
	row(kmsg.DescribeGroups, 0, 6, 5,
		"*str bool:3+",
		"i32:1+ [i16 str:6+ str str str str [str str:4+ str str bytes bytes] i32:3+]"),
	row(kmsg.ListGroups, 0, 5, 3, "*str:4+ *str:5+", "i32:1+ i16 [str str str:4+ str:5+]"),
	row(kmsg.SASLHandshake, 0, 1, Never, "str", "i16 *str"),
	row(kmsg.ApiVersions, 0, 4, 3,
		"str:3+ str:3+ str:5+ i32:5+",
		"i16 [i16 i16 i16] i32:1+ (0 [str i16 i16]) (1 i64) (2 [str i16 i16]) (3 bool)"),
	row(kmsg.CreateTopics, 2, 7, 5,
		"[str i32 i16 [i32 *i32] [str str]] i32 bool:1+",
		"i32:2+ [str uuid:7+ i16 str:1+ i32:5+ i16:5+ [str str bool i8 bool]:5+ (0 i16)]"),
	row(kmsg.DeleteTopics, 1, 6, 4, "*str:-5 [str uuid]:6+ i32", "i32:1+ [str uuid:6+ i16 str:5+]"),
	row(kmsg.DeleteRecords, 0, 2, 2, "[str [i32 i64]] i32", "i32 [str [i32 i64 i16]]"),
	row(kmsg.InitProducerID, 0, 5, 2, "str i32 i64:3+ i16:3+", "i32 i16 i64 i16"),
	row(kmsg.OffsetForLeaderEpoch, 2, 4, 4, "i32:3+ [str [i32 i32:2+ i32]]", "i32:2+ [str [i16 i32 i32:1+ i64]]"),
	row(kmsg.AddPartitionsToTxn, 0, 3, 3, "str i64 i16 [str *i32]", "i32 [str [i32 i16]]"), // v4 and later are broker-to-broker
	row(kmsg.AddOffsetsToTxn, 0, 4, 3, "str i64 i16 str", "i32 i16"),
	row(kmsg.EndTxn, 0, 5, 3, "str i64 i16 bool", "i32 i16 i64:5+ i16:5+"),
	row(kmsg.WriteTxnMarkers, 1, 2, 1, "[i64 i16 bool [str *i32] i32 i8:2+]", "[i64 [str [i32 i16]]]"),
	row(kmsg.TxnOffsetCommit, 0, 5, 3, "str str i64 i16 i32:3+ str:3+ str:3+ [str [i32 i64 i32:2+ str]]", "i32 [str [i32 i16]]"),
	row(kmsg.DescribeACLs, 0, 3, 2, "i8 str i8:1+ str str i8 i8", "i32 i16 str [i8 str i8:1+ [str str i8 i8]]"),
	row(kmsg.CreateACLs, 0, 3, 2, "[i8 str i8:1+ str str i8 i8]", "i32 [i16 str]"),
	row(kmsg.DeleteACLs, 0, 3, 2, "[i8 str i8:1+ str str i8 i8]", "i32 [i16 str [i16 str i8 str i8:1+ str str i8 i8]]"),
	row(kmsg.DescribeConfigs, 1, 4, 4,
		"[i8 str *str] bool:1+ bool:3+",
		"i32 [i16 str i8 str [str str bool bool:-0 i8:1+ bool [str str i8]:1+ i8:3+ str:3+]]"),
	row(kmsg.AlterConfigs, 0, 2, 2, "[i8 str [str str]] bool", "i32 [i16 str i8 str]"),
	row(kmsg.DescribeLogDirs, 0, 5, 2, "[str *i32]", "i32 i16:3+ [i16 str [str [i32 i64 i64 bool]] i64:4+ i64:4+ bool:5+]"),
	row(kmsg.SASLAuthenticate, 0, 2, 2, "bytes", "i16 str bytes i64:1+"),
	row(kmsg.CreatePartitions, 0, 3, 2, "[str i32 [*i32]] i32 bool", "i32 [str i16 str]"),
	row(kmsg.DeleteGroups, 0, 2, 2, "*str", "i32 [str i16 str:3+]"),
	row(kmsg.ElectLeaders, 0, 2, 2, "i8:1+ [str *i32] i32", "i32 i16:1+ [str [i32 i16 str]]"),
	row(kmsg.IncrementalAlterConfigs, 0, 1, 1, "[i8 str [str i8 str]] bool", "i32 [i16 str i8 str]"),
	row(kmsg.AlterPartitionAssignments, 0, 1, 0, "i32 bool:1+ [str [i32 *i32]]", "i32 bool:1+ i16 str [str [i32 i16 str]]"),
	row(kmsg.ListPartitionReassignments, 0, 0, 0, "i32 [str *i32]", "i32 i16 str [str [i32 *i32 *i32 *i32]]"),
	row(kmsg.OffsetDelete, 0, 0, Never, "str [str [i32]]", "i16 i32 [str [i32 i16]]"),
	row(kmsg.DescribeClientQuotas, 0, 1, 1, "[str i8 str] bool", "i32 i16 str [[str str] [str i64]]"),
	row(kmsg.AlterClientQuotas, 0, 1, 1, "[[str str] [str i64 bool]] bool", "i32 [i16 str [str str]]"),
	row(kmsg.DescribeUserSCRAMCredentials, 0, 0, 0, "[str]", "i32 i16 str [str i16 str [i8 i32]]"),
	row(kmsg.AlterUserSCRAMCredentials, 0, 0, 0, "[str i8] [str i8 i32 bytes bytes]", "i32 [str i16 str]"),
	row(kmsg.DescribeCluster, 0, 2, 0, "bool i8:1+ bool:2+", "i32 i16 str i8:1+ str i32 [i32 str i32 str bool:2+] i32"),
	row(kmsg.DescribeProducers, 0, 0, 0, "[str *i32]", "i32 [str [i32 i16 str [i64 i32 i32 i64 i32 i64]]]"),
	row(kmsg.UnregisterBroker, 0, 0, 0, "i32", "i32 i16 str"),
	row(kmsg.DescribeTransactions, 0, 0, 0, "*str", "i32 [i16 str str i32 i64 i64 i16 [str *i32]]"),
	row(kmsg.ListTransactions, 0, 2, 0, "*str *i64 i64:1+ str:2+", "i32 i16 *str [str i64 str]"),
	row(kmsg.ConsumerGroupHeartbeat, 0, 1, 0,
		"str str i32 str str i32 *str str:1+ str [uuid *i32]",
		"i32 i16 str str i32 i32 ?{[uuid *i32]}"),
	row(kmsg.ConsumerGroupDescribe, 0, 1, 0,
		"*str bool",
		"i32 [i16 str str str i32 i32 str [str str str i32 str str *str str {[uuid str *i32]} {[uuid str *i32]} i8:1+] i32]"),
	row(kmsg.ListConfigResources, 0, 1, 0, "*i8:1+", "i32 i16 [str i8:1+]"),
	row(kmsg.DescribeTopicPartitions, 0, 0, 0,
		"[str] i32 ?{str i32}",
		"i32 [i16 str uuid bool [i16 i32 i32 i32 *i32 *i32 *i32 *i32 *i32] i32] ?{str i32}"),
	row(kmsg.ShareGroupHeartbeat, 1, 1, 0, "str str i32 str *str", "i32 i16 str str i32 i32 ?{[uuid *i32]}"),
	row(kmsg.ShareGroupDescribe, 1, 1, 0,
		"*str bool",
		"i32 [i16 str str str i32 i32 str [str str i32 str str *str {[uuid str *i32]}] i32]"),
	row(kmsg.ShareFetch, 1, 2, 0,
		"str str i32 i32 i32 i32 i32 i32 i8:2+ bool:2+ [uuid [i32 [i64 i64 *i8]]] [uuid *i32]",
		"i32 i16 str i32 [uuid [i32 i16 str i16 str {i32 i32} bytes [i64 i64 i16]]] [i32 str i32 str]"),
	row(kmsg.ShareAcknowledge, 1, 2, 0,
		"str str i32 bool:2+ [uuid [i32 [i64 i64 *i8]]]",
		"i32 i16 str i32:2+ [uuid [i32 i16 str {i32 i32}]] [i32 str i32 str]"),
	row(kmsg.DescribeShareGroupOffsets, 0, 1, 0, "[str [str *i32]]", "i32 [str [str uuid [i32 i64 i32 i64:1+ i16 str]] i16 str]"),
	row(kmsg.AlterShareGroupOffsets, 0, 0, 0, "str [str [i32 i64]]", "i32 i16 str [str uuid [i32 i16 str]]"),
	row(kmsg.DeleteShareGroupOffsets, 0, 0, 0, "str [str]", "i32 i16 str [str uuid i16 str]"),
}
