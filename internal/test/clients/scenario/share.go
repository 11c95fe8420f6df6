package scenario

import (
	"context"
	"errors"
	"fmt"
)

// Outcome is how a member of a share group acknowledges a record.
type Outcome int

// The outcomes have their numbers in Kafka's protocol.
const (
	Accept Outcome = iota + 1
	Release
	Reject
)

// Sharer is a Client with share groups (KIP-932).
type Sharer interface {
	// ResetShare sets a group's start offset in partition 0, and creates the group.
	ResetShare(ctx context.Context, group, topic string, offset int64) error
	// Share acknowledges records as handle says until it is done, and then closes the member.
	Share(ctx context.Context, group, topic string, handle func(r Record, deliveries int) (o Outcome, done bool)) error
	// ShareLag returns a group's lag in partition 0.
	ShareLag(ctx context.Context, group, topic string) (int64, error)
}

// share consumes an existing topic in a share group. Every third record is released once, and one is
// rejected.
func (r *runner) share(ctx context.Context, topic string) error {
	const n, start, rejected = 40, 5, 7
	c, ok := r.client.(Sharer)
	if !ok {
		return NotApplicable("the library has no share groups")
	}
	if err := r.client.Produce(ctx, topic, ProduceConfig{Codec: "zstd"}, r.env.Samples(0, 0, n)); err != nil {
		return err
	}
	group := topic + "-group"
	if err := c.ResetShare(ctx, group, topic, start); err != nil {
		return err
	}
	var seen [n]int
	var wrong error
	left := n - start
	err := c.Share(ctx, group, topic, func(got Record, deliveries int) (Outcome, bool) {
		i := int(got.Offset)
		wrong = Same(got, r.env.Sample(i))
		if wrong != nil {
			return Release, true
		}
		seen[i]++
		if i < start || deliveries != seen[i] || deliveries > 1 && i%3 != 0 {
			wrong = fmt.Errorf("offset %d arrived %d times, with delivery count %d", i, seen[i], deliveries)
			return Release, true
		}
		if i%3 == 0 && deliveries == 1 {
			return Release, false
		}
		left--
		if i == rejected {
			return Reject, left == 0
		}
		return Accept, left == 0
	})
	if err := errors.Join(err, wrong); err != nil {
		return err
	}
	lag, err := c.ShareLag(ctx, group, topic)
	if err == nil && lag != 0 {
		err = fmt.Errorf("lag %d, want 0", lag)
	}
	return err
}
