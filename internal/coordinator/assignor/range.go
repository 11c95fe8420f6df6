package assignor

// Range is Kafka's RangeAssignor. It splits each topic's partitions into consecutive ranges of
// equal length, one per subscriber in order; the first subscribers get one extra partition if the
// division is uneven. Topics with the same partition count and subscribers are split identically,
// which provides the co-partitioning that joins need. It is not sticky.
func Range(members []Member, partitions map[string]int32) Assignment {
	out := newAssignment(members)
	ordered := inAssignmentOrder(members)
	byTopic, topics := subscribers(ordered, partitions)
	for _, topic := range topics {
		subs := byTopic[topic]
		count, n := partitions[topic], int32(len(subs))
		each, more := count/n, count%n
		next := int32(0)
		for i, s := range subs {
			length := each
			if int32(i) < more {
				length++
			}
			if length == 0 {
				break
			}
			run := make([]int32, length)
			for j := range run {
				run[j] = next
				next++
			}
			out[ordered[s].ID][topic] = run
		}
	}
	return out
}
