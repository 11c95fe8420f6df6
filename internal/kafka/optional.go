package kafka

import "github.com/leatlog/leat/internal/kafkabackend/optional"

// The parts of a Backend and a Replica that the server finds by type assertion.
type (
	tableReader   = optional.TableReader
	eraser        = optional.Eraser
	stateReporter = optional.StateReporter[ConfigEntry]
	shareBackend  = optional.ShareBackend[Topic]
	shareExporter = optional.ShareExporter
	redriver      = optional.Redriver
	queueOperator = optional.QueueOperator
	rowReader     = optional.RowReader
	recordCounter = optional.RecordCounter
	tieredReplica = optional.TieredReplica
	tieredTopic   = optional.TieredTopic
)
