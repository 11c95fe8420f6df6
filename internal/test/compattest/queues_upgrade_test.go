package compattest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TestQueuesOfUpgrade is a step of tools/upgrade.sh.
func TestQueuesOfUpgrade(t *testing.T) {
	if *brokers == "" {
		t.Skip("-leat.brokers is not set")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	const topic, group = "upgrade", "upgrade-queue" // the script keeps producing to the topic
	c := client(t, kgo.ShareGroup(group), kgo.ConsumeTopics(topic))
	fetches := c.PollFetches(ctx)
	require.NoError(t, fetches.Err())
	require.NotZero(t, fetches.NumRecords())
	c.MarkAcks(kgo.AckAccept)
	require.NoError(t, c.FlushAcks(ctx))
}
