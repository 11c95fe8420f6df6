// Package errortable has the names under which errors cross a connection: their Kafka error codes, which nodes also
// use among themselves, and their names in the protocol of a dialed Log. To send a new error, add a row.
//
// Released codes and names must not change. An error type whose fields a dialed Log needs is also listed in
// typedErrors of package dial/protocol.
package errortable

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/produce"
)

// A Row has the names of a sentinel error.
type Row struct {
	Err error
	// Code is noCode if Kafka has none, or if the listener derives it from the error's type.
	Code kafkatype.Code
	// Name is "" if a dialed Log needs only the error's text.
	Name string
}

const noCode = kafkatype.None

// A Section is a part of the table. If several of its rows match, the first applies.
type Section []Row

// CodeOf returns the Kafka error code for err from the first of the sections that has one.
func CodeOf(err error, sections ...Section) (code kafkatype.Code, found bool) {
	for _, section := range sections {
		for _, row := range section {
			if row.Code != noCode && errors.Is(err, row.Err) {
				return row.Code, true
			}
		}
	}
	return noCode, false
}

// ErrorOf returns the section's error for a Kafka error code, or nil.
func (s Section) ErrorOf(code kafkatype.Code) error {
	for _, row := range s {
		if row.Code != noCode && row.Code == code {
			return row.Err
		}
	}
	return nil
}

// ByName returns the errors that keep their identity on their way to a dialed Log. The caller owns the map.
func ByName() map[string]error {
	all := make(map[string]error)
	for _, row := range slices.Concat(Batches, Store, Groups, Transactions, Log) {
		if row.Name != "" {
			all[row.Name] = row.Err
		}
	}
	return all
}

// Batches has the reasons to reject a produced batch. Their codes apply only to Produce.
var Batches = Section{
	{recordbatch.ErrCorrupt, kafkatype.CorruptMessage, ""},
	{recordbatch.ErrUnsupportedMagic, kafkatype.UnsupportedForMessageFormat, ""},
	{recordbatch.ErrUnsupportedCodec, kafkatype.UnsupportedCompressionType, ""},
	{recordbatch.ErrInvalidRecord, kafkatype.InvalidRecord, ""},
	{recordbatch.ErrInvalidTimestamp, kafkatype.InvalidTimestamp, ""},
	{recordbatch.ErrTooLarge, kafkatype.MessageTooLarge, ""},
	{recordbatch.ErrDecompressedTooLarge, kafkatype.MessageTooLarge, ""},
	{storetype.ErrOutOfOrderSequence, kafkatype.OutOfOrderSequenceNumber, "sequence"},
	{storetype.ErrInvalidProducerEpoch, kafkatype.InvalidProducerEpoch, "producer-epoch"},
	{storetype.ErrInvalidTransactionState, kafkatype.InvalidTxnState, ""},
	{storetype.ErrTransactionEnded, kafkatype.InvalidTxnState, ""},
}

// Store has the other errors of the store.
var Store = Section{
	{storetype.ErrPartitionDropped, kafkatype.UnknownTopicOrPartition, "dropped"},
	{storetype.ErrShardImporting, kafkatype.ReplicaNotAvailable, ""}, // transient, on a follower
	{storetype.ErrDiskFull, kafkatype.StorageError, "disk-full"},
	{storetype.ErrFailed, kafkatype.StorageError, "failed"},
	{storetype.ErrCorrupt, kafkatype.StorageError, "corrupt"},
	{storetype.ErrClosed, kafkatype.StorageError, ""},
	{storetype.ErrRemote, kafkatype.StorageError, "bucket"},
}

// Groups has the errors of the group coordinator.
var Groups = Section{
	{coordinator.ErrNotCoordinator, kafkatype.NotCoordinator, "not-coordinator"},
	{coordinator.ErrNotAvailable, kafkatype.CoordinatorNotAvailable, "group-unavailable"},
	{coordinator.ErrLate, kafkatype.CoordinatorNotAvailable, ""},
	{coordinator.ErrClosed, kafkatype.CoordinatorNotAvailable, ""},
	{coordinator.ErrUnknownMember, kafkatype.UnknownMemberID, "unknown-member"},
	{coordinator.ErrFencedMemberEpoch, kafkatype.FencedMemberEpoch, "fenced-member"},
	{coordinator.ErrStaleMemberEpoch, kafkatype.StaleMemberEpoch, "stale-member"},
	{coordinator.ErrFencedInstance, kafkatype.FencedInstanceID, "fenced-instance"},
	{coordinator.ErrUnreleasedInstance, kafkatype.UnreleasedInstanceID, "unreleased-instance"},
	{coordinator.ErrIllegalGeneration, kafkatype.IllegalGeneration, ""},
	{coordinator.ErrRebalanceInProgress, kafkatype.RebalanceInProgress, ""},
	{coordinator.ErrMemberIDRequired, kafkatype.MemberIDRequired, ""},
	{coordinator.ErrInconsistentProtocol, kafkatype.InconsistentGroupProtocol, ""},
	{coordinator.ErrInvalidSessionTimeout, kafkatype.InvalidSessionTimeout, ""},
	{coordinator.ErrInvalidGroupID, kafkatype.InvalidGroupID, ""},
	{coordinator.ErrGroupNotFound, kafkatype.GroupIDNotFound, "unknown-group"},
	{coordinator.ErrNonEmptyGroup, kafkatype.NonEmptyGroup, "group-not-empty"},
	{coordinator.ErrGroupMaxSize, kafkatype.GroupMaxSizeReached, "group-full"},
	{coordinator.ErrGroupSubscribedToTopic, kafkatype.GroupSubscribedToTopic, "group-subscribed"},
	{coordinator.ErrUnsupportedAssignor, kafkatype.UnsupportedAssignor, ""},
	{coordinator.ErrInvalidRegex, kafkatype.InvalidRegularExpression, ""},
	{coordinator.ErrUnknownTopicOrPartition, kafkatype.UnknownTopicOrPartition, "group-unknown-topic"},
	{coordinator.ErrOffsetMetadataTooLarge, kafkatype.OffsetMetadataTooLarge, "offset-metadata"},
	{coordinator.ErrUnstableOffset, kafkatype.UnstableOffsetCommit, "unstable-offset"},
	{coordinator.ErrProducerEpoch, kafkatype.InvalidProducerEpoch, ""},
	{coordinator.ErrTransactionEnded, kafkatype.InvalidTxnState, ""},
	{coordinator.ErrInvalidRequest, kafkatype.InvalidRequest, ""},
}

