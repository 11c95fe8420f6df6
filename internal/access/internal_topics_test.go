package access

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDecideOnInternalTopics(t *testing.T) {
	const offsets, states, all = "__consumer_offsets", "__transaction_state", "allow ann read topic:*, "
	const allowed, denied, unnamed = "allowed", "denied", "left to AllowWithoutRule"
	for _, tt := range []struct{ topic, rules, want string }{
		{SchedulesTopic, all + "deny bob all topic:pay, deny ann write topic:pay, deny ann all group:g", allowed},
		{SchedulesTopic, all + "deny ann read topic:pay", denied},
		{SchedulesTopic, all + "deny * all topic:pay*", denied},
		{SchedulesTopic, all + "deny ann read topic:pay, allow ann read topic:" + SchedulesTopic, allowed},
		{SchedulesTopic, "allow ann read topic:__leat*", allowed},
		{SchedulesTopic, "allow ann read topic:__leat*, deny ann read topic:*", denied},
		{SchedulesTopic, "allow ann read topic:_*", unnamed},
		{SchedulesTopic, "allow ann read topic:pay", unnamed},
		{SchedulesTopic, "allow bob read topic:pay", denied},
		{offsets, all + "allow bob read group:g", allowed},
		{offsets, all + "deny ann describe group:g", denied},
		{offsets, all + "deny ann all group:*", denied},
		{offsets, "deny ann all group:*, allow ann read topic:" + offsets, allowed},
		{states, all + "deny ann all group:g", allowed},
		{states, all + "deny ann all " + TypeText(kmsg.ACLResourceTypeTransactionalId) + ":x", denied},
	} {
		var rules []Rule
		for text := range strings.SplitSeq(tt.rules, ", ") {
			words := strings.Fields(text)
			op, err := ParseOperation(words[2])
			require.NoError(t, err)
			about, err := ParseResource(words[3])
			require.NoError(t, err)
			rules = append(rules, Rule{Resource: about, User: words[1], Host: AnyHost, Operation: op, Deny: words[0] == "deny"})
		}
		got := denied
		if d := NewRules(rules).Decide("ann", "", OnTopic(kmsg.ACLOperationRead, tt.topic)); d.Allowed {
			got = allowed
		} else if d.Unnamed {
			got = unnamed
		}
		require.Equal(t, tt.want, got, "%s with %s", tt.topic, tt.rules)
	}
}
