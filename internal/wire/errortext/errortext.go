// Package errortext words Kafka's error codes for people.
//
// franz-go describes a code with Kafka's generic text, which names one of the code's causes and is untrue for the
// others: INVALID_PARTITIONS is "Number of partitions is below 1." even if there are too many. This package puts the
// broker's message first, or else a text that holds for every cause, and the name of the code last.
package errortext

import (
	"cmp"
	"errors"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
)

// OfCode returns the error of a response's code and optional message, or nil if code is 0.
func OfCode(code int16, message *string) error {
	if message == nil {
		return Wrap(kerr.ErrorForCode(code), "")
	}
	return Wrap(kerr.ErrorForCode(code), *message)
}

// Wrap returns an error that matches err, and has none of Kafka's generic texts. message is the broker's explanation
// of the code in err, or "". Wrap returns nil if err is nil.
func Wrap(err error, message string) error {
	if err == nil {
		return nil
	}
	text := Reword(err.Error())
	code, hasCode := errors.AsType[*kerr.Error](err)
	if hasCode {
		message = ownWords(message, code)
	}
	switch {
	case message == "":
	case hasCode && strings.Contains(text, withName(meaning(code), code)):
		text = strings.Replace(text, withName(meaning(code), code), withName(message, code), 1)
	default:
		text += " (" + message + ")"
	}
	text = Reword(text) // the message may quote another broker
	if text == err.Error() {
		return err
	}
	return &worded{text, err}
}

type worded struct {
	text string
	err  error
}

func (e *worded) Error() string { return e.text }
func (e *worded) Unwrap() error { return e.err }

// ownWords returns what a broker's message adds to its code. Apache Kafka often sends the generic text as the message,
// and leat's errors may repeat the name of the code or of their package.
func ownWords(message string, code *kerr.Error) string {
	if strings.TrimSuffix(message, ".") == strings.TrimSuffix(code.Description, ".") {
		return ""
	}
	noise := strings.NewReplacer(code.Error(), meaning(code), code.Message+": ", "", "leat: ", "", "raftmeta: ", "")
	return strings.TrimSuffix(noise.Replace(message), ".")
}

// Reword replaces the generic texts in the text of an error. It also works on errors that franz-go has wrapped, and on
// those that an earlier release has stored or sent as text.
func Reword(text string) string { return generic().Replace(text) }

// codeMax is above the highest code that Kafka has assigned.
const codeMax = 255

var generic = sync.OnceValue(func() *strings.Replacer {
	var pairs []string
	for n := int16(1); n <= codeMax; n++ {
		code := kerr.TypedErrorForCode(n) // UNKNOWN_SERVER_ERROR for the codes that are not assigned
		pairs = append(pairs, code.Error(), withName(meaning(code), code))
	}
	return strings.NewReplacer(pairs...)
})

func withName(text string, code *kerr.Error) string { return text + " (" + code.Message + ")" }

func meaning(code *kerr.Error) string {
	return cmp.Or(meanings[code], "the broker refused the request")
}

// meanings has a text for the codes that an operator can meet. Each is true for all causes of its code.
var meanings = map[*kerr.Error]string{
	kerr.UnknownServerError:                 "the broker failed to handle the request; its log has the cause",
	kerr.OffsetOutOfRange:                   "the offset is outside the partition's range",
	kerr.CorruptMessage:                     "a batch is corrupt or invalid",
	kerr.UnknownTopicOrPartition:            "no such topic or partition",
	kerr.UnknownTopicID:                     "no topic has this id",
	kerr.LeaderNotAvailable:                 "the partition has no leader",
	kerr.NotLeaderForPartition:              "the broker does not lead the partition",
	kerr.RequestTimedOut:                    "the broker could not complete the request in time",
	kerr.MessageTooLarge:                    "the batch is larger than the broker accepts",
	kerr.CoordinatorLoadInProgress:          "the coordinator is still loading its state",
	kerr.CoordinatorNotAvailable:            "no coordinator is available",
	kerr.NotCoordinator:                     "another broker is the coordinator",
	kerr.InvalidTopicException:              "the topic's name is invalid, or the topic is internal",
	kerr.NotEnoughReplicas:                  "too few replicas are in sync",
	kerr.NotEnoughReplicasAfterAppend:       "the records were written to too few replicas",
	kerr.InvalidGroupID:                     "the group id is invalid",
	kerr.UnknownMemberID:                    "this client is not a member of the group",
	kerr.IllegalGeneration:                  "the group has rebalanced",
	kerr.RebalanceInProgress:                "the group's members are being reassigned",
	kerr.TopicAuthorizationFailed:           "this user lacks a permission on the topic",
	kerr.GroupAuthorizationFailed:           "this user lacks a permission on the group",
	kerr.ClusterAuthorizationFailed:         "this user lacks a permission on the cluster",
	kerr.TransactionalIDAuthorizationFailed: "this user lacks a permission on the transactional id",
	kerr.InvalidTimestamp:                   "a timestamp is outside the range that the topic accepts",
	kerr.UnsupportedSaslMechanism:           "the broker has not enabled this SASL mechanism",
	kerr.IllegalSaslState:                   "the broker did not expect this step of SASL",
	kerr.SaslAuthenticationFailed:           "the broker did not accept the credentials",
	kerr.UnsupportedVersion:                 "the broker's version does not support the request",
	kerr.TopicAlreadyExists:                 "the topic already exists",
	kerr.InvalidPartitions:                  "the broker does not accept this partition count",
	kerr.InvalidReplicationFactor:           "the broker does not accept this replication factor",
	kerr.InvalidReplicaAssignment:           "the broker does not accept this assignment of replicas",
	kerr.InvalidConfig:                      "the broker does not accept a property or its value",
	kerr.NotController:                      "the broker is not the controller",
	kerr.PolicyViolation:                    "a policy or limit of the broker forbids the request",
	kerr.InvalidProducerEpoch:               "the producer was fenced, or its transaction timed out",
	kerr.ProducerFenced:                     "the producer was fenced, or its transaction timed out",
	kerr.SecurityDisabled:                   "the broker has no authorizer",
	kerr.KafkaStorageError:                  "the broker cannot use its storage",
	kerr.NonEmptyGroup:                      "the group has members",
	kerr.GroupIDNotFound:                    "no such group",
	kerr.GroupMaxSizeReached:                "a limit on groups or their members is reached",
	kerr.GroupSubscribedToTopic:             "members of the group subscribe to the topic",
	kerr.TopicDeletionDisabled:              "the broker does not allow topics to be deleted",
	kerr.InvalidRecord:                      "the broker does not accept a record",
	kerr.UnstableOffsetCommit:               "an open transaction may change the group's offsets",
	kerr.ThrottlingQuotaExceeded:            "this client has exceeded its quota",
	kerr.ResourceNotFound:                   "no such object",
	kerr.BrokerIDNotRegistered:              "no broker has this id",
}
