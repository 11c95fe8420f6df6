package coordinator

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// kafkaRecords returns the values that the records in testdata were serialized from, by name.
func kafkaRecords() map[string]record {
	const ms = 1700000000000
	a, b := TopicID{0: 0xaa, 15: 1}, TopicID{0: 0xbb, 15: 2}
	offset := func(epoch int32, id TopicID) record {
		return &offsetRecord{"g", "t", 3, &offsetValue{offset: 42, leaderEpoch: epoch, metadata: "m", commitMs: ms, topicID: id}}
	}
	member := func(classic *classicSupport) record {
		return &memberRecord{"g", "m", &memberValue{clientID: "c", clientHost: "h", topics: []string{"t"}, rebalanceTimeoutMs: 300000, classic: classic}}
	}
	current := func(state MemberState, revoking partitionSet, since map[topicPartition]int32) record {
		return &currentRecord{"g", "m", &currentValue{epoch: 10, previous: 9, state: state, assigned: partitionSet{a: {0, 1}}, revoking: revoking, since: since}}
	}
	all := map[string]record{
		"offset-legacy":          offset(-1, TopicID{}),
		"offset-topic-id":        offset(5, a),
		"group":                  &groupRecord{"g", &groupValue{epoch: 9}},
		"group-hash":             &groupRecord{"g", &groupValue{epoch: 9, hash: -2}},
		"member":                 member(nil),
		"member-classic":         member(&classicSupport{45000, []JoinProtocol{{"range", []byte{0, 1}}}}),
		"member-classic-default": member(nil),
		"member-static": &memberRecord{"g", "m", &memberValue{instanceID: "i", rack: "r", clientID: "c", clientHost: "h",
			topics: []string{"t", "u"}, regex: "x.*", rebalanceTimeoutMs: 300000, assignor: "uniform"}},
		"target":               &targetRecord{"g", &targetValue{epoch: 10}},
		"target-timestamp":     &targetRecord{"g", &targetValue{epoch: 10}},
		"target-member":        &targetMemberRecord{"g", "m", partitionSet{a: {0, 1}, b: {7}}},
		"target-member-empty":  &targetMemberRecord{"g", "m", partitionSet{}},
		"current-stable":       current(MemberStable, partitionSet{}, nil),
		"current-unrevoked":    current(MemberUnrevoked, partitionSet{b: {7}}, nil),
		"current-unreleased":   current(MemberUnreleased, partitionSet{}, nil),
		"current-epochs":       current(MemberStable, partitionSet{}, map[topicPartition]int32{{a, 1}: 8}),
		"current-epochs-empty": current(MemberStable, partitionSet{}, nil),

		"share-group-metadata":                  &shareGroupRecord{"", &groupValue{}},
		"share-group-member-metadata":           &shareMemberRecord{"", "", &memberValue{}},
		"share-group-current-member-assignment": &shareCurrentRecord{"", "", &currentValue{assigned: partitionSet{}}},
	}
	for version := range 5 {
		m := classicMemberValue{id: "m", instanceID: "i", clientID: "c", clientHost: "h", rebalanceTimeoutMs: 300000,
			sessionTimeoutMs: 45000, subscription: []byte{1, 2}, assignment: []byte{3}}
		epoch, stateMs := int32(5), int64(ms)
		if version < 3 {
			epoch, m.instanceID = -1, ""
		}
		if version < 2 {
			stateMs = -1
		}
		if version < 1 {
			m.rebalanceTimeoutMs = m.sessionTimeoutMs
		}
		all[fmt.Sprint("offset-v", version)] = offset(epoch, TopicID{})
		all[fmt.Sprint("classic-v", version)] = &classicRecord{"g", &classicValue{protocolType: "consumer", generation: 7,
			protocol: "range", leader: "m", stateMs: stateMs, members: []classicMemberValue{m}}}
		all[fmt.Sprint("classic-empty-v", version)] = &classicRecord{"g", &classicValue{generation: 8, stateMs: -1}}
	}
	return all
}

// TestDecodeKafkaRecords decodes every record type and version that Kafka writes. Types that leat
// does not use are skipped without an error.
func TestDecodeKafkaRecords(t *testing.T) {
	golden, err := os.ReadFile("testdata/records/kafka-4.3.1.txt")
	require.NoError(t, err)
	want := kafkaRecords()
	for _, line := range strings.Split(strings.TrimSpace(string(golden)), "\n")[1:] {
		var name string
		var key, value []byte
		_, err := fmt.Sscanf(line, "%s %x %x", &name, &key, &value)
		require.NoError(t, err)
		t.Run(name, func(t *testing.T) {
			got, err := decodeRecord(key, value)
			require.NoError(t, err)
			require.Equal(t, want[name], got)
		})
		delete(want, name)
	}
	require.Empty(t, want, "records without golden bytes")
}

// Released versions reject any other state number, so with a different encoding a coordinator could
// not move to a node that has not been upgraded.
func TestMemberStateEncodingUnchanged(t *testing.T) {
	const stateAt = 2 + 4 + 4
	records := kafkaRecords()
	for name, state := range map[string]byte{"current-stable": 1, "current-unrevoked": 2, "current-unreleased": 3} {
		kv := records[name].kv()
		require.Equal(t, state, kv.Value[stateAt], name)
		got, err := decodeRecord(kv.Key, kv.Value)
		require.NoError(t, err)
		require.Equal(t, records[name], got)
	}
}
