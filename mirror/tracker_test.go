package mirror

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// A standby may have last read the group before its predecessor raised the bound.
func TestAdoptTakesTheCommittedBound(t *testing.T) {
	tracker := newTracker(new(Config{Topics: map[string]string{"in": ""}}.withDefaults()))
	for _, bound := range []int64{6, 9} {
		s := mirrorstate.State{Checkpoint: mirrorstate.Checkpoint{Source: "id", Epoch: 1, Next: 5}, Bound: bound}
		assert.Equal(t, bound, tracker.adopt(base.TopicPartition{Topic: "in"}, &s, s).Bound)
	}
}

// The copier of a mirror that has just become active can be faster than the first listing in that role.
func TestLagIsKnownWhenFlushReturns(t *testing.T) {
	tracker, tp := newTracker(new(Config{Topics: map[string]string{"in": ""}}.withDefaults())), base.TopicPartition{Topic: "in"}
	f := tracker.beginFlush()
	isFlushed := func() bool {
		changed, err := tracker.check(f)
		require.NoError(t, err)
		return changed == nil
	}
	list := func(p *partitionView) {
		tracker.topics["in"].id, tracker.listed, p.end, p.listedAt = "id", tracker.tickLocked(), 1, time.Now()
		p.keepFresh(p.listedAt, time.Hour)
	}
	tracker.setRole(Joining)
	tracker.updatePartition(tp, list)
	require.False(t, isFlushed())

	tracker.setRole(Active)
	copied := mirrorstate.State{Checkpoint: mirrorstate.Checkpoint{Source: "id", Epoch: 1, Next: 1}}
	tracker.adopt(tp, &copied, copied)
	tracker.updatePartition(tp, func(p *partitionView) { p.resumed, p.verified, p.end = true, tracker.tickLocked(), 1 })
	require.False(t, isFlushed())

	tracker.updatePartition(tp, list)
	require.True(t, isFlushed())
	assert.Zero(t, tracker.status().Lag())
}
