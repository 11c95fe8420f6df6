package properties

import (
	"regexp"
	"strings"
)

// Per-group properties that the coordinator uses.
const (
	SessionTimeout    = "consumer.session.timeout.ms"
	HeartbeatInterval = "consumer.heartbeat.interval.ms"
)

// Groups lists all group properties of Kafka 4.3, sorted by name. Those of share groups and streams
// groups, which leat does not support, are Idle.
var Groups = []Property{
	ignored("consumer.assignment.interval.ms", Int, "1000", "group.consumer.assignment.interval.ms",
		"The minimum time between assignments of the group's partitions.").atLeast(0),
	used(HeartbeatInterval, Int, "group.consumer.heartbeat.interval.ms",
		"The heartbeat interval for members that use the KIP-848 consumer protocol."),
	used(SessionTimeout, Int, "group.consumer.session.timeout.ms",
		"The time without a heartbeat after which a member that uses the KIP-848 consumer protocol is removed."),
	ignored("share.assignment.interval.ms", Int, "1000", "group.share.assignment.interval.ms", "The minimum time between assignments of a share group.").atLeast(0),
	ignored("share.auto.offset.reset", String, "latest", "share.auto.offset.reset", "The offset at which a share group starts reading.").withCheck(shareReset),
	ignored("share.delivery.count.limit", Int, "5", "group.share.delivery.count.limit", "The maximum number of times a share group delivers a record.").atLeast(2),
	ignored("share.heartbeat.interval.ms", Int, "5000", "group.share.heartbeat.interval.ms", "The heartbeat interval for members of a share group.").atLeast(1),
	ignored("share.isolation.level", String, "read_uncommitted", "share.isolation.level", "Whether a share group reads uncommitted transactional records.").
		allow("", "read_committed", "read_uncommitted"),
	ignored("share.partition.max.record.locks", Int, "2000", "group.share.partition.max.record.locks", "The maximum number of record locks per partition of a share group.").atLeast(100),
	ignored("share.record.lock.duration.ms", Int, "30000", "group.share.record.lock.duration.ms", "How long a member of a share group holds a record lock.").atLeast(1000),
	ignored("share.renew.acknowledge.enable", Boolean, "true", "share.renew.acknowledge.enable", "Whether a member of a share group may renew a record lock."),
	ignored("share.session.timeout.ms", Int, "45000", "group.share.session.timeout.ms", "The time without a heartbeat after which a member of a share group is removed.").atLeast(1),
	ignored("streams.assignment.interval.ms", Int, "1000", "group.streams.assignment.interval.ms", "The minimum time between assignments of a streams group.").atLeast(0),
	ignored("streams.heartbeat.interval.ms", Int, "5000", "group.streams.heartbeat.interval.ms", "The heartbeat interval for members of a streams group.").atLeast(1),
	ignored("streams.initial.rebalance.delay.ms", Int, "3000", "group.streams.initial.rebalance.delay.ms", "How long an empty streams group waits for more members.").atLeast(0),
	ignored("streams.num.standby.replicas", Int, "0", "group.streams.num.standby.replicas", "The number of standby replicas of a streams group's state.").atLeast(0),
	ignored("streams.session.timeout.ms", Int, "45000", "group.streams.session.timeout.ms", "The time without a heartbeat after which a member of a streams group is removed.").atLeast(1),
}

var groups = index(Groups)

// Group returns the group property with the given name, or nil.
func Group(name string) *Property { return groups[name] }

// shareDuration matches the ISO 8601 duration of by_duration.
var shareDuration = regexp.MustCompile(`^P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9.]+S)?)?$`)

func shareReset(value string) string {
	duration, ok := strings.CutPrefix(value, "by_duration:")
	if value == "earliest" || value == "latest" || ok && shareDuration.MatchString(duration) && len(duration) > 2 {
		return ""
	}
	return "must be earliest, latest, or by_duration: with a duration such as PT1H"
}
