package engine

import (
	"time"

	"github.com/leatlog/leat/raftmeta"
)

// PolicyResource returns the resource whose configs are the record of package policy. Kafka clients cannot alter it, and
// earlier releases keep it without reading it.
func PolicyResource() raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: "policy"}
}

// Defaults are the settings that topics and groups inherit from a broker. Not all of them
// are in its directory, so a backup stores them as JSON. Fields are only ever added.
type Defaults struct {
	// AsOf is when the defaults were captured.
	AsOf time.Time `json:"as_of"`
	// Topics holds the default of each topic property, by its Kafka name.
	Topics map[string]string `json:"topics"`
	// RetentionChosen tells a retention.ms that the source's config sets from an equal built-in default.
	RetentionChosen bool `json:"retention_chosen,omitempty"`
	// OffsetsRetentionMinutes is Kafka's offsets.retention.minutes.
	OffsetsRetentionMinutes int64 `json:"offsets_retention_minutes"`
	// Policy holds the configs of PolicyResource. It is nil if the source is Kafka or an earlier release.
	Policy map[string]string `json:"policy,omitempty"`
}
