package topicconfig

import (
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// enumDefault is the name of an enumeration's zero value.
const enumDefault = "default"

// EnumString returns the name of v, or its number when it has none.
func EnumString[E ~uint8](names []string, v E) string {
	if int(v) < len(names) {
		return names[v]
	}
	return strconv.Itoa(int(v))
}

func enumMarshal[E ~uint8](property string, names []string, v E) ([]byte, error) {
	if int(v) >= len(names) {
		return nil, &engine.ConfigError{Property: property, Value: EnumString(names, v), Rule: enumRule(names)}
	}
	return []byte(names[v]), nil
}

func enumUnmarshal[E ~uint8](property string, names []string, v *E, text []byte) error {
	i := slices.Index(names, string(text))
	if i < 0 {
		return &engine.ConfigError{Property: property, Value: string(text), Rule: enumRule(names)}
	}
	*v = E(i)
	return nil
}

// enumRule returns a rule that lists every value except the zero value.
func enumRule(names []string) string { return "must be one of " + strings.Join(names[1:], ", ") }

// CleanupPolicy determines how a topic's old records are removed. Kafka's cleanup.policy.
type CleanupPolicy uint8

// The cleanup policies. The zero value inherits.
const (
	Delete CleanupPolicy = iota + 1
	Compact
	CompactDelete
)

// cleanupPolicyNames is indexed by CleanupPolicy.
var cleanupPolicyNames = []string{enumDefault, "delete", "compact", "compact,delete"}

// Deletes reports whether the policy deletes old records regardless of their key.
func (p CleanupPolicy) Deletes() bool { return p == Delete || p == CompactDelete }

// Compacts reports whether the policy removes records superseded by a later record with the same
// key.
func (p CleanupPolicy) Compacts() bool { return p == Compact || p == CompactDelete }

// String returns Kafka's spelling, and "default" for the zero value.
func (p CleanupPolicy) String() string { return EnumString(cleanupPolicyNames, p) }

// MarshalText encodes the policy as String does. It returns a ConfigError for an unknown value.
func (p CleanupPolicy) MarshalText() ([]byte, error) {
	return enumMarshal("cleanup.policy", cleanupPolicyNames, p)
}

// UnmarshalText accepts what MarshalText returns.
func (p *CleanupPolicy) UnmarshalText(text []byte) error {
	return enumUnmarshal("cleanup.policy", cleanupPolicyNames, p, text)
}

// Compression is the compression codec of a record batch. Kafka's compression.type.
type Compression uint8

// The compression codecs. The zero value inherits.
const (
	ProducerCompression Compression = iota + 1
	Uncompressed
	Gzip
	Snappy
	LZ4
	Zstd
)

// compressionNames is indexed by Compression.
var compressionNames = []string{enumDefault, "producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"}

// String returns Kafka's spelling, and "default" for the zero value.
func (c Compression) String() string { return EnumString(compressionNames, c) }

// MarshalText encodes the codec as String does. It returns a ConfigError for an unknown value.
func (c Compression) MarshalText() ([]byte, error) {
	return enumMarshal("compression.type", compressionNames, c)
}

// UnmarshalText accepts what MarshalText returns.
func (c *Compression) UnmarshalText(text []byte) error {
	return enumUnmarshal("compression.type", compressionNames, c, text)
}

// Codec returns the record batch codec for c.
func (c Compression) Codec() recordbatch.Codec {
	switch c {
	case Gzip:
		return recordbatch.Gzip
	case Snappy:
		return recordbatch.Snappy
	case LZ4:
		return recordbatch.LZ4
	case Zstd:
		return recordbatch.Zstd
	default:
		return recordbatch.None
	}
}

// TimestampType selects the source of a topic's record timestamps. Kafka's message.timestamp.type.
type TimestampType uint8

// The timestamp types. The zero value inherits.
const (
	CreateTime TimestampType = iota + 1
	LogAppendTime
)

// timestampTypeNames is indexed by TimestampType.
var timestampTypeNames = []string{enumDefault, "CreateTime", "LogAppendTime"}

// String returns Kafka's spelling, and "default" for the zero value.
func (t TimestampType) String() string { return EnumString(timestampTypeNames, t) }

// MarshalText encodes the type as String does. It returns a ConfigError for an unknown value.
func (t TimestampType) MarshalText() ([]byte, error) {
	return enumMarshal("message.timestamp.type", timestampTypeNames, t)
}

// UnmarshalText accepts what MarshalText returns.
func (t *TimestampType) UnmarshalText(text []byte) error {
	return enumUnmarshal("message.timestamp.type", timestampTypeNames, t, text)
}
