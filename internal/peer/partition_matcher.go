package peer

import "fmt"

// partitionMatcher checks that a response covers each requested partition exactly once, and no
// others.
type partitionMatcher struct {
	from  responseErrors
	index *topicIndex
	asked func(i int) *TopicPartition
	seen  []bool
	err   error // first error
}

func newPartitionMatcher(from responseErrors, index *topicIndex, n int, asked func(i int) *TopicPartition) *partitionMatcher {
	return &partitionMatcher{from: from, index: index, asked: asked, seen: make([]bool, n)}
}

// place returns the request index of a partition in the response, or -1.
func (f *partitionMatcher) place(topic string, id [16]byte, partition int32) int {
	k, ok := f.index.index(topic, id, partition)
	if !ok || f.seen[k] {
		if f.err == nil {
			f.err = fmt.Errorf("%w: response from node %d to %s has an unexpected or duplicate entry: topic %q %x partition %d",
				ErrMalformed, f.from.node, f.from.api.Name(), topic, id, partition)
		}
		return -1
	}
	f.seen[k] = true
	return k
}

// done returns an error if the response did not match the request.
func (f *partitionMatcher) done() error {
	if f.err != nil {
		return f.err
	}
	for k, seen := range f.seen {
		if !seen {
			return f.from.missingPartition(f.asked(k))
		}
	}
	return nil
}
