package leat

import (
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Acks says what a producer waits for before it calls a record acknowledged.
type Acks int8

const (
	// AcksAll waits until the record is durable: fsynced, in a cluster by a
	// majority (acks=all). The default.
	AcksAll Acks = iota
	// AcksLeader waits until the record has its offset and is handed to the log,
	// before the fsync (acks=1). A crash of the process or the machine may lose
	// it. In a cluster it is the same as AcksAll.
	AcksLeader
	// AcksNone does not wait: a record is acknowledged when it is in the
	// producer's buffer, and its offset is not told (acks=0).
	AcksNone
)

// ProducerOption sets something of a Producer.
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
	batchBytesMax          = messageBytesMax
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

// WithAcks sets what is waited for (acks). Default AcksAll.
func WithAcks(a Acks) ProducerOption { return func(c *producerConfig) { c.acks = a } }

// WithCompression compresses batches (compression.type). Default Uncompressed. A
// topic whose own Compression is not ProducerCompression decides for itself.
func WithCompression(codec Compression) ProducerOption {
	return func(c *producerConfig) { c.compression = codec }
}

// WithCompressionLevel sets the codec's own level: gzip and lz4 1 to 9, zstd 1 to
// 22 (compression.zstd.level and its like). Default 0, which is the codec's.
func WithCompressionLevel(level int) ProducerOption {
	return func(c *producerConfig) { c.level = level }
}

// WithLinger lets asynchronous records wait for up to d for others to share
// their batch (linger.ms). Default 0: a record goes at once when nothing is in
// flight, and while something is, what comes is collected. ProduceSync and Flush
// do not linger. At most an hour.
func WithLinger(d time.Duration) ProducerOption { return func(c *producerConfig) { c.linger = d } }

// WithBatchBytes bounds a batch before compression (batch.size). Default 1 MiB;
// 1 byte, which makes each record a batch, to 256 MiB. A topic's MaxMessageBytes bounds
// it too.
func WithBatchBytes(n int) ProducerOption { return func(c *producerConfig) { c.batchBytes = n } }

// WithBufferBytes bounds how many bytes of records the producer holds that are not stored yet
// (buffer.memory), and separately how many of stored records whose callbacks have not run.
// Default 32 MiB, at least 64 KiB. A record must fit. What waits for a partition that is
// unavailable takes its room until it is stored or given up.
func WithBufferBytes(n int64) ProducerOption { return func(c *producerConfig) { c.bufferBytes = n } }

// WithNonBlocking makes records fail with ErrBufferFull when the buffer has no
// room. The default is to wait for room until ctx ends (max.block.ms).
func WithNonBlocking() ProducerOption { return func(c *producerConfig) { c.nonBlocking = true } }

// WithPartitioner sets who chooses the partition. Default, and for nil,
// KeyPartitioner.
func WithPartitioner(p Partitioner) ProducerOption {
	return func(c *producerConfig) { c.partitioner = p }
}

// WithoutIdempotence leaves producer id and sequence out of the batches
// (enable.idempotence=false); a retry may then store a batch twice.
func WithoutIdempotence() ProducerOption { return func(c *producerConfig) { c.idempotent = false } }

// WithDeliveryTimeout bounds how long a batch that cannot be stored is retried
// (delivery.timeout.ms): from when it is full, or else from its first failure, so that
// a record behind others that fail may take twice as long. Default 2 minutes. A
// standalone Log has nothing to retry.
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
		return bad("compression level", int64(c.level), "must be from 0 to 9, with Zstd to 22")
	case c.linger < 0 || c.linger > time.Hour:
		return &ConfigError{Property: "linger.ms", Value: c.linger.String(), Rule: "must be from 0 to an hour"}
	case c.batchBytes < 1 || c.batchBytes > batchBytesMax:
		return bad("batch.size", int64(c.batchBytes), "must be from 1 to 268435456 bytes")
	case c.bufferBytes < bufferBytesMin:
		return bad("buffer.memory", c.bufferBytes, "must be at least 65536 bytes")
	case c.deliveryTimeout <= 0:
		return &ConfigError{Property: "delivery.timeout.ms", Value: c.deliveryTimeout.String(), Rule: "must be above 0"}
	}
	return nil
}

// on is the config of a producer of l.
func (c *producerConfig) on(l *Log, id int64) produce.Config {
	out := produce.Config{
		Host: host{l}, Appender: l.engine, Clock: l.cfg.Clock, Labels: &l.labels, Callouts: &l.callouts, Metrics: &l.metrics.produce,
		ID: id, Acks: produce.Acks(c.acks), Codec: c.compression.codec(), Level: c.level, Linger: c.linger,
		BatchBytes: c.batchBytes, BufferBytes: c.bufferBytes, NonBlocking: c.nonBlocking, DeliveryTimeout: c.deliveryTimeout,
	}
	if p := c.partitioner; p != nil {
		out.Partitioner = func(r *produce.Record, n int32) int32 { return p((*Record)(r), n) }
	}
	return out
}

// A Partitioner chooses the partition of a record among n > 0: a number in
// [0, n), or -1 for any, which the producer then chooses so that batches fill
// (KIP-794). It must not keep or change the record. It is called by one
// goroutine at a time for each producer.
type Partitioner func(r *Record, n int32) int32

// KeyPartitioner puts a record with a key where Kafka's own clients put it:
// the positive murmur2 hash of the key modulo the number of partitions. A record
// without a key goes to any partition. It is the default.
func KeyPartitioner(r *Record, n int32) int32 { return recordbatch.KeyPartition(r.Key, n) }

// ManualPartitioner uses Record.Partition.
func ManualPartitioner(r *Record, _ int32) int32 { return r.Partition }
