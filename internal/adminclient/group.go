package adminclient

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/internal/base"
)

// Group describes a consumer group.
type Group struct {
	State       string
	Type        string // consumer (KIP-848) or classic
	Assignor    string
	Coordinator int32
	Members     []Member
}

// Member is a member of a consumer group.
type Member struct {
	ID         string                `json:"member"`
	Instance   *string               `json:"instance"` // nil for a dynamic member
	Client     string                `json:"client"`
	Host       string                `json:"host"`
	Partitions []base.TopicPartition `json:"partitions"` // sorted; never nil
}

// DescribeConsumerGroup describes a KIP-848 group. It fails for a classic group.
func DescribeConsumerGroup(ctx context.Context, adm *kadm.Client, name string) (Group, error) {
	all, err := adm.DescribeConsumerGroups(ctx, name)
	d, ok := all[name]
	if err = cmp.Or(err, d.Err); err != nil || !ok {
		return Group{}, cmp.Or(err, ErrNoResult)
	}
	g := Group{State: d.State, Type: "consumer", Assignor: d.AssignorName, Coordinator: d.Coordinator.NodeID}
	for _, m := range d.Members {
		assigned := []base.TopicPartition{}
		m.Assignment.Each(func(t string, p int32) { assigned = append(assigned, base.TopicPartition{Topic: t, Partition: p}) })
		slices.SortFunc(assigned, base.TopicPartition.Compare)
		g.Members = append(g.Members, Member{m.MemberID, m.InstanceID, m.ClientID, m.ClientHost, assigned})
	}
	return g, nil
}

// DescribeClassicGroup describes a classic group. Brokers may describe an unknown or KIP-848 group
// as Dead. message is the broker's explanation of err, if any.
func DescribeClassicGroup(ctx context.Context, adm *kadm.Client, name string) (g Group, message string, err error) {
	all, err := adm.DescribeGroups(ctx, name)
	d, ok := all[name]
	if err = cmp.Or(err, d.Err); err != nil || !ok {
		return Group{}, d.ErrMessage, cmp.Or(err, ErrNoResult)
	}
	g = Group{State: d.State, Type: "classic", Assignor: d.Protocol, Coordinator: d.Coordinator.NodeID}
	for _, m := range d.Members {
		assigned := []base.TopicPartition{}
		if a, ok := m.Assigned.AsConsumer(); ok {
			for _, t := range a.Topics {
				for _, p := range t.Partitions {
					assigned = append(assigned, base.TopicPartition{Topic: t.Topic, Partition: p})
				}
			}
		}
		slices.SortFunc(assigned, base.TopicPartition.Compare)
		g.Members = append(g.Members, Member{m.MemberID, m.InstanceID, m.ClientID, m.ClientHost, assigned})
	}
	return g, "", nil
}

// Owners returns the member id of each assigned partition.
func (g *Group) Owners() map[base.TopicPartition]string {
	owners := make(map[base.TopicPartition]string)
	for _, m := range g.Members {
		for _, tp := range m.Partitions {
			owners[tp] = m.ID
		}
	}
	return owners
}
