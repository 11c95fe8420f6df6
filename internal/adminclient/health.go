package adminclient

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/wire/properties"
)

// HealthProperties are the properties that [ParseHealth] reads.
var HealthProperties = []string{properties.Alerts, properties.Remote, properties.LastBackup, properties.Versions}

// Health is what a node reports about faults, backups and versions. It is zero for a Kafka broker.
type Health struct {
	Alerts     []string
	Remote     *Remote            // nil if the node reports no bucket
	LastBackup *properties.Backup // of the cluster; nil if none is recorded
	Versions   map[int32]string   // of leat, for all nodes that report one
}

// Remote is the part of properties.Remote that operators see. leat.RemoteMetrics documents the fields.
type Remote struct {
	Backup       bool          `json:"backup"`
	BackupLag    time.Duration `json:"backup_lag_ns"`
	Restorable   *time.Time    `json:"restorable"` // nil if there is none, or it is unknown
	Fenced       bool          `json:"fenced"`
	Gaps         int64         `json:"gaps"`
	TieredBytes  int64         `json:"tiered_bytes"`
	Verified     *time.Time    `json:"verified"` // nil if there was none, or the node does not verify
	VerifyErrors int64         `json:"verify_errors"`
}

// Lag returns BackupLag, rounded for display.
func (r *Remote) Lag() time.Duration { return r.BackupLag.Round(time.Millisecond) }

// ParseHealth returns the Health in the properties of a node.
func ParseHealth(values map[string]string) (h Health, err error) {
	for i, to := range []any{&h.Alerts, &h.Remote, &h.LastBackup, &h.Versions} {
		if err := json.Unmarshal([]byte(cmp.Or(values[HealthProperties[i]], "null")), to); err != nil {
			return Health{}, fmt.Errorf("%s: %w", HealthProperties[i], err)
		}
	}
	return h, nil
}

// VersionOf returns the version of leat that a node runs, or "" if it is unknown. all has the Health of each node, and
// the node's own is preferred, because the others learn of an upgrade later.
func VersionOf(node int32, all map[int32]Health) string {
	if own, responded := all[node]; responded {
		return own.Versions[node]
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if version := all[id].Versions[node]; version != "" {
			return version
		}
	}
	return ""
}

// LaterBackup returns the later of two nodes' Health.LastBackup.
func LaterBackup(a, b *properties.Backup) *properties.Backup {
	if a == nil || b != nil && b.Time.After(a.Time) {
		return b
	}
	return a
}
