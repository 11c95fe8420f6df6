package storetype

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
)

// ShareGroup is a share group that has state in a partition.
type ShareGroup struct {
	Name string
	// Floor is the first offset that the group needs from the log.
	Floor base.Offset
	// Pending reports work for the leader that needs no member; see queue.Summary.
	Pending bool
	// DeletedBefore is the offset below which DeleteRecords has deleted the records.
	DeletedBefore base.Offset
}

// PinnedShare describes a share partition in a snapshot.
type PinnedShare struct {
	// Partition is an index in the argument of PinShares.
	Partition int    `json:"partition"`
	Group     []byte `json:"group"` // need not be UTF-8
	// Floor is the first offset that the share partition needs from the log, and that the log had.
	Floor base.Offset `json:"floor"`
	// Holds are those that wait for a transaction's marker. A standalone partition has none.
	Holds []queue.Hold `json:"holds,omitempty"`
}

// SharePosition is where a page starts. The zero value is the start of a snapshot.
type SharePosition struct {
	// Share is an index in the result of PinShares.
	Share int `json:"share"`
	// Key is at or below the page's first key. Skip is the length of that key's value in earlier pages.
	Key  []byte `json:"key"`
	Skip int    `json:"skip"`
}
