package catalog

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
)

const (
	// TopicNameBytesMax is Kafka's limit, which leaves space for a partition number in a file name.
	TopicNameBytesMax = 249

	// GroupIDBytesMax is the maximum length of a string in the Kafka protocol.
	GroupIDBytesMax = math.MaxInt16
)

// ValidateTopicName returns an InvalidNameError if name violates Kafka's rules for topic names. It
// accepts internal topics.
//
// Kafka also rejects a name that differs from an existing one only in '.' and '_', because their
// metric names collide. leat has no such collision, so it applies that rule only to Kafka clients;
// see Catalog.Colliding.
func ValidateTopicName(name string) error {
	rule := ""
	switch {
	case name == "":
		rule = "must not be empty"
	case len(name) > TopicNameBytesMax:
		rule = "must not be longer than 249 characters"
	case name == "." || name == "..":
		rule = `must not be "." or ".."`
	case strings.IndexFunc(name, NotInTopicName) >= 0:
		rule = "must contain only ASCII letters, digits, '.', '_' and '-'"
	default:
		return nil
	}
	return &engine.InvalidNameError{Kind: "topic", Name: name, Rule: rule}
}

// KafkaNameRule returns Kafka's error message for a name that ValidateTopicName rejects.
func KafkaNameRule(name string) string {
	switch {
	case name == "":
		return "the empty string is not allowed"
	case name == "." || name == "..":
		return fmt.Sprintf("'%s' is not allowed", name)
	case len(name) > TopicNameBytesMax:
		return fmt.Sprintf("the length of '%s' is longer than the max allowed length %d", name[:TopicNameBytesMax]+"...", TopicNameBytesMax)
	}
	return fmt.Sprintf("'%s' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'", name)
}

// ValidateNewTopicName is like ValidateTopicName but also rejects internal topics.
func ValidateNewTopicName(name string) error {
	if err := ValidateTopicName(name); err != nil {
		return err
	}
	if IsInternal(name) {
		return &engine.InvalidNameError{Kind: "topic", Name: name, Rule: "is reserved for an internal topic"}
	}
	return nil
}

// IsInternal reports whether leat or Kafka reserves a name.
func IsInternal(name string) bool { return access.IsInternalTopic(name) }

// RejectInternal returns an InvalidNameError if name is an internal topic. rule describes the
// restriction.
func RejectInternal(name, rule string) error {
	if !IsInternal(name) {
		return nil
	}
	return &engine.InvalidNameError{Kind: "topic", Name: name, Rule: "is an internal topic, which " + rule}
}

func NotInTopicName(r rune) bool {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return false
	}
	return r != '.' && r != '_' && r != '-'
}

// ValidateGroupID checks a consumer group ID. Kafka accepts almost any ID that fits in a protocol
// string.
func ValidateGroupID(id string) error {
	rule := ""
	switch {
	case id == "":
		rule = "must not be empty"
	case len(id) > GroupIDBytesMax:
		rule = "must not be longer than 32767 bytes"
	case !utf8.ValidString(id):
		rule = "must be valid UTF-8"
	case strings.IndexByte(id, 0) >= 0:
		rule = "must not contain a NUL byte"
	default:
		return nil
	}
	return &engine.InvalidNameError{Kind: "group", Name: id, Rule: rule}
}
