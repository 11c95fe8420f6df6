package engine

import "time"

// Defaults are the settings that topics and groups inherit from a broker. They belong to its
// configuration, not to its directory, so a backup stores them as JSON. Fields are only ever added.
type Defaults struct {
	// AsOf is when the broker had them.
	AsOf time.Time `json:"as_of"`
	// Topics has the value of each property that a topic does not set, by its name in Kafka.
	Topics map[string]string `json:"topics"`
	// OffsetsRetentionMinutes is Kafka's offsets.retention.minutes.
	OffsetsRetentionMinutes int64 `json:"offsets_retention_minutes"`
}

// DefaultsHost is the part of a Host that carries Defaults from a Log to its backup.
type DefaultsHost interface {
	// Defaults returns those of this Log.
	Defaults() Defaults
	// RestoredSettings returns the settings with which a topic of a backup behaves in this Log as
	// it did in the source.
	RestoredSettings(topic string, s Settings, source Defaults) Settings
}
