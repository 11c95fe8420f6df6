package mirror

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

var (
	// ErrTargetChanged means that the target topic no longer has records that the mirror copied, because it was
	// deleted, recreated or restored. The partition is stopped until the mirror's group is reset.
	ErrTargetChanged = errors.New("target topic has lost copied records")
	// ErrTargetRetention means that the target does not keep records that the source keeps. In a [RecordError], the
	// partition is paused until the target's limit is raised. Otherwise the records are copied already, and
	// [Config.DeleteAfter] deletes nothing until the mirror's group is reset. See also [Config.IgnoreTargetRetention].
	ErrTargetRetention = errors.New("target retention is too short")
	// ErrDeletionsMissing is the error of [PartitionStatus.DeletionsMissing]. The partition is still copied.
	ErrDeletionsMissing = errors.New("target may keep keys that the source has deleted")
	// ErrNameInUse means that a mirror with another source or target has the same name, as on devices that were cloned
	// from one image. The partition is not copied.
	ErrNameInUse = errors.New("mirror name is in use")
	// ErrGroupAhead is returned by [Mirror.TranslateGroups] for a group that keeps later offsets on the target.
	ErrGroupAhead = errors.New("group is further ahead on the target")
	// ErrNotCopied is returned by [Mirror.TranslateGroups] for a group that is ahead of the mirror.
	ErrNotCopied = errors.New("offset has not been copied")
	// ErrRunning is returned by a second concurrent call of [Mirror.Run].
	ErrRunning = errors.New("mirror: already running")
)

var errNotInStream = errors.New("it does not continue its event stream in the target; both Logs have changed that stream, or the source was restored")

// RecordError means that a partition is paused before a record that the target rejects or would not keep, or for which
// [Config.Map] fails. The mirror keeps retrying that record.
type RecordError struct {
	Topic     string // in the source
	Partition int32
	Offset    leat.Offset
	Err       error
}

// Error implements error.
func (e *RecordError) Error() string {
	return fmt.Sprintf("record %s/%d@%d cannot be copied: %v", e.Topic, e.Partition, e.Offset, e.Err)
}

// Unwrap returns the cause.
func (e *RecordError) Unwrap() error { return e.Err }

// deletionsMissingError returns ErrDeletionsMissing for a source partition.
func deletionsMissingError(mirror string, tp base.TopicPartition, target string) error {
	return fmt.Errorf("%w: topic %q partition %d was compacted, recreated or restored before it was copied; "+
		"delete the target topic %q, and reset group %q to the earliest offset", ErrDeletionsMissing, tp.Topic, tp.Partition, target, mirrorstate.SourcePrefix+mirror)
}

// checkpointError means that the target has rejected the checkpoint of one of its topics.
type checkpointError struct {
	topic string
	err   error
}

func (e *checkpointError) Error() string { return fmt.Sprintf("topic %q: %v", e.topic, e.err) }
func (e *checkpointError) Unwrap() error { return e.err }

// settingError is a conflict between the mirror's settings and its topics.
type settingError string

func (e settingError) Error() string { return string(e) }

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// isRejection reports whether the target has rejected a batch because of a record in it.
func isRejection(err error) bool {
	return isAny(err, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidTimestamp, kerr.InvalidRecord, kerr.CorruptMessage)
}

// needsOperator reports whether retries alone will not end an error.
func needsOperator(err error) bool {
	return errors.As(err, new(*RecordError)) || errors.As(err, new(settingError)) || isAny(err, ErrTargetChanged, ErrTargetRetention, ErrNameInUse,
		kerr.SaslAuthenticationFailed, kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.TransactionalIDAuthorizationFailed, kerr.InvalidTopicException, kerr.PolicyViolation, kerr.InvalidConfig)
}

// isLasting reports whether frequent retries are in vain. A survey finds that a full disk has free space again.
func isLasting(err error) bool { return needsOperator(err) || errors.Is(err, leat.ErrDiskFull) }

// reasonOf returns the part of an error whose change deserves a new log line. It is the same for all partitions.
func reasonOf(err error) string {
	if record, ok := errors.AsType[*RecordError](err); ok {
		return fmt.Sprint(record.Offset)
	}
	if !needsOperator(err) {
		return ""
	}
	if setting, ok := errors.AsType[settingError](err); ok {
		return setting.Error()
	}
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Message
	}
	for _, reason := range []error{ErrTargetRetention, ErrNameInUse} {
		if errors.Is(err, reason) {
			return reason.Error()
		}
	}
	return ErrTargetChanged.Error()
}
