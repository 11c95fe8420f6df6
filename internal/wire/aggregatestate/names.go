package aggregatestate

import (
	"slices"
	"strconv"
	"strings"
)

// PositionsSuffix follows an aggregate's name in that of the table of its positions.
const PositionsSuffix = ".positions"

// RuleReadOnly explains why a write to one of an aggregate's tables is rejected.
const RuleReadOnly = "the table belongs to an aggregate, and only the aggregate writes to it; produce to its source instead"

// Table returns the name of a version's table and group.
func Table(name string, version int) string { return name + ".v" + strconv.Itoa(version) }

// ParseTable is the inverse of Table. It returns "" for any other name.
func ParseTable(table string) (name string, version int) {
	prefix := strings.TrimRight(table, "0123456789")
	name, ok := strings.CutSuffix(prefix, ".v")
	if !ok { // the usual case, in every read of a table
		return "", 0
	}
	version, err := strconv.Atoi(table[len(prefix):])
	if err != nil {
		return "", 0
	}
	return name, version
}

func nameOf(table string) string {
	name, _ := ParseTable(table)
	return name
}

// Owner returns the name of the aggregate that could have a table of that name, or "".
func Owner(topic string) string {
	if name, ok := strings.CutSuffix(topic, PositionsSuffix); ok {
		return name
	}
	return nameOf(topic)
}

// Names returns the sorted names of the aggregates whose tables seem to be among the topics.
func Names(topics []string) (names []string) {
	versioned := make(map[string]bool)
	for _, topic := range topics {
		versioned[nameOf(topic)] = true
	}
	for _, topic := range topics {
		if name, ok := strings.CutSuffix(topic, PositionsSuffix); ok && name != "" && versioned[name] {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// TablesToDelete returns those of the topics that a client deletes for some versions of an aggregate, in that order. No versions
// mean the whole aggregate. The server deletes the positions with the last version, because ACLs may hide versions from a client.
func TablesToDelete(topics []string, name string, versions []int) (tables []string) {
	for _, topic := range slices.Sorted(slices.Values(topics)) {
		owner, version := ParseTable(topic)
		isSelected := len(versions) == 0 || slices.Contains(versions, version)
		if owner != "" && owner == name && isSelected {
			tables = append(tables, topic)
		}
	}
	if len(versions) == 0 && slices.Contains(topics, name+PositionsSuffix) { // they may be all that is left
		tables = append(tables, name+PositionsSuffix)
	}
	return tables
}

// IsElection reports whether a subscription to topics only elects the writer of an aggregate, or stands by after a
// failure. Such a member reads nothing, and so has no lag.
func IsElection(group string, topics ...string) bool {
	name := nameOf(group)
	return name != "" && len(topics) == 1 && (topics[0] == name+PositionsSuffix || topics[0] == group)
}
