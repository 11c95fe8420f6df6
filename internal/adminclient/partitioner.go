package adminclient

import "github.com/twmb/franz-go/pkg/kgo"

// PartitionByChoice returns a partitioner that uses a record's Partition field. If that is negative, it
// delegates to other.
func PartitionByChoice(other kgo.Partitioner) kgo.Partitioner { return byChoice{other} }

type byChoice struct{ other kgo.Partitioner }

var _ kgo.Partitioner = byChoice{}

func (b byChoice) ForTopic(topic string) kgo.TopicPartitioner {
	return &topicByChoice{other: b.other.ForTopic(topic)}
}

// topicByChoice is called by one goroutine at a time: first RequiresConsistency for a record, then
// Partition, twice if the record starts a batch. Before the second call kgo has written the first
// result into the record, so the first call remembers whether the caller chose the partition. This
// matters while some partitions have no leader: the number that kgo wrote is then not an index into
// the available partitions.
type topicByChoice struct {
	other  kgo.TopicPartitioner
	chosen bool // the record specifies its partition
}

var _ kgo.TopicPartitionerOnNewBatch = (*topicByChoice)(nil)

func (t *topicByChoice) RequiresConsistency(r *kgo.Record) bool {
	t.chosen = r.Partition >= 0
	return t.chosen || t.other.RequiresConsistency(r)
}

func (t *topicByChoice) Partition(r *kgo.Record, n int) int {
	if t.chosen {
		return int(r.Partition)
	}
	return t.other.Partition(r, n)
}

func (t *topicByChoice) OnNewBatch() {
	if o, ok := t.other.(kgo.TopicPartitionerOnNewBatch); ok {
		o.OnNewBatch()
	}
}
