package main

import "errors"

// mirrorStages are the scenarios of the mirror and of migrations, against Apache Kafka.
var mirrorStages = []stage{
	{"migrate-backup": migrateByBackup}, // copies the whole broker, and measures the cutover
	{
		"migrate-mirror":     migrateByMirror,
		"mirror-table":       mirrorIntoTable,
		"mirror-from-table":  mirrorFromTable,
		"mirror-rejected":    mirrorRejected,
		"mirror-recreated":   mirrorRecreated,
		"mirror-checkpoints": mirrorCheckpointsDeleted,
		"mirror-acls":        mirrorACLs,
	},
	{"mirror-edges": mirrorEdges}, // kills the broker
}

// mirrorModes maps a short name for each delivery guarantee to its flag.
var mirrorModes = map[string]string{atLeastOnce: "--exactly-once=false", exactlyOnce: "--exactly-once"}

const (
	atLeastOnce = "at-least-once"
	exactlyOnce = "exactly-once"
)

func mirrorPrograms(w *workspace) error {
	return errors.Join(consoleTools(w), javaProgram(w), goProgram("tablenode")(w))
}
