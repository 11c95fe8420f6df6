package console

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// countLag sets the topics and the lag of each group.
func (s *snapshot) countLag(ctx context.Context, client *kgo.Client) {
	var behind []adminclient.Unread
	overtaken := make(map[*group][]adminclient.Unread)
	for _, g := range s.Groups {
		g.Topics = slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(g.Topics, maps.Keys(g.commits)))))
		for _, name := range g.Topics {
			t := s.topics[name]
			if t == nil || g.CheckpointsOf() != "" {
				continue
			}
			for _, p := range t.Partitions {
				u := g.unread(name, p)
				if u.IsOvertaken() {
					overtaken[g] = append(overtaken[g], u)
				}
				if u.IsOvertaken() || max(u.Committed, u.Start) < u.End {
					behind = append(behind, u)
				}
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	s.lags = adminclient.CountLags(ctx, client, behind)
	for _, g := range s.Groups {
		for _, u := range overtaken[g] {
			g.deleted += s.lags.Deleted(u)
		}
		hidden := g.Omits || (len(g.Topics) == 0 && s.HidesTopics()) // only leat sets Omits
		if g.Err != nil || g.membersErr != nil || hidden {
			g.Lag = unknown
		}
		for _, topic := range g.Topics {
			g.Lag = sum(g.Lag, s.lagIn(g, topic))
		}
		if g.CheckpointsOf() != "" { // sorts last, and raises no alert
			g.Lag = 0
		}
	}
}

// lagIn returns the lag of a group in a topic, or unknown. Offsets of a deleted topic do not count.
func (s *snapshot) lagIn(g *group, topic string) (lag int64) {
	t := s.topics[topic]
	switch {
	case g.Err != nil || t != nil && t.Err != nil:
		return unknown
	case t == nil && s.HidesTopics():
		return unknown
	case t == nil:
		return 0
	}
	if list := g.commits[topic]; len(list) > 0 && int(list[len(list)-1].partition) >= len(t.Partitions) {
		return unknown // the metadata is older than the commit
	}
	for _, p := range t.Partitions {
		lag = sum(lag, s.lags.Of(g.unread(topic, p)))
	}
	return lag
}

// unread returns the group's position in a partition.
func (g *group) unread(topic string, p *partition) adminclient.Unread {
	u := adminclient.Unread{TopicPartition: base.TopicPartition{Topic: topic, Partition: p.Number}, Leader: p.Leader, Committed: -1, Start: p.Start, End: p.End}
	if at, ok := g.commits.of(u.TopicPartition); ok {
		u.Committed = at
	}
	if g.Mirror() != "" { // its status has the lost records
		u.Committed = max(u.Committed, p.Start)
	}
	return u
}
