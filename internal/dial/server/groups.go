package server

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupadmin"
)

// handleGroups registers the calls of the group coordinator, with the ACLs of their Kafka equivalents.
func (s *Server) handleGroups() {
	handle(s, protocol.Heartbeat, (*call).heartbeat)
	handle(s, protocol.WatchMember, (*call).watchMember)
	handle(s, protocol.FetchOffsets, (*call).fetchOffsets)
	handle(s, protocol.DescribeGroup, (*call).describeGroup)
	handle(s, protocol.ListGroups, (*call).listGroups)
	handle(s, protocol.CommitOffsets, func(c *call, q *coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
		c.AwaitLane()
		g, err := c.committer(q.Group, q.Offsets)
		if err != nil {
			return nil, err
		}
		q.Sequence = c.ID()
		return g.CommitOffsets(c.Ctx, *q)
	})
	handle(s, protocol.ResetOffsets, func(c *call, q *coordinator.ResetRequest) ([]coordinator.PartitionResult, error) {
		g, err := c.committer(q.Group, q.Offsets)
		if err != nil {
			return nil, err
		}
		return g.ResetOffsets(c.Ctx, *q)
	})
	handle(s, protocol.DeleteOffsets, func(c *call, q *coordinator.DeleteRequest) ([]coordinator.PartitionResult, error) {
		g, err := c.coordinator(aclDelete, q.Group, false)
		if err = cmp.Or(err, c.needPartitions(aclRead, q.Group, q.Partitions)); err != nil {
			return nil, err
		}
		return g.DeleteOffsets(c.Ctx, *q)
	})
	handle(s, protocol.DeleteGroup, func(c *call, group *string) (none, error) {
		g, err := c.coordinator(aclDelete, *group, false)
		if err != nil {
			return none{}, err
		}
		return none{}, g.DeleteGroup(c.Ctx, *group, coordinator.Origin{})
	})
}

// resultBytes is the memory for one partition in a coordinator's response, and resultsBytesMax limits that for all.
const resultBytes, resultsBytesMax = 512, 64 << 20

// needPartitions authorizes the partitions of a request, and charges for their results.
func (c *call) needPartitions(acl kmsg.ACLOperation, group string, list []coordinator.TopicPartitions) error {
	count := 0
	for _, t := range list {
		count += len(t.Partitions)
	}
	return cmp.Or(needTopics(c, acl, list, func(t coordinator.TopicPartitions) string { return t.Topic }), c.chargeResults(group, count, resultBytes))
}

// chargeResults charges for the results of partitions. Each may have an error, with the group in its text and in a field.
func (c *call) chargeResults(group string, count, bytesEach int) error {
	bytes := int64(count) * int64(bytesEach+2*len(group))
	if bytes > resultsBytesMax {
		return malformed("request names %d partitions, which are too many for its reply", count)
	}
	return c.Charge(int(bytes))
}

// committer returns the coordinators if the client may commit the offsets.
func (c *call) committer(group string, offsets []coordinator.OffsetCommit) (engine.Groups, error) {
	if err := needTopics(c, aclRead, offsets, func(o coordinator.OffsetCommit) string { return o.Topic }); err != nil {
		return nil, err
	}
	if err := c.chargeResults(group, len(offsets), 0); err != nil { // a result is otherwise as large as its offset
		return nil, err
	}
	return c.coordinator(aclRead, group, true)
}

func (c *call) heartbeat(q *coordinator.HeartbeatRequest) (none coordinator.HeartbeatResponse, _ error) {
	c.AwaitLane()
	if node, _ := coordinator.NodeOfMember(q.Member); node != 0 {
		return none, malformed("member id belongs to a node")
	}
	if limit := c.GroupConfig.MaxSessionTimeout; q.SessionTimeout > limit {
		return none, &engine.ConfigError{Property: "session.timeout.ms", Value: q.SessionTimeout.String(), Rule: "must not exceed the server's limit of " + limit.String()}
	}
	if err := needTopics(c, aclRead, q.Topics, func(name string) string { return name }); err != nil {
		return none, err
	}
	g, err := c.coordinator(aclRead, q.Group, true)
	if err != nil {
		return none, err
	}
	if _, host := c.Conn.Client(); q.Epoch == coordinator.JoinEpoch {
		q.ClientHost = "/" + host
	}
	res, err := g.Heartbeat(c.Ctx, *q)
	if err == nil {
		c.holders.noteHeartbeat(q)
	}
	return res, err
}

func (c *call) watchMember(q *protocol.MemberWatch) (none, error) {
	g, err := c.coordinator(aclRead, q.Group, true)
	if err != nil {
		return none{}, err
	}
	changes, stop := g.Watch(q.Group, q.Member)
	defer stop()
	for {
		c.events.signal(q.Signal) // the first one covers the time before the call
		select {
		case <-changes:
		case <-c.Ctx.Done():
			return none{}, c.Ctx.Err()
		}
	}
}

func (c *call) fetchOffsets(q *coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	if err := c.needPartitions(aclDescribe, q.Group, q.Partitions); err != nil {
		return nil, err
	}
	g, err := c.coordinator(aclDescribe, q.Group, false)
	if errors.Is(err, coordinator.ErrGroupNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	offsets, err := g.FetchOffsets(c.Ctx, *q)
	return slices.DeleteFunc(offsets, func(o coordinator.CommittedOffset) bool { return c.hidesTopic(o.Topic) }), err
}

func (c *call) describeGroup(group *string) (none coordinator.GroupDescription, _ error) {
	g, err := c.coordinator(aclDescribe, *group, false)
	if err != nil {
		return none, err
	}
	d, err := g.DescribeGroup(c.Ctx, *group)
	for _, m := range d.Members {
		if slices.ContainsFunc(m.Topics, c.hidesTopic) || slices.ContainsFunc(slices.Concat(m.Assigned, m.Revoking, m.Target),
			func(t coordinator.TopicPartitions) bool { return t.Topic != "" && c.hidesTopic(t.Topic) }) {
			return none, errHiddenTopics
		}
	}
	return d, err
}

func (c *call) listGroups(*none) ([]coordinator.GroupListing, error) {
	all, err := (&groupadmin.Admin{Calls: c.Calls, Groups: c.Groups, Backend: c.Engine}).List(c.Ctx)
	if !c.Conn.Allows(c.Ctx, access.OnCluster(aclDescribe)) {
		all = slices.DeleteFunc(all, func(g coordinator.GroupListing) bool { return c.hidesGroup(g.Group) })
	}
	return all, err
}
