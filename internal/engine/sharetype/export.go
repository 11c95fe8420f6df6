package sharetype

import (
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// ExportRequest is a backup's request to one node, which takes, reads or releases a snapshot of share
// partitions. It may be served twice. Its JSON, and that of ExportResponse, is part of two protocols:
// between nodes, and in a tagged field of Kafka's.
type ExportRequest struct {
	// Release, unless empty, is a snapshot to release first.
	Release string `json:"release,omitempty"`
	// Pin takes a snapshot of the share partitions in these partitions, which the node must lead.
	Pin []ExportTopic `json:"pin,omitempty"`
	// Read, unless empty, is a snapshot whose page at From is returned.
	Read string                  `json:"read,omitempty"`
	From storetype.SharePosition `json:"from,omitzero"`
}

// ExportTopic names partitions of a topic.
type ExportTopic struct {
	ID         [16]byte `json:"id"`
	Partitions []int32  `json:"partitions"`
}

// ExportResponse is the result of an ExportRequest.
type ExportResponse struct {
	// Enabled reports that share groups may exist, even without state in these partitions.
	Enabled bool `json:"enabled,omitempty"`
	// Snapshot is empty if there are no Shares. Their partitions are numbered in the order of the request,
	// across its topics.
	Snapshot string                  `json:"snapshot,omitempty"`
	Shares   []storetype.PinnedShare `json:"shares,omitempty"`
	Page     []byte                  `json:"page,omitempty"`
}

// Groups returns the sorted groups that own the Shares. The state of a redrive, whose name continues with
// a NUL byte, belongs to its queue's group.
func (r *ExportResponse) Groups() (groups []string) {
	for _, x := range r.Shares {
		group, _, _ := strings.Cut(string(x.Group), "\x00")
		groups = append(groups, group)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}
