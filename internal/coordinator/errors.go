package coordinator

import (
	"errors"
	"fmt"
)

// Sentinel errors, for use with errors.Is. Where Kafka has an error code, the message starts with
// its name, so that a listener can find its number. The package's error types carry the details and
// unwrap to these sentinels.
var (
	// ErrClosed means that the Coordinator is closed.
	ErrClosed = errors.New("coordinator is closed")
	// ErrNotCoordinator means that this node does not, or no longer does, coordinate the group.
	// Find the coordinator and retry there. Options.Logs returns it, wrapped, for a partition that
	// this node does not lead.
	ErrNotCoordinator = errors.New("NOT_COORDINATOR: this node does not coordinate the group")
	// ErrNotAvailable means that the group's partition could not be read or written. The outcome of
	// a write is unknown. The coordinator reloads the partition before it serves further requests.
	// Retry.
	ErrNotAvailable = errors.New("COORDINATOR_NOT_AVAILABLE: the group's partition cannot be read or written")
	// ErrUnknownMember means that the group has no such member: it left or its session expired. The
	// member must release its partitions and rejoin with epoch 0.
	ErrUnknownMember = errors.New("UNKNOWN_MEMBER_ID: the group has no such member")
	// ErrFencedMemberEpoch means that a heartbeat has the wrong member epoch. The member must
	// release its partitions and rejoin with epoch 0.
	ErrFencedMemberEpoch = errors.New("FENCED_MEMBER_EPOCH: the member epoch does not match")
	// ErrStaleMemberEpoch means that an offset fetch has the wrong member epoch, or that the member
	// has not owned the partitions since the epoch of a commit. Nothing was committed. If the
	// member still owns the partition, retry with the epoch from the last heartbeat.
	ErrStaleMemberEpoch = errors.New("STALE_MEMBER_EPOCH: the member epoch does not match")
	// ErrFencedInstance means that another member has taken over the group.instance.id. The member
	// must stop: two processes are using one instance id.
	ErrFencedInstance = errors.New("FENCED_INSTANCE_ID: another member has taken over the instance id")
	// ErrUnreleasedInstance means that another member still holds the group.instance.id, and has
	// neither left nor timed out.
	ErrUnreleasedInstance = errors.New("UNRELEASED_INSTANCE_ID: another member holds the instance id")
	// ErrGroupNotFound means that the group does not exist.
	ErrGroupNotFound = errors.New("GROUP_ID_NOT_FOUND: no such group")
	// ErrNonEmptyGroup means that the operation requires a group without members.
	ErrNonEmptyGroup = errors.New("NON_EMPTY_GROUP: the group has members")
	// ErrGroupMaxSize means that the size of the group, or the number of groups, has reached its
	// limit.
	ErrGroupMaxSize = errors.New("GROUP_MAX_SIZE_REACHED: limit reached")
	// ErrGroupSubscribedToTopic means that a topic's offsets cannot be deleted because members of
	// the group subscribe to it.
	ErrGroupSubscribedToTopic = errors.New("GROUP_SUBSCRIBED_TO_TOPIC: members subscribe to the topic")
	// ErrUnsupportedAssignor means that the server-side assignor is unknown.
	ErrUnsupportedAssignor = errors.New("UNSUPPORTED_ASSIGNOR: unknown server-side assignor")
	// ErrInvalidRegex means that a subscription's regular expression does not compile or is too
	// long or complex, or that the group has too many regular expressions.
	ErrInvalidRegex = errors.New("INVALID_REGULAR_EXPRESSION: invalid regular expression")
	// ErrIllegalGeneration means that a classic member sent the wrong generation. The member must
	// rejoin.
	ErrIllegalGeneration = errors.New("ILLEGAL_GENERATION: the generation does not match")
	// ErrRebalanceInProgress means that the classic group is rebalancing. The member should commit
	// its offsets and rejoin.
	ErrRebalanceInProgress = errors.New("REBALANCE_IN_PROGRESS: the group is rebalancing; rejoin")
	// ErrMemberIDRequired means that a new classic member must rejoin with the id in
	// MemberError.Member (KIP-394).
	ErrMemberIDRequired = errors.New("MEMBER_ID_REQUIRED: rejoin with the member id from this response")
	// ErrInconsistentProtocol means that the member is incompatible with the group: the protocol
	// types differ, no assignor is supported by all members, or KIP-848 and classic members cannot
	// be mixed.
	ErrInconsistentProtocol = errors.New("INCONSISTENT_GROUP_PROTOCOL: no protocol in common with the group")
	// ErrInvalidSessionTimeout means that a classic member's session timeout is not between
	// group.min.session.timeout.ms and group.max.session.timeout.ms.
	ErrInvalidSessionTimeout = errors.New("INVALID_SESSION_TIMEOUT: the session timeout is out of range")
	// ErrInvalidGroupID means that the group id of a classic request is empty or too long.
	ErrInvalidGroupID = errors.New("INVALID_GROUP_ID: the group id must be 1 to 32767 bytes")
	// ErrInvalidRequest means that a request field is invalid.
	ErrInvalidRequest = errors.New("INVALID_REQUEST: invalid field")
	// ErrUnknownTopicOrPartition means that the topic or partition does not exist.
	ErrUnknownTopicOrPartition = errors.New("UNKNOWN_TOPIC_OR_PARTITION: no such topic or partition")
	// ErrOffsetMetadataTooLarge means that a committed offset's metadata exceeds
	// offset.metadata.max.bytes.
	ErrOffsetMetadataTooLarge = errors.New("OFFSET_METADATA_TOO_LARGE: the metadata string is too long")
	// ErrUnstableOffset means that an open transaction may change the committed offset. Retry.
	ErrUnstableOffset = errors.New("UNSTABLE_OFFSET_COMMIT: an open transaction may change the offset")
	// ErrProducerEpoch means that another producer has taken over the transactional id.
	ErrProducerEpoch = errors.New("INVALID_PRODUCER_EPOCH: the producer was fenced by a newer one")
	// ErrTransactionEnded means that the producer's transaction has ended in the group's partition
	// since Producer.Ended was read. Read it again and verify that a new transaction is open.
	ErrTransactionEnded = errors.New("INVALID_TXN_STATE: the producer's transaction has ended")
	// ErrShareUnsupported means that share groups cannot be used, because there is no ShareOptions.Partitions.
	ErrShareUnsupported = errors.New("UNSUPPORTED_VERSION: share groups are not supported")
	// ErrCorrupt means that a record in the group's partition cannot be decoded.
	ErrCorrupt = errors.New("corrupt group record")
)

