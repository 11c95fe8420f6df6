package recordbatch

import "fmt"

// Codec is the compression codec of a batch's records. Its values are Kafka's.
type Codec int8

// Kafka's compression codecs.
const (
	None   Codec = 0
	Gzip   Codec = 1
	Snappy Codec = 2
	LZ4    Codec = 3
	Zstd   Codec = 4 // KIP-110
)

// Valid reports whether c is one of Kafka's codecs.
func (c Codec) Valid() bool { return c >= None && c <= Zstd }

// String returns the codec's name in compression.type.
func (c Codec) String() string {
	switch c {
	case None:
		return "none"
	case Gzip:
		return "gzip"
	case Snappy:
		return "snappy"
	case LZ4:
		return "lz4"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("codec(%d)", int8(c))
}

// Attributes holds the flags of a batch: the codec in bits 0 to 2, followed by single-bit flags. As
// in Kafka, unknown bits are preserved and ignored.
type Attributes int16

// The bits of Attributes.
const (
	codecMask        Attributes = 0x07
	logAppendTimeBit Attributes = 1 << 3
	transactionalBit Attributes = 1 << 4
	controlBit       Attributes = 1 << 5
	deleteHorizonBit Attributes = 1 << 6
)

// Codec returns the compression codec, which may not be Valid.
func (a Attributes) Codec() Codec { return Codec(a & codecMask) }

// TimestampType specifies whether the producer or the log set a batch's timestamps
// (message.timestamp.type).
type TimestampType int8

// The timestamp types.
const (
	CreateTime    TimestampType = 0 // set by the producer, per record
	LogAppendTime TimestampType = 1 // set by the log on append; all records have MaxTimestamp
)

// String returns the type's name in message.timestamp.type.
func (t TimestampType) String() string {
	if t == LogAppendTime {
		return "LogAppendTime"
	}
	return "CreateTime"
}
