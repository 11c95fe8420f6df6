package kafkatype

import (
	"context"
	"errors"
	"fmt"
)

// Code is a Kafka protocol error code. Only the codes that leat uses have constants.
type Code int16

// AboutLeader reports whether a response with this code includes the current leader.
func (code Code) AboutLeader() bool {
	return code == NotLeaderOrFollower || code == FencedLeaderEpoch
}

// Error codes, named as in Kafka.
const (
	UnknownServerError           Code = -1
	None                         Code = 0
	OffsetOutOfRange             Code = 1
	CorruptMessage               Code = 2
	UnknownTopicOrPartition      Code = 3
	LeaderNotAvailable           Code = 5
	NotLeaderOrFollower          Code = 6
	RequestTimedOut              Code = 7
	ReplicaNotAvailable          Code = 9
	MessageTooLarge              Code = 10
	OffsetMetadataTooLarge       Code = 12
	CoordinatorLoadInProgress    Code = 14
	CoordinatorNotAvailable      Code = 15
	NotCoordinator               Code = 16
	InvalidTopic                 Code = 17
	NotEnoughReplicas            Code = 19
	InvalidRequiredAcks          Code = 21
	IllegalGeneration            Code = 22
	InconsistentGroupProtocol    Code = 23
	InvalidGroupID               Code = 24
	UnknownMemberID              Code = 25
	InvalidSessionTimeout        Code = 26
	RebalanceInProgress          Code = 27
	TopicAuthorizationFailed     Code = 29
	GroupAuthorizationFailed     Code = 30
	ClusterAuthorizationFailed   Code = 31
	InvalidTimestamp             Code = 32
	UnsupportedSASLMechanism     Code = 33
	IllegalSASLState             Code = 34
	UnsupportedVersion           Code = 35
	TopicAlreadyExists           Code = 36
	InvalidPartitions            Code = 37
	InvalidReplicationFactor     Code = 38
	InvalidReplicaAssignment     Code = 39
	InvalidConfig                Code = 40
	InvalidRequest               Code = 42
	UnsupportedForMessageFormat  Code = 43
	PolicyViolation              Code = 44
	OutOfOrderSequenceNumber     Code = 45
	InvalidProducerEpoch         Code = 47
	InvalidTxnState              Code = 48
	InvalidProducerIDMapping     Code = 49
	InvalidTransactionTimeout    Code = 50
	ConcurrentTransactions       Code = 51
	TransactionCoordinatorFenced Code = 52
	TransactionalIDAuthorization Code = 53
	SecurityDisabled             Code = 54
	OperationNotAttempted        Code = 55
	StorageError                 Code = 56
	SASLAuthenticationFailed     Code = 58
	NonEmptyGroup                Code = 68
	GroupIDNotFound              Code = 69
	FetchSessionIDNotFound       Code = 70
	InvalidFetchSessionEpoch     Code = 71
	ListenerNotFound             Code = 72
	TopicDeletionDisabled        Code = 73
	FencedLeaderEpoch            Code = 74
	UnknownLeaderEpoch           Code = 75
	UnsupportedCompressionType   Code = 76
	MemberIDRequired             Code = 79
	PreferredLeaderNotAvailable  Code = 80
	GroupMaxSizeReached          Code = 81
	FencedInstanceID             Code = 82
	ElectionNotNeeded            Code = 84
	NoReassignmentInProgress     Code = 85
	GroupSubscribedToTopic       Code = 86
	InvalidRecord                Code = 87
	UnstableOffsetCommit         Code = 88
	ThrottlingQuotaExceeded      Code = 89
	ProducerFenced               Code = 90
	ResourceNotFound             Code = 91
	DuplicateResource            Code = 92
	UnacceptableCredential       Code = 93
	UnknownTopicID               Code = 100
	BrokerIDNotRegistered        Code = 102
	InconsistentTopicID          Code = 103
	TransactionalIDNotFound      Code = 105
	FetchSessionTopicIDError     Code = 106
	FencedMemberEpoch            Code = 110
	UnreleasedInstanceID         Code = 111
	UnsupportedAssignor          Code = 112
	StaleMemberEpoch             Code = 113
	MismatchedEndpointType       Code = 114
	UnsupportedEndpointType      Code = 115
	TransactionAbortable         Code = 120
	InvalidRecordState           Code = 121
	ShareSessionNotFound         Code = 122
	InvalidShareSessionEpoch     Code = 123
	InvalidRegularExpression     Code = 128
	ShareSessionLimitReached     Code = 133
)