// MemberError is an error about one member. It unwraps to ErrUnknownMember, ErrFencedMemberEpoch,
// ErrStaleMemberEpoch, ErrFencedInstance or ErrUnreleasedInstance; in the classic protocol also to
// ErrIllegalGeneration, ErrRebalanceInProgress or ErrMemberIDRequired.
type MemberError struct {
	Group, Member string
	// InstanceID is the request's group.instance.id, if any.
	InstanceID string
	// Epoch is the request's member epoch or generation.
	Epoch int32
	// Current is the member epoch or generation that the coordinator expects, or -1 if the member
	// is unknown.
	Current int32
	// Err is the sentinel error.
	Err error
}

func (e *MemberError) Error() string {
	instance := ""
	if e.InstanceID != "" {
		instance = fmt.Sprintf(" (instance %q)", e.InstanceID)
	}
	return fmt.Sprintf("group %q, member %q%s, epoch %d, expected %d: %v",
		e.Group, e.Member, instance, e.Epoch, e.Current, e.Err)
}

func (e *MemberError) Unwrap() error { return e.Err }

// GroupError is an error about a group. It unwraps to ErrGroupNotFound, ErrNonEmptyGroup,
// ErrGroupMaxSize, ErrUnsupportedAssignor, ErrInvalidRegex, ErrInconsistentProtocol,
// ErrInvalidSessionTimeout or ErrInvalidGroupID.
type GroupError struct {
	Group string
	// State is the group's state.
	State State
	// Detail adds context, such as the limit or the unknown name.
	Detail string
	// Err is the sentinel error.
	Err error
}

func (e *GroupError) Error() string {
	detail := ""
	if e.Detail != "" {
		detail = ": " + e.Detail
	}
	return fmt.Sprintf("group %q (%s): %v%s", e.Group, e.State, e.Err, detail)
}

func (e *GroupError) Unwrap() error { return e.Err }

// RequestError identifies an invalid request field. It unwraps to ErrInvalidRequest.
type RequestError struct {
	// Field is the name of the struct field, and Rule the constraint that it violates.
	Field, Rule string
}

func (e *RequestError) Error() string {
	return fmt.Sprintf("%v: %s must be %s", ErrInvalidRequest, e.Field, e.Rule)
}

func (e *RequestError) Unwrap() error { return ErrInvalidRequest }

// OffsetError is an error about one partition's offset. It unwraps to ErrUnknownTopicOrPartition,
// ErrOffsetMetadataTooLarge, ErrInvalidRequest, ErrUnstableOffset or ErrGroupSubscribedToTopic; for
// a share group also to ErrNotAvailable.
type OffsetError struct {
	Group, Topic string
	Partition    int32
	// Detail adds context, such as the limit or the partition count.
	Detail string
	// Err is the sentinel error.
	Err error
}

func (e *OffsetError) Error() string {
	return fmt.Sprintf("group %q, topic %q, partition %d: %v: %s", e.Group, e.Topic, e.Partition, e.Err, e.Detail)
}

func (e *OffsetError) Unwrap() error { return e.Err }

// CorruptError identifies a record in a group partition that cannot be decoded. It unwraps to
// ErrCorrupt.
type CorruptError struct {
	// Key is the record's key.
	Key []byte
	// Detail describes which part is corrupt, and how.
	Detail string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%v: key %x: %s", ErrCorrupt, clip(e.Key, 64), e.Detail)
}

func (e *CorruptError) Unwrap() error { return ErrCorrupt }

func clip(b []byte, n int) []byte { return b[:min(len(b), n)] }
