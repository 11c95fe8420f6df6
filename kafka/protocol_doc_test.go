package kafka

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// docNames maps kmsg's API names to Kafka's, which the document uses, where they differ.
var docNames = map[string]string{
	"InitProducerID":               "InitProducerId",
	"AlterPartitionAssignments":    "AlterPartitionReassignments",
	"SASLHandshake":                "SaslHandshake",
	"SASLAuthenticate":             "SaslAuthenticate",
	"DescribeUserSCRAMCredentials": "DescribeUserScramCredentials",
	"AlterUserSCRAMCredentials":    "AlterUserScramCredentials",
	"DescribeACLs":                 "DescribeAcls",
	"CreateACLs":                   "CreateAcls",
	"DeleteACLs":                   "DeleteAcls",
}

// docs/reference/kafka-protocol.md lists exactly the supported APIs.
func TestDocumentListsEveryAPI(t *testing.T) {
	text, err := os.ReadFile("../docs/reference/kafka-protocol.md")
	require.NoError(t, err)
	var listed []string
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \| (\w+) \| (\d+(?:-\d+)?) \|`).FindAllStringSubmatch(string(text), -1) {
		listed = append(listed, fmt.Sprintf("%s %s %s", row[1], row[2], row[3]))
	}
	var served []string
	for _, a := range apis {
		name, versions := a.Key.Name(), fmt.Sprintf("%d-%d", a.Min, a.Max)
		if other, ok := docNames[name]; ok {
			name = other
		}
		if a.Min == a.Max {
			versions = fmt.Sprint(a.Min)
		}
		served = append(served, fmt.Sprintf("%d %s %s", a.Key, name, versions))
	}
	require.Equal(t, served, listed)
}

// Clients infer features from an API's minimum version. They also need a certain maximum version,
// which they either use unconditionally or require for a feature.
func TestVersionsThatClientsNeed(t *testing.T) {
	for name, want := range map[string][2]int16{
		"Produce": {0, 13}, "Fetch": {4, 18}, "ListOffsets": {1, 10}, "Metadata": {0, 13}, "OffsetCommit": {2, 9}, "OffsetFetch": {1, 9},
		"FindCoordinator": {0, 6}, "JoinGroup": {2, 9}, "Heartbeat": {0, 4}, "LeaveGroup": {0, 5}, "SyncGroup": {0, 5}, "DescribeGroups": {0, 6},
		"ListGroups": {0, 5}, "ApiVersions": {0, 4}, "CreateTopics": {4, 7}, "DeleteTopics": {1, 6}, "InitProducerID": {0, 5},
		"OffsetForLeaderEpoch": {4, 4}, "DescribeConfigs": {1, 4}, "CreatePartitions": {0, 3}, "DeleteGroups": {0, 2},
		"IncrementalAlterConfigs": {0, 1}, "ListPartitionReassignments": {0, 0}, "DescribeCluster": {0, 2}, "ConsumerGroupHeartbeat": {0, 1},
		"ConsumerGroupDescribe": {0, 1}, "DescribeTopicPartitions": {0, 0}, "OffsetDelete": {0, 0}, "DescribeProducers": {0, 0},
		"DescribeLogDirs": {1, 4}, "ElectLeaders": {0, 2}, "AlterPartitionAssignments": {0, 0}, "AlterConfigs": {0, 2}, "DeleteRecords": {0, 2},
	} {
		found := false
		for _, a := range apis {
			if a.Key.Name() == name {
				found = true
				require.LessOrEqual(t, a.Min, want[0], name)
				require.GreaterOrEqual(t, a.Max, want[1], name)
			}
		}
		require.True(t, found, name)
	}
}
