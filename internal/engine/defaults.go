package engine

import "time"

// Defaults are the settings that topics and groups inherit from a broker. They belong to its
// configuration, not to its directory, so a backup stores them as JSON. Fields are only ever added.
type Defaults struct {
	// AsOf is when the defaults were captured.
	AsOf time.Time `json:"as_of"`
	// Topics holds the default of each topic property, by its Kafka name.
	Topics map[string]string `json:"topics"`
	// OffsetsRetentionMinutes is Kafka's offsets.retention.minutes.
	OffsetsRetentionMinutes int64 `json:"offsets_retention_minutes"`
}
