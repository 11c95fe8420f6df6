package coordinator

import "context"

// Listing describes the groups in a partition.
type Listing struct {
	// Groups are the consumer groups, sorted.
	Groups []string
	Shares []ShareState
}

// ShareState names the partitions of a topic in which a share group's state has been created.
type ShareState struct {
	Group, Topic string
	ID           TopicID
	Partitions   []int32
}

// List returns the groups in a partition that no Coordinator has loaded. replay is as Log.Replay.
func List(ctx context.Context, replay func(context.Context, func(Entry) error) error) (Listing, error) {
	s := newState()
	err := replay(ctx, func(e Entry) error {
		_, err := s.replay(e)
		return err
	})
	if err != nil {
		return Listing{}, err
	}
	l := Listing{Groups: sortedKeys(s.groups)}
	for group, g := range s.shares {
		for id, t := range g.topics {
			if !t.deleting {
				l.Shares = append(l.Shares, ShareState{group, t.name, id, t.ready})
			}
		}
	}
	return l, nil
}
