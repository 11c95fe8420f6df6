package txn

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// TestDecodeKafkaRecords decodes every state that Kafka stores, in both versions of the value.
func TestDecodeKafkaRecords(t *testing.T) {
	golden, err := os.ReadFile("testdata/kafka-4.3.1.txt")
	require.NoError(t, err)
	lines := strings.Split(strings.TrimSpace(string(golden)), "\n")[1:]
	require.Len(t, lines, 2*int(StateCompleteAbort+1))
	for i, line := range lines {
		var name string
		var key, val []byte
		_, err := fmt.Sscanf(line, "%s %x %x", &name, &key, &val)
		require.NoError(t, err)
		state, version := State(i/2), i%2
		require.Equal(t, fmt.Sprintf("%v-v%d", state, version), name)

		want := value{producer: Producer{7, 5}, previous: none, next: none, last: none, timeout: time.Minute, state: state, updated: 9, started: 8}
		if state == StateOngoing || state.preparing() {
			want.partitions = []base.TopicPartition{{Topic: "t", Partition: 1}, {Topic: "t", Partition: 3}}
		}
		if version == 1 {
			want.previous, want.next, want.version = 6, 11, 2
		}
		got, err := decodeRecord(key, val)
		require.NoError(t, err, name)
		require.Equal(t, &record{"id", &want}, got, name)
	}
}
