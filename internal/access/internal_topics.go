package access

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// SchedulesTopic is the table of package schedule.
const SchedulesTopic = "__leat_schedules"

// internalPrefix begins the name of every internal topic. As in Kafka, other topics may have it too.
const internalPrefix = "__"

// IsInternalTopic reports whether leat or Kafka reserves a name. Only the Log creates and writes such a topic.
func IsInternalTopic(name string) bool {
	_, used := OnTopic(kmsg.ACLOperationRead, name).Reveals()
	return used || name == "__share_group_state" || name == "__cluster_metadata"
}

// Reveals reports whether a reads an internal topic, whose records are about other resources. It then returns the action,
// without a name, that shows the same about one of them.
func (a Action) Reveals() (each Action, ok bool) {
	if a.Operation == kmsg.ACLOperationRead && a.Type == kmsg.ACLResourceTypeTopic {
		switch a.Name {
		case SchedulesTopic:
			return OnTopic(kmsg.ACLOperationRead, ""), true
		case eventloop.OffsetsTopic:
			return OnGroup(kmsg.ACLOperationDescribe, ""), true
		case eventloop.TransactionsTopic:
			return OnTransactionalID(kmsg.ACLOperationDescribe, ""), true
		}
	}
	return Action{}, false
}

// decideInternal restricts d, the ordinary decision on reading an internal topic, so that a broad ACL cannot reveal what
// other ACLs withhold. An ACL that names the topic, or only internal names, is deliberate and stays in force.
func (r *Rules) decideInternal(user, host, topic string, each Action, d Decision) Decision {
	topics := &r.types[kmsg.ACLResourceTypeTopic]
	explicit := evaluation{user: user, host: host, op: kmsg.ACLOperationRead}
	explicit.evaluate(topics.literal.get(topic))
	for prefix := topic; strings.HasPrefix(prefix, internalPrefix); prefix = prefix[:len(prefix)-1] {
		explicit.evaluate(topics.prefixed.get(prefix))
	}
	if explicit.allow != nil {
		return Decision{Allowed: true, Rule: explicit.allow}
	}
	// Records need an allow ACL. For the rest, Kafka's monitors and backups have none, so only a deny ACL counts.
	needsAllow := each.Type == kmsg.ACLResourceTypeTopic
	withholds := func(one Decision) bool { return !one.Allowed && (one.Rule != nil || needsAllow && !one.Unnamed) }
	others := r.decide(user, host, each) // only wildcards match the empty name
	if withholds(others) {
		return others
	}
	t := &r.types[each.Type]
	for _, named := range []*trie[string, []segment]{&t.literal, &t.prefixed} {
		for each.Name = range named.all {
			if one := r.decide(user, host, each); withholds(one) {
				return one
			}
		}
	}
	if needsAllow {
		return others
	}
	return d
}
