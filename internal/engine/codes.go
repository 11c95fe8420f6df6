package engine

import (
	"errors"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
)

// ErrorCode is Kafka's code of an error.
type ErrorCode struct {
	Err  error
	Code kafka.Code
}

// TransactionCodes are those of the coordinator of transactions.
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

// MarkerError gives an error of a marker the code by which other nodes know it.
func MarkerError(err error) error {
	switch {
	case errors.Is(err, store.ErrInvalidProducerEpoch):
		return &kafka.Error{Code: kafka.InvalidProducerEpoch, Text: err.Error()}
	case errors.Is(err, store.ErrCoordinatorFenced):
		return &kafka.Error{Code: kafka.TransactionCoordinatorFenced, Text: err.Error()}
	}
	return err
}

// GroupCodes are those of the group coordinator.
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
