package produce

import (
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Record and Metadata have the same fields as the root package's types of the same names.
type (
	Record struct {
		Topic       string
		Partition   int32
		Offset      base.Offset
		LeaderEpoch base.LeaderEpoch
		Timestamp   time.Time
		Key, Value  []byte
		Headers     []recordbatch.RecordHeader
	}
	Metadata struct {
		Topic     string
		Partition int32
		Offset    base.Offset
		Timestamp time.Time
	}
)
