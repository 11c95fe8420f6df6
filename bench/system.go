package bench

import "context"

// Topic is the name of the one topic that every benchmark uses.
const Topic = "bench"

// System describes a log under test.
type System struct {
	// Name is the value of the sub-benchmark's "system" key.
	Name string
	// Persistent is set if records survive closing and reopening the directory.
	Persistent bool
	// SlowToFill is set if writing a GiB takes minutes. Benchmarks that need a prefilled log skip
	// such systems.
	SlowToFill bool
	// Partitioned is set if the system honors Config.Partitions.
	Partitioned bool
	// Tails is set if a Consumer sees records as they are produced. Other systems are measured only
	// on previously written data.
	Tails bool
	// Open opens the log in a directory, and creates it with its topic when
	// the directory is empty.
	Open func(ctx context.Context, cfg Config) (Instance, error)
}

// Config configures an Instance.
type Config struct {
	// Dir is an existing data directory. In-memory systems leave it empty.
	Dir string
	// Partitions is the number of partitions of the topic, at least 1. It must
	// be the same each time a directory is opened.
	Partitions int
	// RecordBytes is the size of every value. Only the raw file, which has no
	// framing, needs it.
	RecordBytes int
	// RecycledBytes is how much the raw file writes beforehand, so that records overwrite existing
	// blocks. Other systems ignore it.
	RecycledBytes int64
	// Buffered makes the raw file write through the page cache. Other systems ignore it.
	Buffered bool
	// Key, if not nil, makes leat and JetStream encrypt their files.
	Key []byte
}

// Goal selects a Producer's tuning, in systems that support it.
type Goal int

const (
	// Throughput may delay a record briefly to batch it with others.
	Throughput Goal = iota
	// Latency sends a record immediately unless it is queued behind another request.
	Latency
)

// Instance is an open log with one topic. Its methods are not called concurrently, but the
// producers and consumers that they return may run concurrently. Close those before the instance.
type Instance interface {
	// NewProducer returns a producer tuned for goal.
	NewProducer(ctx context.Context, goal Goal) (Producer, error)
	// NewSyncProducer returns a producer tuned for latency and shared by the given number of
	// concurrent writers.
	NewSyncProducer(ctx context.Context, writers int) (SyncProducer, error)
	// NewConsumer returns a consumer of all partitions from their first record.
	NewConsumer(ctx context.Context) (Consumer, error)
	// Close stops the log and everything it started.
	Close() error
}

// Producer sends records asynchronously. It is used by one goroutine.
type Producer interface {
	// Send queues one record, blocking while the system's bounded buffer is full. A nil key means
	// no key. The caller must not modify either slice until Flush returns. The error may belong to
	// an earlier record.
	Send(ctx context.Context, key, value []byte) error
	// Flush waits until every sent record is acknowledged, or returns the first error.
	Flush(ctx context.Context) error
	// Close releases the producer. It does not flush.
	Close() error
}

// SyncProducer sends records and waits for each acknowledgement. SendSync is
// called concurrently, each writer in [0, writers) by at most one goroutine.
type SyncProducer interface {
	// SendSync sends a record and waits for its acknowledgement.
	SendSync(ctx context.Context, writer int, value []byte) error
	// Close releases the producer.
	Close() error
}

// Consumer reads all partitions in order, each from its first record. It is used
// by one goroutine.
type Consumer interface {
	// Poll waits for at least one record, calls visit with each available value, and returns the
	// count. A value is valid only during the call. A system that cannot tail returns io.EOF at the
	// end.
	Poll(ctx context.Context, visit func(value []byte)) (int, error)
	// Pause discards prefetched records and stops fetching until Resume, which continues after the
	// last record that Poll visited. This prevents prefetching while a benchmark produces with the
	// timer stopped.
	Pause(ctx context.Context) error
	Resume(ctx context.Context) error
	// Close releases the consumer.
	Close() error
}

// Systems returns every system, in the order of the columns in README.md.
func Systems() []System {
	return []System{
		leatLog(),
		leatAcksLeader(),
		jetStream(jetStreamDefault),
		jetStream(jetStreamFsync),
		jetStream(jetStreamTuned),
		kfakeInMemory(),
		kfakeSynced(),
		Disk(),
	}
}
