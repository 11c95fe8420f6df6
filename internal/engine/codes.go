package engine

import (
	"errors"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/kafka"
)

// ErrorCode pairs an error with its Kafka error code.
type ErrorCode struct {
	Err  error
	Code kafka.Code
}

// TransactionCodes maps the transaction coordinator's errors to Kafka error codes.
var TransactionCodes = []ErrorCode{
	{txn.ErrNotCoordinator, kafka.NotCoordinator},
	{txn.ErrNotAvailable, kafka.CoordinatorNotAvailable},
	{txn.ErrClosed, kafka.CoordinatorNotAvailable},
	{txn.ErrConcurrent, kafka.ConcurrentTransactions},
	{txn.ErrProducerFenced, kafka.ProducerFenced},
	{txn.ErrIDMapping, kafka.InvalidProducerIDMapping},
	{txn.ErrState, kafka.InvalidTxnState},
	{txn.ErrTimeout, kafka.InvalidTransactionTimeout},
	{txn.ErrNotFound, kafka.TransactionalIDNotFound},
	{txn.ErrLimit, kafka.PolicyViolation},
	{txn.ErrPattern, kafka.InvalidRegularExpression},
	{txn.ErrInvalidRequest, kafka.InvalidRequest},
}

// MarkerError attaches to a marker's error the Kafka error code that other nodes recognize.
func MarkerError(err error) error {
	switch {
	case errors.Is(err, storetype.ErrInvalidProducerEpoch):
		return &kafka.Error{Code: kafka.InvalidProducerEpoch, Text: err.Error()}
	case errors.Is(err, storetype.ErrCoordinatorFenced):
		return &kafka.Error{Code: kafka.TransactionCoordinatorFenced, Text: err.Error()}
	}
	return err
}

// GroupCodes maps the group coordinator's errors to Kafka error codes.
var GroupCodes = []ErrorCode{
	{coordinator.ErrNotCoordinator, kafka.NotCoordinator},
	{coordinator.ErrNotAvailable, kafka.CoordinatorNotAvailable},
	{coordinator.ErrLate, kafka.CoordinatorNotAvailable},
	{coordinator.ErrClosed, kafka.CoordinatorNotAvailable},
	{coordinator.ErrUnknownMember, kafka.UnknownMemberID},
	{coordinator.ErrFencedMemberEpoch, kafka.FencedMemberEpoch},
	{coordinator.ErrStaleMemberEpoch, kafka.StaleMemberEpoch},
	{coordinator.ErrFencedInstance, kafka.FencedInstanceID},
	{coordinator.ErrUnreleasedInstance, kafka.UnreleasedInstanceID},
	{coordinator.ErrIllegalGeneration, kafka.IllegalGeneration},
	{coordinator.ErrRebalanceInProgress, kafka.RebalanceInProgress},
	{coordinator.ErrMemberIDRequired, kafka.MemberIDRequired},
	{coordinator.ErrInconsistentProtocol, kafka.InconsistentGroupProtocol},
	{coordinator.ErrInvalidSessionTimeout, kafka.InvalidSessionTimeout},
	{coordinator.ErrInvalidGroupID, kafka.InvalidGroupID},
	{coordinator.ErrGroupNotFound, kafka.GroupIDNotFound},
	{coordinator.ErrNonEmptyGroup, kafka.NonEmptyGroup},
	{coordinator.ErrGroupMaxSize, kafka.GroupMaxSizeReached},
	{coordinator.ErrGroupSubscribedToTopic, kafka.GroupSubscribedToTopic},
	{coordinator.ErrUnsupportedAssignor, kafka.UnsupportedAssignor},
	{coordinator.ErrInvalidRegex, kafka.InvalidRegularExpression},
	{coordinator.ErrUnknownTopicOrPartition, kafka.UnknownTopicOrPartition},
	{coordinator.ErrOffsetMetadataTooLarge, kafka.OffsetMetadataTooLarge},
	{coordinator.ErrUnstableOffset, kafka.UnstableOffsetCommit},
	{coordinator.ErrProducerEpoch, kafka.InvalidProducerEpoch},
	{coordinator.ErrTransactionEnded, kafka.InvalidTxnState},
	{coordinator.ErrInvalidRequest, kafka.InvalidRequest},
}
