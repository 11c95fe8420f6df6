package kafka

import (
	"cmp"
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/golden"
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

var updateDocs = flag.Bool("update", false, "rewrite the table of docs/reference/kafka-protocol.md")

// TestDocumentListsEveryAPI checks the keys, names and versions in the manual's table of APIs. The
// notes are written in the page, and an update keeps them.
func TestDocumentListsEveryAPI(t *testing.T) {
	const command = "go test ./internal/kafka -run TestDocument -update"
	golden.Section(t, "../../docs/reference/kafka-protocol.md", command, *updateDocs, func(current string) string {
		notes := make(map[string]string) // by key
		for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \|[^|]*\|[^|]*\|(.*)\|$`).FindAllStringSubmatch(current, -1) {
			notes[row[1]] = row[2]
		}
		var table strings.Builder
		table.WriteString("| Key | API | Versions | Notes |\n|---:|---|---|---|\n")
		for _, a := range apis() {
			key, versions := fmt.Sprint(int16(a.Key)), fmt.Sprintf("%d-%d", a.Min, a.Max)
			if a.Min == a.Max {
				versions = fmt.Sprint(a.Min)
			}
			name := cmp.Or(docNames[a.Key.Name()], a.Key.Name())
			fmt.Fprintf(&table, "| %s | %s | %s |%s|\n", key, name, versions, cmp.Or(notes[key], " "))
		}
		return table.String()
	})
}

// Clients infer features from an API's minimum version. They also need a certain maximum version,
// which they either use unconditionally or require for a feature.
func TestVersionsThatClientsNeed(t *testing.T) {
	for name, want := range map[string][2]int16{
		"Produce": {0, 13}, "Fetch": {4, 18}, "ListOffsets": {1, 11}, "Metadata": {0, 13}, "OffsetCommit": {2, 9}, "OffsetFetch": {1, 9},
		"FindCoordinator": {0, 6}, "JoinGroup": {2, 9}, "Heartbeat": {0, 4}, "LeaveGroup": {0, 5}, "SyncGroup": {0, 5}, "DescribeGroups": {0, 6},
		"ListGroups": {0, 5}, "ApiVersions": {0, 4}, "CreateTopics": {4, 7}, "DeleteTopics": {1, 6}, "InitProducerID": {0, 5},
		"OffsetForLeaderEpoch": {4, 4}, "DescribeConfigs": {1, 4}, "CreatePartitions": {0, 3}, "DeleteGroups": {0, 2},
		"IncrementalAlterConfigs": {0, 1}, "ListPartitionReassignments": {0, 0}, "DescribeCluster": {0, 2}, "ConsumerGroupHeartbeat": {0, 1},
		"ConsumerGroupDescribe": {0, 1}, "DescribeTopicPartitions": {0, 0}, "OffsetDelete": {0, 0}, "DescribeProducers": {0, 0},
		"DescribeLogDirs": {1, 4}, "ElectLeaders": {0, 2}, "AlterPartitionAssignments": {0, 0}, "AlterConfigs": {0, 2}, "DeleteRecords": {0, 2},
	} {
		found := false
		for _, a := range apis() {
			if a.Key.Name() == name {
				found = true
				require.LessOrEqual(t, a.Min, want[0], name)
				require.GreaterOrEqual(t, a.Max, want[1], name)
			}
		}
		require.True(t, found, name)
	}
}
