package kafka

// partitionList collects the distinct partitions of a request.
type partitionList struct {
	list []TopicPartition
	seen map[TopicPartition]struct{}
}

func (l *partitionList) add(topic string, partitions ...int32) {
	if l.seen == nil {
		l.seen = make(map[TopicPartition]struct{})
		l.list = []TopicPartition{} // nil would mean all partitions
	}
	for _, n := range partitions {
		if p := (TopicPartition{topic, n}); first(l.seen, p) {
			l.list = append(l.list, p)
		}
	}
}
