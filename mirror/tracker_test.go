package mirror

import (
	"testing"

	"github.com/stretchr/testify/assert"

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
