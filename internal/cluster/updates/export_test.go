package updates

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

const ValidationBytesMax = validationBytesMax

func (cm *Committer) ConditionsOf(batches []*engine.Append, seen engine.Seen) (map[*core.Partition]*store.UpdateConditions, validations) {
	return cm.conditionsOf(batches, seen)
}

func (cm *Committer) EnableConditions(ctx context.Context, batches []*engine.Append) error {
	return cm.enableConditions(ctx, batches)
}

func (tb *Tables) MarkUnsupported(node base.NodeID, err error) error {
	return tb.markUnsupported(node, err)
}
