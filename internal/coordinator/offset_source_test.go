package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// kafkaProducer is a Kafka client whose requests are never late.
var kafkaProducer = connectedAt("producer", time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC))

func TestOffsetSourceAfterCommit(t *testing.T) {
	client, node := kafkaProducer, kafkaProducer
	node.Node = true
	consumer, classic := group{meta: new(groupValue)}, group{classic: new(classicGroup)}
	for name, c := range map[string]struct {
		group group
		old   offsetSource
		req   CommitRequest
		want  offsetSource
	}{
		"transaction of a Kafka client":       {consumer, sourceClient, CommitRequest{Member: "m", Origin: client, Producer: new(Producer)}, sourceClient},
		"commit from another node":            {consumer, sourceClient, CommitRequest{Member: "m", Origin: node}, sourceProgram},
		"update from another node":            {consumer, sourceClient, CommitRequest{Member: "m", Origin: node, Producer: new(Producer)}, sourceUpdate},
		"standalone update":                   {consumer, sourceClient, CommitRequest{Member: "m", Payload: 1}, sourceUpdate},
		"plain commit after an update":        {consumer, sourceUpdate, CommitRequest{Member: "m"}, sourceUpdate},
		"reset after an update":               {consumer, sourceUpdate, CommitRequest{Origin: client}, sourceUpdate},
		"Kafka member after an update":        {consumer, sourceUpdate, CommitRequest{Member: "m", Origin: client}, sourceClient},
		"member after an unknown source":      {consumer, sourceUnknown, CommitRequest{Member: "m"}, sourceProgram},
		"unknown source in a KIP-848 group":   {consumer, sourceUnknown, CommitRequest{Origin: client}, sourceUpdate},
		"unknown source in a classic group":   {classic, sourceUnknown, CommitRequest{Origin: client}, sourceClient},
		"unknown source in an unjoined group": {group{}, sourceUnknown, CommitRequest{Origin: client}, sourceProgram},
	} {
		k := base.TopicPartition{Topic: "t"}
		c.group.offsets = map[base.TopicPartition]*offsetValue{k: {source: c.old}}
		require.Equal(t, c.want, c.group.sourceAfter(&c.req, k), name)
	}
}
