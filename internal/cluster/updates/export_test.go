package updates

import (
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

const ValidationBytesMax = validationBytesMax

func (cm *Committer) ConditionsOf(batches []*engine.Append, seen engine.Seen) (map[*core.Partition]*store.UpdateConditions, validations) {
	return cm.conditionsOf(batches, seen)
}
