package assignor

// RoundRobin is Kafka's RoundRobinAssignor. It lists the partitions of all topics, sorted by topic
// name, and assigns them to the members in turn, skipping members that do not subscribe to the
// topic. Loads differ by at most one if all subscriptions are equal, but may be unbalanced
// otherwise.
func RoundRobin(members []Member, partitions map[string]int32) Assignment {
	out := newAssignment(members)
	ordered := inAssignmentOrder(members)
	byTopic, topics := subscribers(ordered, partitions)
	nextMember := int32(0) // index in ordered of the next member
	for _, topic := range topics {
		subs := byTopic[topic]
		at := 0 // index in subs of the next subscriber
		for at < len(subs) && subs[at] < nextMember {
			at++
		}
		for p := range partitions[topic] {
			if at == len(subs) {
				at = 0
			}
			m := out[ordered[subs[at]].ID]
			m[topic] = append(m[topic], p)
			nextMember = subs[at] + 1
			at++
		}
		if nextMember == int32(len(ordered)) {
			nextMember = 0
		}
	}
	return out
}
