package kafkatest

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// AwaitPartitions returns an option that every transactional client of a test needs. Client has it.
//
// franz-go sends the first records of a topic before it stores the topic's partitions. If
// EndTransaction runs in between, it finds no partition, does not commit, and returns nil. The option
// delays a record's result until its partition is stored.
func AwaitPartitions() kgo.Opt { return kgo.WithHooks(new(partitionWaiter)) }

type partitionWaiter struct{ client *kgo.Client }

func (w *partitionWaiter) OnNewClient(c *kgo.Client) { w.client = c }

func (w *partitionWaiter) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err != nil {
		return
	}
	for range 10_000 { // bounded, because a purged topic never has partitions
		if leader, _, err := w.client.PartitionLeader(r.Topic, r.Partition); leader >= 0 || err != nil {
			return
		}
		time.Sleep(time.Millisecond)
	}
}
