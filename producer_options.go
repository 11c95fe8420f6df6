package leat

import (
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topicconfig"
)

// Acks determines when a producer considers a record acknowledged.
type Acks int8

const (
	// AcksAll waits until the record is fsynced, in a cluster by a quorum (acks=all). It is the
	// default.
	AcksAll Acks = iota
	// AcksLeader waits until the record has an offset and has been handed to storage, but not for
	// the fsync (acks=1). A process or machine crash may lose the record. In a cluster it is the
	// same as AcksAll.
	AcksLeader
	// AcksNone acknowledges a record as soon as it is buffered, without reporting its offset
	// (acks=0).
	AcksNone
)

// ProducerOption configures a [Producer].
type ProducerOption func(*producerConfig)

type producerConfig struct {
	acks            Acks
	compression     Compression
	level           int
	linger          time.Duration
	batchBytes      int
	bufferBytes     int64
	nonBlocking     bool
	partitioner     Partitioner // nil: KeyPartitioner
	idempotent      bool
	deliveryTimeout time.Duration
}

const (
	defaultBatchBytes      = 1 << 20
	batchBytesMax          = topicconfig.MessageBytesMax
	defaultBufferBytes     = 32 << 20
	bufferBytesMin         = 64 << 10
	defaultDeliveryTimeout = 2 * time.Minute
)

func defaultProducerConfig() producerConfig {
	return producerConfig{
		batchBytes:      defaultBatchBytes,
		bufferBytes:     defaultBufferBytes,
		idempotent:      true,
		compression:     Uncompressed,
		deliveryTimeout: defaultDeliveryTimeout,
	}
}

// WithAcks sets the acknowledgement level (acks). Default AcksAll.
func WithAcks(a Acks) ProducerOption { return func(c *producerConfig) { c.acks = a } }

// WithCompression sets the codec for batches (compression.type). Default Uncompressed. A topic's
// Compression takes precedence unless it is ProducerCompression.
func WithCompression(codec Compression) ProducerOption {
	return func(c *producerConfig) { c.compression = codec }
}

// WithCompressionLevel sets the compression level: 1 to 9 for gzip and lz4, 1 to 22 for zstd
// (compression.zstd.level and similar). The default, 0, uses the codec's default level.
func WithCompressionLevel(level int) ProducerOption {
	return func(c *producerConfig) { c.level = level }
}

// WithLinger lets asynchronously produced records wait up to d, at most one hour, for their batch
// to fill (linger.ms). With the default of 0, a record is sent immediately if no write is in
// flight, and is batched otherwise. ProduceSync and Flush do not linger.
func WithLinger(d time.Duration) ProducerOption { return func(c *producerConfig) { c.linger = d } }

// WithBatchBytes sets the maximum uncompressed batch size (batch.size), from 1 byte, which gives
// each record its own batch, to 256 MiB. Default 1 MiB. The topic's MaxMessageBytes also applies.
func WithBatchBytes(n int) ProducerOption { return func(c *producerConfig) { c.batchBytes = n } }

// WithBufferBytes limits the total size of records that are not yet stored (buffer.memory) and,
// separately, of stored records whose callbacks have not run. Default 32 MiB, minimum 64 KiB. Each
// record must fit in the buffer. Records for an unavailable partition occupy the buffer until they
// are stored or fail.
func WithBufferBytes(n int64) ProducerOption { return func(c *producerConfig) { c.bufferBytes = n } }

// WithNonBlocking makes records fail with [ErrBufferFull] when the buffer is full. By default,
// producing blocks until there is space or ctx is done (max.block.ms).
func WithNonBlocking() ProducerOption { return func(c *producerConfig) { c.nonBlocking = true } }

// WithPartitioner sets the partitioner. The default, also selected by nil, is [KeyPartitioner].
func WithPartitioner(p Partitioner) ProducerOption {
	return func(c *producerConfig) { c.partitioner = p }
}

// WithoutIdempotence omits the producer ID and sequence numbers from batches
// (enable.idempotence=false), so a retry may store a batch twice.
func WithoutIdempotence() ProducerOption { return func(c *producerConfig) { c.idempotent = false } }

// WithDeliveryTimeout limits how long a batch is retried (delivery.timeout.ms). The timeout starts
// when the batch is full or, failing that, when it first fails, so a record queued behind failing
// batches may take twice as long. Default 2 minutes. A standalone Log never retries.
func WithDeliveryTimeout(d time.Duration) ProducerOption {
	return func(c *producerConfig) { c.deliveryTimeout = d }
}

func (c *producerConfig) validate() error {
	bad := func(name string, value int64, rule string) error {
		return &ConfigError{Property: name, Value: strconv.FormatInt(value, 10), Rule: rule}
	}
	switch {
	case c.acks < AcksAll || c.acks > AcksNone:
		return bad("acks", int64(c.acks), "must be AcksAll, AcksLeader or AcksNone")
	case c.compression < Uncompressed || c.compression > Zstd:
		return bad("compression.type", int64(c.compression), "must be Uncompressed, Gzip, Snappy, LZ4 or Zstd")
	case c.level < 0 || c.level > 22 || (c.level > 9 && c.compression != Zstd):
		return bad("compression level", int64(c.level), "must be from 0 to 9, or up to 22 with Zstd")
	case c.linger < 0 || c.linger > time.Hour:
		return &ConfigError{Property: "linger.ms", Value: c.linger.String(), Rule: "must be from 0 to 1 hour"}
	case c.batchBytes < 1 || c.batchBytes > batchBytesMax:
		return bad("batch.size", int64(c.batchBytes), "must be from 1 to 268435456 bytes")
	case c.bufferBytes < bufferBytesMin:
		return bad("buffer.memory", c.bufferBytes, "must be at least 65536 bytes")
	case c.deliveryTimeout <= 0:
		return &ConfigError{Property: "delivery.timeout.ms", Value: c.deliveryTimeout.String(), Rule: "must be positive"}
	}
	return nil
}

// on returns the internal config for a producer on l.
func (c *producerConfig) on(l *Log, id int64) produce.Config {
	out := produce.Config{
		Host: host{l}, Appender: l.appender, Clock: l.cfg.Clock, Labels: &l.labels, Callouts: &l.callouts, Metrics: &l.metrics.produce, Buffers: &l.buffers,
		CatalogVersion: l.catalog.Version,
		ID:             id, Acks: produce.Acks(c.acks), Codec: topicconfig.Compression(c.compression).Codec(), Level: c.level, Linger: c.linger,
		BatchBytes: c.batchBytes, BufferBytes: c.bufferBytes, NonBlocking: c.nonBlocking, DeliveryTimeout: c.deliveryTimeout,
	}
	if p := c.partitioner; p != nil {
		out.Partitioner = func(r *produce.Record, n int32) int32 { return p((*Record)(r), n) }
	}
	return out
}

// A Partitioner chooses a record's partition, given n > 0 partitions. It returns a number in [0,
// n), or -1 to let the producer choose one so that batches fill up (sticky partitioning, KIP-794).
// It must not retain or modify the record. A producer never calls its Partitioner concurrently.
type Partitioner func(r *Record, n int32) int32

// KeyPartitioner partitions keyed records as Kafka's Java client does: by the positive murmur2 hash
// of the key, modulo the partition count. A record without a key goes to any partition. It is the
// default.
func KeyPartitioner(r *Record, n int32) int32 { return recordbatch.KeyPartition(r.Key, n) }

// ManualPartitioner uses Record.Partition.
func ManualPartitioner(r *Record, _ int32) int32 { return r.Partition }
