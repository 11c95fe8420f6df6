package coordinator

import "github.com/leatlog/leat/internal/base"

// offsetSource says who committed an offset, which decides whether it expires. The values are stored.
type offsetSource int16

const (
	// sourceUnknown is the source of an offset that was stored without one; see group.sourceOf.
	sourceUnknown offsetSource = iota
	// sourceClient is a Kafka client.
	sourceClient
	// sourceProgram is the Go API.
	sourceProgram
	// sourceUpdate is a transaction of the Go API. Its offsets never expire: the transaction's other
	// writes remain, so a redelivered record would take effect twice.
	sourceUpdate
)

// tagOffsetSource is leat's tagged field of OffsetCommitValue.
const tagOffsetSource = 10_000

// source returns the source of the request's offsets.
func (req *CommitRequest) source() offsetSource {
	switch {
	case !req.Origin.Local() && !req.Origin.Node:
		return sourceClient
	case req.Producer != nil || req.Payload != nil:
		return sourceUpdate
	}
	return sourceProgram
}

// sourceOf returns the source of one of the group's offsets. An unknown source is taken to be the
// highest one that the group's protocol allows: members of the Go API use KIP-848, and a
// transaction commits offsets only for a member.
func (g *group) sourceOf(v *offsetValue) offsetSource {
	switch {
	case v.source != sourceUnknown:
		return v.source
	case g.protocol() == ProtocolConsumer:
		return sourceUpdate
	case g.protocol() == ProtocolClassic:
		return sourceClient
	}
	return sourceProgram
}

// sourceAfter returns the source that the offset of k has after the request. A commit does not
// lower the source, so a reset with Kafka's tools does not make the offsets of Process expire. A
// Kafka client that commits as a member does take the offset over. g may be nil.
func (g *group) sourceAfter(req *CommitRequest, k base.TopicPartition) offsetSource {
	source := req.source()
	if g == nil || g.offsets[k] == nil {
		return source
	}
	old := g.offsets[k]
	if req.Member != "" && (source == sourceClient || old.source == sourceUnknown) {
		return source
	}
	return max(source, g.sourceOf(old))
}
