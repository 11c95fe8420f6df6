package assignor

// Range is Kafka's RangeAssignor. It splits each topic's partitions into consecutive ranges of
// equal length, one per subscriber in order; the first subscribers get one extra partition if the
// division is uneven. Topics with the same partition count and subscribers are split identically,
// which provides the co-partitioning that joins need.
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

// ServerRange is KIP-848's server-side "range" assignor. It assigns consecutive partitions,
// co-partitions topics of equal size, keeps a static member's position regardless of its member id,
// and assigns each topic only to its subscribers. It is identical to Range, and has its own name
// because [Server] selects it rather than [Client]. Neither is sticky.
func ServerRange(members []Member, partitions map[string]int32) Assignment {
	return Range(members, partitions)
}
