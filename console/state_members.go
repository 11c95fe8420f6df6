package console

import (
	"cmp"
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// addAssignedTopics adds the topics that the members of groups are assigned. A group that has committed
// nothing yet still has a lag in those.
func (s *snapshot) addAssignedTopics(ctx context.Context, coordinator *kgo.Broker, names []string) {
	classic, consumer := kmsg.NewPtrDescribeGroupsRequest(), kmsg.NewPtrConsumerGroupDescribeRequest()
	for _, name := range names {
		g := s.groups[name]
		switch {
		case g.Idle():
			continue
		case strings.EqualFold(g.Type, "consumer"):
			consumer.Groups = append(consumer.Groups, name)
		default:
			classic.Groups = append(classic.Groups, name)
		}
		g.membersErr = errIncomplete
	}
	ask := func(req kmsg.Request, names []string) kmsg.Response {
		if len(names) == 0 {
			return nil
		}
		resp, err := coordinator.RetriableRequest(ctx, req)
		for _, name := range names {
			s.groups[name].membersErr = cmp.Or(err, errIncomplete)
		}
		if err != nil {
			return nil
		}
		return resp
	}
	if resp, ok := ask(consumer, consumer.Groups).(*kmsg.ConsumerGroupDescribeResponse); ok {
		for i := range resp.Groups {
			if d := &resp.Groups[i]; s.groups[d.Group] != nil {
				s.groups[d.Group].addConsumerMembers(d)
			}
		}
	}
	if resp, ok := ask(classic, classic.Groups).(*kmsg.DescribeGroupsResponse); ok {
		for i := range resp.Groups {
			if d := &resp.Groups[i]; s.groups[d.Group] != nil {
				s.groups[d.Group].addClassicMembers(d)
			}
		}
	}
}

func (g *group) addConsumerMembers(d *kmsg.ConsumerGroupDescribeResponseGroup) {
	g.membersErr = kerr.ErrorForCode(d.ErrorCode)
	for i := range d.Members {
		for _, t := range d.Members[i].Assignment.TopicPartitions {
			if !aggregatestate.IsElection(g.Name, t.Topic) {
				g.Topics = append(g.Topics, t.Topic)
			}
		}
	}
}

func (g *group) addClassicMembers(d *kmsg.DescribeGroupsResponseGroup) {
	g.membersErr = kerr.ErrorForCode(d.ErrorCode)
	for i := range d.Members {
		var a kmsg.ConsumerMemberAssignment
		if d.ProtocolType != "consumer" || a.ReadFrom(d.Members[i].MemberAssignment) != nil { // empty during a rebalance
			continue
		}
		for _, t := range a.Topics {
			g.Topics = append(g.Topics, t.Topic)
		}
	}
}
