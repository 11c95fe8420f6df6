package engine

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Record has the same fields as the root package's type of that name.
type Record struct {
	Topic       string
	Partition   int32
	Offset      base.Offset
	LeaderEpoch base.LeaderEpoch
	Timestamp   time.Time
	Key, Value  []byte
	Headers     []recordbatch.RecordHeader
}
