package leatwatermill

import (
	"errors"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
)

// poisonReasonKey is the metadata key in which Watermill's PoisonQueue middleware puts the text of the handler's error.
const poisonReasonKey = "reason_poisoned"

var errInterrupted = errors.New("leatwatermill: the handler was interrupted by a shutdown, a rebalance or an outage; the message will be redelivered")

// outages are parts of the errors of a Log that is stopping or restarting. The last one ends the LeaderError of a Scan
// on a node that is being drained.
var outages = []string{leat.ErrClosed.Error(), leat.ErrUnavailable.Error(), leat.ErrOutcomeUnknown.Error(), "during the read: read again"}

// isPoisonedUnfairly reports whether PoisonQueue is publishing m for a failure that the message may not have caused.
// If the Publisher rejects it, PoisonQueue nacks the message. A bad message fails again on its next delivery.
func isPoisonedUnfairly(m *message.Message) bool {
	d, reason := deliveryOf(m.Context()), m.Metadata.Get(poisonReasonKey)
	if d == nil || reason == "" || isAcked(m, d.held) { // an acked message is not redelivered
		return false
	}
	if d.ctx.Err() != nil || d.held.Err() != nil || d.refused.Load() {
		return true
	}
	// A handler that reads a poison queue passes on the reason of an earlier failure.
	isOld := slices.ContainsFunc(d.record.Headers, func(h leat.Header) bool { return h.Key == poisonReasonKey && string(h.Value) == reason })
	return !isOld && slices.ContainsFunc(outages, func(text string) bool { return strings.Contains(reason, text) })
}
