package kafkabackend

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/kafkabackend/optional"
)

var (
	_ optional.TableReader                      = (*backend)(nil)
	_ optional.Eraser                           = (*backend)(nil)
	_ optional.StateReporter[kafka.ConfigEntry] = (*backend)(nil)
	_ optional.ShareBackend[kafka.Topic]        = (*backend)(nil)
	_ optional.ShareExporter                    = (*backend)(nil)
	_ optional.Redriver                         = (*backend)(nil)
	_ optional.QueueOperator                    = (*backend)(nil)

	_ optional.RowReader     = engine.Replica{}
	_ optional.RecordCounter = engine.Replica{}
	_ optional.TieredReplica = engine.Replica{}
)
