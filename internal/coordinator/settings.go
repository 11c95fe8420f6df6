package coordinator

import (
	"cmp"
	"time"
)

// GroupSettings are per-group overrides; zero means the coordinator's default. No timeout applies
// to classic members, which choose their own.
type GroupSettings struct {
	SessionTimeout    time.Duration // consumer.session.timeout.ms
	HeartbeatInterval time.Duration // consumer.heartbeat.interval.ms
	OffsetsRetention  time.Duration // offsets.retention.minutes

	ShareSessionTimeout    time.Duration // share.session.timeout.ms; default Options.SessionTimeout
	ShareHeartbeatInterval time.Duration // share.heartbeat.interval.ms; default Options.HeartbeatInterval
}

// settings returns a group's effective settings. A member sees a change at its next heartbeat.
func (o *Options) settings(group string) (s GroupSettings) {
	if o.GroupSettings != nil {
		s = o.GroupSettings(group)
	}
	s.SessionTimeout = cmp.Or(s.SessionTimeout, o.SessionTimeout)
	s.HeartbeatInterval = cmp.Or(s.HeartbeatInterval, o.HeartbeatInterval)
	s.OffsetsRetention = cmp.Or(s.OffsetsRetention, o.OffsetsRetention)
	s.ShareSessionTimeout = cmp.Or(s.ShareSessionTimeout, o.SessionTimeout)
	s.ShareHeartbeatInterval = cmp.Or(s.ShareHeartbeatInterval, o.HeartbeatInterval)
	return s
}
