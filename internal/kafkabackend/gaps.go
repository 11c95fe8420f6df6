package kafkabackend

import (
	"context"

	"github.com/leatlog/leat/internal/base"
)

// ReportGaps is called before a Fetch fails with OFFSET_OUT_OF_RANGE.
func (b *backend) ReportGaps(ctx context.Context, tp base.TopicPartition, logStart base.Offset) {
	b.o.Maintenance.ReportGaps(ctx, tp, logStart)
}