// Transactions has the errors of the transaction coordinator.
var Transactions = Section{
	{txn.ErrNotCoordinator, kafkatype.NotCoordinator, ""},
	{txn.ErrNotAvailable, kafkatype.CoordinatorNotAvailable, ""},
	{txn.ErrClosed, kafkatype.CoordinatorNotAvailable, ""},
	{txn.ErrConcurrent, kafkatype.ConcurrentTransactions, ""},
	{txn.ErrProducerFenced, kafkatype.ProducerFenced, ""},
	{txn.ErrIDMapping, kafkatype.InvalidProducerIDMapping, ""},
	{txn.ErrState, kafkatype.InvalidTxnState, ""},
	{txn.ErrTimeout, kafkatype.InvalidTransactionTimeout, ""},
	{txn.ErrNotFound, kafkatype.TransactionalIDNotFound, ""},
	{txn.ErrLimit, kafkatype.PolicyViolation, ""},
	{txn.ErrPattern, kafkatype.InvalidRegularExpression, ""},
	{txn.ErrInvalidRequest, kafkatype.InvalidRequest, ""},
}

// Log has the remaining errors.
var Log = Section{
	{engine.ErrUnknownTopic, kafkatype.UnknownTopicOrPartition, "unknown-topic"},
	{engine.ErrUnknownPartition, kafkatype.UnknownTopicOrPartition, "unknown-partition"},
	{engine.ErrTopicDeleted, kafkatype.UnknownTopicOrPartition, "topic-deleted"},
	{engine.ErrTopicExists, kafkatype.TopicAlreadyExists, "topic-exists"},
	{engine.ErrTooFewNodes, kafkatype.InvalidReplicationFactor, "too-few-nodes"},
	{engine.ErrNotEnoughReplicas, kafkatype.NotEnoughReplicas, "not-enough-replicas"},
	{engine.ErrOffsetOutOfRange, kafkatype.OffsetOutOfRange, "out-of-range"},
	{produce.ErrRecordTooLarge, kafkatype.MessageTooLarge, "too-large"},
	{engine.ErrInvalidRecord, kafkatype.InvalidRecord, "invalid-record"},
	{coordinator.ErrShareUnsupported, kafkatype.UnsupportedVersion, ""},
	{jobadmin.ErrJobState, kafkatype.InvalidRecordState, "job-state"},
	{jobadmin.ErrActionLimit, kafkatype.InvalidRecordState, ""},
	{schedule.ErrUnknownSchedule, kafkatype.ResourceNotFound, "unknown-schedule"},
	{engine.ErrReadOnly, kafkatype.PolicyViolation, "read-only"},
	{engine.ErrClosed, kafkatype.StorageError, ""}, // no name, because the dialed Log itself is open
	{errors.ErrUnsupported, noCode, "unsupported"},
	{context.Canceled, noCode, "canceled"},
	{context.DeadlineExceeded, noCode, "deadline"},
	{engine.ErrDenied, noCode, "denied"},
	{engine.ErrUnavailable, noCode, "unavailable"},
	{engine.ErrOutcomeUnknown, noCode, "outcome-unknown"},
	{engine.ErrNoTransactions, noCode, "no-transactions"},
	{engine.ErrNoQueues, noCode, "no-queues"},
	{engine.ErrNoQuorum, noCode, "no-quorum"},
	{engine.ErrNotReady, noCode, "not-ready"},
	{engine.ErrForeignDirectory, noCode, "foreign"},
	{engine.ErrInvalidConfig, noCode, "invalid-config"},
	{engine.ErrInvalidName, noCode, "invalid-name"},
	{storetype.ErrRowChanged, noCode, "row-changed"},
	{storetype.ErrNoRows, noCode, "no-rows"},
	{storetype.ErrRowViewOld, noCode, "view-old"},
	{sharetype.ErrNoState, noCode, "no-share-state"},
	{queue.ErrInvalidAck, noCode, "invalid-ack"},
	{queue.ErrNotAcquired, noCode, "not-acquired"},
	{queue.ErrHeld, noCode, "held"},
}
