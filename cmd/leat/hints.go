package main

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
)

const noLeaderHint = "the partition has no leader: \"leat cluster status\" shows which nodes it is waiting for"

// hints maps errors to advice. The first match applies.
var hints = []struct {
	err  error
	hint string
}{
	{kerr.UnknownTopicOrPartition, "\"leat topic list\" shows the topics; \"leat topic create\" creates one"},
	{kerr.TopicAlreadyExists, "use --if-not-exists to ignore existing topics"},
	{kerr.InvalidReplicationFactor, "each replica needs a broker that is up and not draining; \"leat cluster status\" lists the brokers"},
	{kerr.BrokerIDNotRegistered, "\"leat cluster status\" lists the nodes; a removed node is no longer among them"},
	{kerr.InvalidConfig, "\"leat topic describe\" shows a topic's properties"},
	{kerr.NonEmptyGroup, "stop the members of the group first; see \"leat group describe\""},
	{kerr.GroupIDNotFound, "\"leat group list\" shows the groups; for a share group, see \"leat queue\""},
	{kerr.UnknownMemberID, "the group has active members: stop them first; see \"leat group describe\""},
	{kerr.MessageTooLarge, "the topic's max.message.bytes limits the batch size; change it with \"leat topic alter --config " +
		"max.message.bytes=...\""},
	{kerr.UnsupportedVersion, "the brokers do not support this request; a newer version may"},
	{kerr.NotEnoughReplicas, "too few replicas are in sync for min.insync.replicas; see \"leat cluster status\""},
	{kerr.NotLeaderForPartition, noLeaderHint},
	{kerr.LeaderNotAvailable, noLeaderHint},
	{kerr.ClusterAuthorizationFailed, "authenticate with --user, or with --tls-cert and --tls-key; \"leat acl explain\" shows whether a user " +
		"is authorized"},
	{kerr.TopicAuthorizationFailed, "access denied: authenticate with --user; \"leat acl explain\" shows whether a user is authorized"},
	{kerr.GroupAuthorizationFailed, "access denied: authenticate with --user; \"leat acl explain\" shows whether a user is authorized"},
	{kerr.SecurityDisabled, "the brokers have no authorizer: every client has full access"},
	{kerr.KafkaStorageError, "a broker's disk is full, has failed or holds corrupt data, or the bucket of a tiered topic is unavailable; see \"leat cluster status\""},
	{kerr.ThrottlingQuotaExceeded, "\"leat quota list\" shows the quotas"},
	{leat.ErrEncryptionKey, "--dir-key-file or $LEAT_DIR_KEY_FILE names the file with the directory's keys"},
	{bucket.ErrKey, "--bucket-key-file must list every key that has encrypted an object; to encrypt an existing bucket, use \"leat backup copy\" with only --to-key-file"},
	{archive.ErrSourceChanged, "stop the source's writer, and repeat the command to resume the copy"},
	{leat.ErrFenced, "\"leat backup list\" shows the bucket's writer and its last upload"},
	{leat.ErrNoBackup, "\"leat backup list\" shows the times that a bucket can restore"},
	{kgo.ErrRecordTimeout, "increase --timeout to wait longer; \"leat cluster status\" shows whether the partitions have leaders"},
}

// hintOf returns the advice for err, or "" if there is none.
func hintOf(err error) string {
	if h, ok := errors.AsType[*cli.HintError](err); ok {
		return h.Hint
	}
	for _, h := range hints {
		if errors.Is(err, h.err) {
			return h.hint
		}
	}
	return ""
}

// annotate is short for adminclient.Annotate.
func annotate(err error, message, format string, args ...any) error {
	return adminclient.Annotate(err, message, format, args...)
}

// changeTracker is a client hook that records whether a command has sent a request that changes
// something. Brokers may still apply such a request after it has timed out.
type changeTracker struct{ sent atomic.Bool }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (c *changeTracker) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	switch kmsg.Key(key) {
	case kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions, kmsg.DeleteRecords, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs,
		kmsg.DeleteGroups, kmsg.OffsetCommit, kmsg.OffsetDelete, kmsg.CreateACLs, kmsg.DeleteACLs, kmsg.AlterClientQuotas,
		kmsg.AlterUserSCRAMCredentials, kmsg.AlterPartitionAssignments, kmsg.ElectLeaders, kmsg.UnregisterBroker, kmsg.AlterShareGroupOffsets:
		c.sent.Store(true)
	}
}

// explain adds to a timeout that the outcome is unknown, if a change was sent.
func (c *changeTracker) explain(err error) error {
	timedOut := waiting.IsTimeout(err) || errors.Is(err, kerr.RequestTimedOut)
	if !timedOut || !c.sent.Load() {
		return err
	}
	return fmt.Errorf("%w; the outcome is unknown: the change may have been applied, or may be applied later", err)
}
