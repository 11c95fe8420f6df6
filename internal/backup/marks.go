package backup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// markTimeout limits the requests of one ReadMarks.
const markTimeout = 2 * time.Second

// Marks has the engine.Committer.LastUpdate of the nodes that lead partitions. They reveal the updates that
// commit without a Kafka transaction. The zero value is for a Source that has no such updates.
type Marks struct {
	of  map[int32]string // empty if unknown
	err error            // why one is unknown, if a request failed
}

// ReadMarks asks the leaders of the topics for their marks, concurrently.
func ReadMarks(ctx context.Context, topics []*Topic, leader func(t *Topic, partition int32) (node int32), ask func(ctx context.Context, node int32) (string, error)) Marks {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	nodes := make(map[int32]bool)
	for _, t := range topics {
		for number := range int32(len(t.Partitions)) {
			nodes[leader(t, number)] = true
		}
	}
	m := Marks{of: make(map[int32]string)}
	var mu sync.Mutex
	var all sync.WaitGroup
	for node := range nodes {
		all.Go(func() {
			mark, err := ask(ctx, node)
			mu.Lock()
			defer mu.Unlock()
			m.of[node] = mark
			if err != nil {
				m.of[node], m.err = "", errors.Join(m.err, fmt.Errorf("node %d: %w", node, err))
			}
		})
	}
	all.Wait()
	return m
}

// changedSince reports whether an update may have committed since earlier marks were read. A node that has
// lost a leadership meanwhile need not be compared, because the mark of its successor has changed.
func (m Marks) changedSince(earlier Marks) bool {
	for node, mark := range m.of {
		if mark == "" || mark != earlier.of[node] {
			return true
		}
	}
	return false
}
