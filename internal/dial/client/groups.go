package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
)

// Groups implements engine.GroupBackend.
func (c *Client) Groups(*coordinator.Coordinator) engine.Groups { return groups{c} }

// GroupMembersLocal implements engine.GroupBackend.
func (c *Client) GroupMembersLocal() bool { return false }

// NewMemberID implements engine.GroupBackend. A member outlives its server, if it reclaims its partitions.
func (c *Client) NewMemberID(bool) (id string, session time.Duration) {
	return coordinator.DialedMemberID(), 0
}

// groups implements engine.Groups.
type groups struct{ c *Client }

func (g groups) Heartbeat(ctx context.Context, q coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	before := g.c.State()
	r, err := call(ctx, g.c, protocol.Heartbeat, q)
	if err == nil && r.Assignment != nil && slices.ContainsFunc(r.Assignment.Topics, g.isAhead) {
		err = g.c.Sync(ctx, "")
	}
	if err = g.explainTimeout(err, before); errors.Is(err, engine.ErrUnavailable) { // a member that leaves then tries again later
		err = fmt.Errorf("%w%.0w", err, coordinator.ErrNotAvailable)
	}
	return r, err
}

// explainTimeout attributes the timeout of a call to an outage, if there was one since the given state.
func (g groups) explainTimeout(err error, before session.State) error {
	if err == context.DeadlineExceeded && (before.Down != nil || before.Reconnects != g.c.State().Reconnects) {
		return engine.Interrupted(err, engine.ErrUnavailable)
	}
	return err
}

// isAhead reports whether an assignment has arrived before its partitions.
func (g groups) isAhead(assigned coordinator.TopicPartitions) bool {
	known := 0
	if t := g.c.meta.topic(engine.TopicID(assigned.ID)); t != nil {
		known = len(t.Parts)
	}
	return slices.ContainsFunc(assigned.Partitions, func(n int32) bool { return int(n) >= known })
}

func (g groups) Watch(group, member string) (<-chan struct{}, func()) {
	changes, q := make(chan struct{}, 1), protocol.MemberWatch{Group: group, Member: member, Signal: g.c.lastID.Add(1)}
	g.c.signals.set(q.Signal, func() { base.Signal(changes) })
	ctx, cancel := context.WithCancel(g.c.ctx)
	g.c.repeat(ctx, "group changes", func(ctx context.Context) error {
		_, err := call(ctx, g.c, protocol.WatchMember, q)
		return err
	})
	return changes, func() {
		cancel()
		g.c.signals.set(q.Signal, nil)
	}
}

func (g groups) CommitOffsets(ctx context.Context, q coordinator.CommitRequest) ([]coordinator.PartitionResult, error) {
	before := g.c.State()
	r, err := call(ctx, g.c, protocol.CommitOffsets, q)
	return r, g.explainTimeout(err, before)
}

func (g groups) ResetOffsets(ctx context.Context, q coordinator.ResetRequest) ([]coordinator.PartitionResult, error) {
	return call(ctx, g.c, protocol.ResetOffsets, q)
}

func (g groups) FetchOffsets(ctx context.Context, q coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	return call(ctx, g.c, protocol.FetchOffsets, q)
}

func (g groups) DeleteOffsets(ctx context.Context, q coordinator.DeleteRequest) ([]coordinator.PartitionResult, error) {
	return call(ctx, g.c, protocol.DeleteOffsets, q)
}

// ListGroups lists all groups. Only a Kafka listener filters.
func (g groups) ListGroups(ctx context.Context, _ coordinator.ListFilter) ([]coordinator.GroupListing, error) {
	return call(ctx, g.c, protocol.ListGroups, none{})
}

func (g groups) DescribeGroup(ctx context.Context, group string) (coordinator.GroupDescription, error) {
	return call(ctx, g.c, protocol.DescribeGroup, group)
}

func (g groups) DeleteGroup(ctx context.Context, group string, _ coordinator.Origin) error {
	_, err := call(ctx, g.c, protocol.DeleteGroup, group)
	return err
}
