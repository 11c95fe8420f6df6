package coordinator

import (
	"cmp"
	"time"
)

// GroupSettings are the settings that a group may have of its own; 0 is the coordinator's. The
// timeouts are of members that speak KIP-848's protocol: the others say themselves what they want.
type GroupSettings struct {
	SessionTimeout    time.Duration // consumer.session.timeout.ms
	HeartbeatInterval time.Duration // consumer.heartbeat.interval.ms
	OffsetsRetention  time.Duration // offsets.retention.minutes
}

// settings returns what a group goes by now. A member learns of a change by its next heartbeat.
func (o *Options) settings(group string) (s GroupSettings) {
	if o.GroupSettings != nil {
		s = o.GroupSettings(group)
	}
	s.SessionTimeout = cmp.Or(s.SessionTimeout, o.SessionTimeout)
	s.HeartbeatInterval = cmp.Or(s.HeartbeatInterval, o.HeartbeatInterval)
	s.OffsetsRetention = cmp.Or(s.OffsetsRetention, o.OffsetsRetention)
	return s
}