// Backend errors that map to a specific Kafka error code.
var (
	// ErrNotLeader means that another node leads the partition; see [NotLeaderError].
	ErrNotLeader = errors.New("NOT_LEADER_OR_FOLLOWER: another node leads the partition")
	// ErrLeaderNotAvailable means that the partition has no leader, for example after a node
	// failure.
	ErrLeaderNotAvailable = errors.New("LEADER_NOT_AVAILABLE: the partition currently has no leader")
	// ErrFencedLeaderEpoch means that a leader epoch is older than the current epoch, and
	// ErrUnknownLeaderEpoch that it is newer than any this node knows (KIP-320).
	ErrFencedLeaderEpoch  = errors.New("FENCED_LEADER_EPOCH: the leader epoch is older than the partition's")
	ErrUnknownLeaderEpoch = errors.New("UNKNOWN_LEADER_EPOCH: the leader epoch is not yet known to this node")
	// ErrNotEnoughReplicas means that fewer replicas are reachable than min.insync.replicas or a
	// quorum requires. Nothing was stored.
	ErrNotEnoughReplicas = errors.New("NOT_ENOUGH_REPLICAS: too few replicas are in sync")
	// ErrNotCoordinator means that another node coordinates the group.
	ErrNotCoordinator = errors.New("NOT_COORDINATOR: another node coordinates the group")
	// ErrCoordinatorLoading means that this node is still loading the group's state.
	ErrCoordinatorLoading = errors.New("COORDINATOR_LOAD_IN_PROGRESS: the coordinator is loading the group's state")
	// ErrCoordinatorNotAvailable means that the group currently has no coordinator.
	ErrCoordinatorNotAvailable = errors.New("COORDINATOR_NOT_AVAILABLE: the group currently has no coordinator")
)

// Error is an error with an explicit Kafka error code, for conditions that have no sentinel error.
type Error struct {
	Code Code
	Text string // message sent to the client
}

// Error returns e.Text.
func (e *Error) Error() string { return e.Text }

// Errorf returns an *Error with a formatted message.
func Errorf(code Code, format string, args ...any) error {
	return &Error{code, fmt.Sprintf(format, args...)}
}

// NotLeaderError reports a partition's leader as known to this node. It matches [ErrNotLeader].
type NotLeaderError struct {
	// Leader is the leader's node ID or NoNode. Epoch is its leader epoch or -1.
	Leader, Epoch int32
}

// Error returns a message that names the leader.
func (e *NotLeaderError) Error() string {
	if e.Leader == NoNode {
		return "NOT_LEADER_OR_FOLLOWER: the partition currently has no leader"
	}
	return fmt.Sprintf("NOT_LEADER_OR_FOLLOWER: node %d leads the partition, in epoch %d", e.Leader, e.Epoch)
}

// Is reports whether target is [ErrNotLeader].
func (e *NotLeaderError) Is(target error) bool { return target == ErrNotLeader }

// codes maps sentinel errors to Kafka error codes.
var codes = []struct {
	err  error
	code Code
}{
	{ErrNotLeader, NotLeaderOrFollower},
	{ErrLeaderNotAvailable, LeaderNotAvailable},
	{ErrFencedLeaderEpoch, FencedLeaderEpoch},
	{ErrUnknownLeaderEpoch, UnknownLeaderEpoch},
	{ErrNotEnoughReplicas, NotEnoughReplicas},
	{ErrNotCoordinator, NotCoordinator},
	{ErrCoordinatorLoading, CoordinatorLoadInProgress},
	{ErrCoordinatorNotAvailable, CoordinatorNotAvailable},
	{context.DeadlineExceeded, RequestTimedOut},
	{context.Canceled, RequestTimedOut},
}

// CodeOf returns the Kafka error code for err, and whether this package knows the error. The code
// for nil is None.
func CodeOf(err error) (code Code, known bool) {
	if err == nil {
		return None, true
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code, true
	}
	for i := range codes {
		if errors.Is(err, codes[i].err) {
			return codes[i].code, true
		}
	}
	return UnknownServerError, false
}
