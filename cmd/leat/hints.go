package main

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const noLeaderHint = "no broker leads the partition now: \"leat cluster status\" shows which nodes it waits for"

// hints is what can be done about an error of Kafka's protocol.
var hints = []struct {
	err  error
	hint string
}{
	{kerr.UnknownTopicOrPartition, "\"leat topic list\" shows the topics, \"leat topic create\" makes one"},
	{kerr.TopicAlreadyExists, "--if-not-exists accepts that"},
	{kerr.InvalidReplicationFactor, "the replication factor must not exceed the number of brokers, see \"leat cluster status\""},
	{kerr.InvalidConfig, "\"leat topic describe\" shows the properties that a topic has"},
	{kerr.NonEmptyGroup, "stop the members of the group first, see \"leat group describe\""},
	{kerr.GroupIDNotFound, "\"leat group list\" shows the groups"},
	{kerr.UnknownMemberID, "the group has members: stop them first, see \"leat group describe\""},
	{kerr.MessageTooLarge, "the topic's max.message.bytes says how large a batch may be; \"leat topic alter --config max.message.bytes=...\" changes it"},
	{kerr.UnsupportedVersion, "the brokers do not serve this; a newer version of them may"},
	{kerr.NotEnoughReplicas, "too few replicas are in sync for min.insync.replicas, see \"leat cluster status\""},
	{kerr.NotLeaderForPartition, noLeaderHint},
	{kerr.LeaderNotAvailable, noLeaderHint},
	{kerr.ClusterAuthorizationFailed, "--tls-cert and --tls-key, or --user, show the brokers who this client is; \"leat acl explain\" tells who may do it"},
	{kerr.TopicAuthorizationFailed, "the brokers do not let this client: --user says who it is, \"leat acl explain\" tells who may do it"},
	{kerr.GroupAuthorizationFailed, "the brokers do not let this client: --user says who it is, \"leat acl explain\" tells who may do it"},
	{kerr.SecurityDisabled, "the brokers have no rules: whoever can connect may do everything"},
	{kgo.ErrRecordTimeout, "--timeout waits longer; \"leat cluster status\" shows whether the partitions have leaders"},
}

// hintOf returns what can be done about an error, "" if nothing is known.
func hintOf(err error) string {
	var h *hintError
	if errors.As(err, &h) {
		return h.hint
	}
	for _, h := range hints {
		if errors.Is(err, h.err) {
			return h.hint
		}
	}
	return ""
}

// about says what an error of a broker is about, with the broker's message if it has
// one. It returns nil for nil.
func about(err error, message, format string, args ...any) error {
	switch {
	case err == nil:
		return nil
	case message != "":
		return fmt.Errorf("%s: %w (%s)", fmt.Sprintf(format, args...), err, message)
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err)
}
