package properties

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Per-group properties that the coordinator uses.
const (
	SessionTimeout         = "consumer.session.timeout.ms"
	HeartbeatInterval      = "consumer.heartbeat.interval.ms"
	ShareSessionTimeout    = "share.session.timeout.ms"
	ShareHeartbeatInterval = "share.heartbeat.interval.ms"
)

// Per-group properties of share partitions.
const (
	DeadLetterCopy     = "errors.deadletterqueue.copy.record.enable"
	DeadLetterTopic    = "errors.deadletterqueue.topic.name"
	ShareBackoffMax    = "leat.share.backoff.max.ms"
	ShareBackoff       = "leat.share.backoff.ms"
	ShareKeep          = "leat.share.keep"
	ShareOrder         = "leat.share.order"
	SharePaused        = "leat.share.paused"
	ShareOffsetReset   = "share.auto.offset.reset"
	ShareDeliveryLimit = "share.delivery.count.limit"
	ShareIsolation     = "share.isolation.level"
	ShareMaxLocks      = "share.partition.max.record.locks"
	ShareLockDuration  = "share.record.lock.duration.ms"
	ShareRenew         = "share.renew.acknowledge.enable"
)

// DeadLetterPrefix begins the name of every dead letter topic (KIP-1191), so that the permission to
// configure a group does not allow writing to other topics.
const DeadLetterPrefix = "dlq."

// backoffMillisMax is a year.
const backoffMillisMax = 365 * 24 * 3600 * 1000

// Groups lists the group properties, sorted by name: all those of Kafka 4.3, those of KIP-1191, and
// leat's own. Those of streams groups, which leat does not support, are Idle.
var Groups = []Property{
	ignored("consumer.assignment.interval.ms", Int, "1000", "group.consumer.assignment.interval.ms",
		"The minimum time between assignments of the group's partitions.").atLeast(0),
	used(HeartbeatInterval, Int, "group.consumer.heartbeat.interval.ms",
		"The heartbeat interval for members that use the KIP-848 consumer protocol."),
	used(SessionTimeout, Int, "group.consumer.session.timeout.ms",
		"The time without a heartbeat after which a member that uses the KIP-848 consumer protocol is removed."),
	stored(DeadLetterCopy, Boolean, "false", DeadLetterCopy, "Whether a dead letter includes the key, value and headers of its record."),
	stored(DeadLetterTopic, String, "", DeadLetterTopic, "The topic for a share group's dead letters. Without one, they are dropped.").withCheck(deadLetterTopic),
	stored(ShareBackoffMax, Long, "3600000", ShareBackoffMax, "The limit up to which leat.share.backoff.ms doubles.").within(0, backoffMillisMax),
	stored(ShareBackoff, Long, "0", ShareBackoff, "The delay before a released record is delivered again. It doubles with each delivery.").within(0, backoffMillisMax),
	stored(ShareKeep, Boolean, "false", ShareKeep, "Whether retention keeps the records that a share group still needs."),
	stored(ShareOrder, String, "none", ShareOrder, "With key, a share group delivers the records of each key one at a time, in offset order.").allow("", "none", "key"),
	stored(SharePaused, Boolean, "false", SharePaused, "Whether a share group delivers no records."),
	ignored("share.assignment.interval.ms", Int, "1000", "group.share.assignment.interval.ms", "The minimum time between assignments of a share group.").atLeast(0),
	stored(ShareOffsetReset, String, "latest", "share.auto.offset.reset", "The offset at which a share group starts reading.").withCheck(shareReset),
	stored(ShareDeliveryLimit, Int, "5", "group.share.delivery.count.limit", "The maximum number of times a share group delivers a record.").within(1, math.MaxInt16).clamp(),
	stored(ShareHeartbeatInterval, Int, "5000", "group.share.heartbeat.interval.ms", "The heartbeat interval for members of a share group.").atLeast(1),
	stored(ShareIsolation, String, "read_uncommitted", "share.isolation.level", "Whether a share group reads uncommitted transactional records.").
		allow("", "read_committed", "read_uncommitted"),
	stored(ShareMaxLocks, Int, "2000", "group.share.partition.max.record.locks", "The maximum number of record locks per partition of a share group.").within(100, 100_000).clamp(),
	stored(ShareLockDuration, Int, "30000", "group.share.record.lock.duration.ms", "How long a member of a share group holds a record lock.").within(1000, 12*3600*1000).clamp(),
	stored(ShareRenew, Boolean, "true", ShareRenew, "Whether a Kafka member of a share group may renew a record lock."),
	stored(ShareSessionTimeout, Int, "45000", "group.share.session.timeout.ms", "The time without a heartbeat after which a member of a share group is removed.").atLeast(1),
	ignored("streams.assignment.interval.ms", Int, "1000", "group.streams.assignment.interval.ms", "The minimum time between assignments of a streams group.").atLeast(0),
	ignored("streams.heartbeat.interval.ms", Int, "5000", "group.streams.heartbeat.interval.ms", "The heartbeat interval for members of a streams group.").atLeast(1),
	ignored("streams.initial.rebalance.delay.ms", Int, "3000", "group.streams.initial.rebalance.delay.ms", "How long an empty streams group waits for more members.").atLeast(0),
	ignored("streams.num.standby.replicas", Int, "0", "group.streams.num.standby.replicas", "The number of standby replicas of a streams group's state.").atLeast(0),
	ignored("streams.session.timeout.ms", Int, "45000", "group.streams.session.timeout.ms", "The time without a heartbeat after which a member of a streams group is removed.").atLeast(1),
}

var groups = index(Groups)

// Group returns the group property with the given name, or nil.
func Group(name string) *Property { return groups[name] }

// shareDuration matches by_duration with its ISO 8601 duration.
var shareDuration = regexp.MustCompile(`^by_duration:P(?:([0-9]+)D)?(?:T(?:([0-9]+)H)?(?:([0-9]+)M)?(?:([0-9.]+)S)?)?$`)

// ShareResetDuration returns the duration in a by_duration value of ShareOffsetReset.
func ShareResetDuration(value string) (d time.Duration, ok bool) {
	match := shareDuration.FindStringSubmatch(value)
	if match == nil {
		return 0, false
	}
	var sum float64
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		n, _ := strconv.ParseFloat(match[i+1], 64) // 0 for seconds such as 1.2.3, which earlier versions accepted
		sum, ok = sum+n*float64(unit), ok || match[i+1] != ""
	}
	return time.Duration(min(sum, 1<<62)), ok
}

func shareReset(value string) string {
	if _, ok := ShareResetDuration(value); ok || value == "earliest" || value == "latest" {
		return ""
	}
	return "must be earliest, latest, or by_duration: with a duration such as PT1H"
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

func deadLetterTopic(value string) string {
	if value == "" || strings.HasPrefix(value, DeadLetterPrefix) && topicName.MatchString(value) {
		return ""
	}
	return "must be empty, or a topic name that begins with " + DeadLetterPrefix
}
