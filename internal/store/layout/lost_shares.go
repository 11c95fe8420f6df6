package layout

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// LostSharesSetting names the setting that holds LostShares as JSON.
const LostSharesSetting = "lost-queues"

// LostShares lists the inclusive ranges of standalone partitions in which a salvage has removed the state of share groups.
type LostShares [][2]base.PartitionID

// Contains reports whether a partition is in one of the ranges.
func (l LostShares) Contains(id base.PartitionID) bool {
	return slices.ContainsFunc(l, func(r [2]base.PartitionID) bool { return r[0] <= id && id <= r[1] })
}
