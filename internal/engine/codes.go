package engine

import (
	"errors"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// ErrorCode pairs an error with its Kafka error code.
type ErrorCode struct {
	Err  error
	Code kafkatype.Code
}

// TransactionCodes maps the transaction coordinator's errors to Kafka error codes.
var TransactionCodes = []ErrorCode{
	{txn.ErrNotCoordinator, kafkatype.NotCoordinator},
	{txn.ErrNotAvailable, kafkatype.CoordinatorNotAvailable},
	{txn.ErrClosed, kafkatype.CoordinatorNotAvailable},
	{txn.ErrConcurrent, kafkatype.ConcurrentTransactions},
	{txn.ErrProducerFenced, kafkatype.ProducerFenced},
	{txn.ErrIDMapping, kafkatype.InvalidProducerIDMapping},
	{txn.ErrState, kafkatype.InvalidTxnState},
	{txn.ErrTimeout, kafkatype.InvalidTransactionTimeout},
	{txn.ErrNotFound, kafkatype.TransactionalIDNotFound},
	{txn.ErrLimit, kafkatype.PolicyViolation},
	{txn.ErrPattern, kafkatype.InvalidRegularExpression},
	{txn.ErrInvalidRequest, kafkatype.InvalidRequest},
}

// MarkerError attaches to a marker's error the Kafka error code that other nodes recognize.
func MarkerError(err error) error {
	switch {
	case errors.Is(err, storetype.ErrInvalidProducerEpoch):
		return &kafkatype.Error{Code: kafkatype.InvalidProducerEpoch, Text: err.Error()}
	case errors.Is(err, storetype.ErrCoordinatorFenced):
		return &kafkatype.Error{Code: kafkatype.TransactionCoordinatorFenced, Text: err.Error()}
	}
	return err
}

// GroupCodes maps the group coordinator's errors to Kafka error codes.
var GroupCodes = []ErrorCode{
	{coordinator.ErrNotCoordinator, kafkatype.NotCoordinator},
	{coordinator.ErrNotAvailable, kafkatype.CoordinatorNotAvailable},
	{coordinator.ErrLate, kafkatype.CoordinatorNotAvailable},
	{coordinator.ErrClosed, kafkatype.CoordinatorNotAvailable},
	{coordinator.ErrUnknownMember, kafkatype.UnknownMemberID},
	{coordinator.ErrFencedMemberEpoch, kafkatype.FencedMemberEpoch},
	{coordinator.ErrStaleMemberEpoch, kafkatype.StaleMemberEpoch},
	{coordinator.ErrFencedInstance, kafkatype.FencedInstanceID},
	{coordinator.ErrUnreleasedInstance, kafkatype.UnreleasedInstanceID},
	{coordinator.ErrIllegalGeneration, kafkatype.IllegalGeneration},
	{coordinator.ErrRebalanceInProgress, kafkatype.RebalanceInProgress},
	{coordinator.ErrMemberIDRequired, kafkatype.MemberIDRequired},
	{coordinator.ErrInconsistentProtocol, kafkatype.InconsistentGroupProtocol},
	{coordinator.ErrInvalidSessionTimeout, kafkatype.InvalidSessionTimeout},
	{coordinator.ErrInvalidGroupID, kafkatype.InvalidGroupID},
	{coordinator.ErrGroupNotFound, kafkatype.GroupIDNotFound},
	{coordinator.ErrNonEmptyGroup, kafkatype.NonEmptyGroup},
	{coordinator.ErrGroupMaxSize, kafkatype.GroupMaxSizeReached},
	{coordinator.ErrGroupSubscribedToTopic, kafkatype.GroupSubscribedToTopic},
	{coordinator.ErrUnsupportedAssignor, kafkatype.UnsupportedAssignor},
	{coordinator.ErrInvalidRegex, kafkatype.InvalidRegularExpression},
	{coordinator.ErrUnknownTopicOrPartition, kafkatype.UnknownTopicOrPartition},
	{coordinator.ErrOffsetMetadataTooLarge, kafkatype.OffsetMetadataTooLarge},
	{coordinator.ErrUnstableOffset, kafkatype.UnstableOffsetCommit},
	{coordinator.ErrProducerEpoch, kafkatype.InvalidProducerEpoch},
	{coordinator.ErrTransactionEnded, kafkatype.InvalidTxnState},
	{coordinator.ErrInvalidRequest, kafkatype.InvalidRequest},
}
