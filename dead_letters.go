package leat

import (
	"context"
	"errors"
)

// The headers of a dead letter (KIP-1191). Numbers are decimal. If the job has such headers itself, its dead
// letter has them with the prefix "__dlq.errors.original.", which [Log.Redrive] removes again.
const (
	// DeadLetterTopicHeader, DeadLetterPartitionHeader and DeadLetterOffsetHeader locate the job.
	DeadLetterTopicHeader     = "__dlq.errors.topic"
	DeadLetterPartitionHeader = "__dlq.errors.partition"
	DeadLetterOffsetHeader    = "__dlq.errors.offset"
	// DeadLetterGroupHeader names the queue, or the group of [Log.Process].
	DeadLetterGroupHeader = "__dlq.errors.group"
	// DeadLetterAttemptsHeader is the number of attempts.
	DeadLetterAttemptsHeader = "__dlq.errors.delivery.count"
	// DeadLetterErrorHeader is the job's last error, truncated to 256 bytes.
	DeadLetterErrorHeader = "__dlq.errors.message"
)

// Redrive sends the dead letters of a group's queue back to their partitions, and returns their number.
// It covers the dead letters that are in the topic when it reaches their partition. Each is sent exactly
// once, even if calls are concurrent or interrupted; it stays in the dead letter topic until retention
// removes it.
//
// A redriven job is a new record with a new offset, and starts at attempt 1. It has the header
// leat-only-group, which [Job] omits, so the topic's other queues skip it. Consumers and consumer groups see
// it, and in a compacted topic it replaces the newer records of its key.
//
// Redrive permanently skips dead letters without a copy of their record, and those from a table, whose row
// they would overwrite. Two kinds stay for a later call, while Redrive sends the others and returns an error:
// [ErrRecordTooLarge] for one that exceeds its topic's MaxMessageBytes, and [ErrUnknownPartition] for one from a
// partition that the queue does not read, as after the queue or the topic was recreated and before a worker
// has started. To discard them, delete their records from the dead letter topic.
//
// Redrive also returns [ErrUnknownGroup], [ErrNoQueues] or an error of [Log.Update], along with the number sent.
// After [ErrOutcomeUnknown], that number excludes one transaction, which may have committed. If it has not, calls
// skip its dead letters until it is aborted, which in a cluster can take its timeout of 10 seconds.
func (l *Log) Redrive(ctx context.Context, group string) (sent int, err error) {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return 0, err
	}
	defer l.end()
	sent, err = l.deadLetters.Redrive(ctx, group, func(string, []string) error { return nil })
	return sent, public(err)
}

func isTooLarge(err error) bool {
	var tx *TxTooLargeError
	return errors.Is(err, ErrRecordTooLarge) || errors.As(err, &tx)
}
