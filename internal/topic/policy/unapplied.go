package policy

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// defaultProducerIDExpiration is also the only one that replicated partitions have.
const defaultProducerIDExpiration = 24 * time.Hour

// Fixed holds the settings of a Log that take effect only once. Its fields mirror those of leat.Config, and a zero field is unset.
type Fixed struct {
	OffsetsPartitions, ReplicationFactor, ShardsPerFactor int
}

// unsetAlerts describes the stored settings that this process leaves unset, and that are not the built-in defaults.
func (k *Keeper) unsetAlerts(stored record) []string {
	var parts []string
	for _, s := range settings {
		value := stored[s.name]
		hasOwnAlert := s.name == retentionChecks || s.name == compactionChecks
		if k.own.values.Has(s.name) || value == "" || value == s.builtin || hasOwnAlert {
			continue
		}
		parts = append(parts, fmt.Sprintf("%s is %s instead of %s (%s)", s.name, show(value), show(s.builtin), s.field))
	}
	if len(parts) == 0 || k.o.ReadOnly {
		return nil
	}
	reset := "start"
	if k.o.Node != 0 {
		reset = "remove them from all nodes, and start one node"
	}
	return []string{fmt.Sprintf("the stored deletion policy has values that the config does not set: %s; to keep them, set them in the config; "+
		"to apply the defaults, which may delete records, %s once with ResetDeletionPolicy (--reset-deletion-policy)", strings.Join(parts, ", "), reset)}
}

// ignoredAlerts describes the settings of this process that the existing data overrules.
func (k *Keeper) ignoredAlerts() (alerts []string) {
	check := func(field string, set, actual int, remedy string) {
		if cmp.Or(set, actual) != actual {
			alerts = append(alerts, fmt.Sprintf("%s is set to %d, but %d is in effect; %s", field, set, actual, remedy))
		}
	}
	if t := k.o.Catalog.Topic(engine.OffsetsTopic); t != nil {
		check("Groups.OffsetsPartitions (--offsets-partitions)", k.o.Fixed.OffsetsPartitions, len(t.Partitions()),
			"the number is fixed when the first group is created, so remove the setting")
	}
	if k.o.Node == 0 {
		return alerts
	}
	if d := k.o.Explicit.ProducerIDExpiration; d != 0 && d != defaultProducerIDExpiration {
		alerts = append(alerts, fmt.Sprintf("ProducerIDExpiration (--producer-id-expiration) is set to %v, but a cluster always uses %v; set that value",
			d, defaultProducerIDExpiration))
	}
	if v, err := k.engine.View(); err == nil { // otherwise the node is closing
		cluster := v.Image.Settings()
		// The default is 1 until a cluster that began as one node has grown to its factor.
		check("Cluster.ReplicationFactor (--replication-factor)", k.o.Fixed.ReplicationFactor, cmp.Or(cluster.GrowTo, cluster.DefaultReplicationFactor),
			"to apply the setting, call Log.SetDefaultReplicationFactor; or remove the setting")
		check("Cluster.ShardsPerFactor (--shards-per-factor)", k.o.Fixed.ShardsPerFactor, cluster.ShardsPerFactor, "the number is fixed at bootstrap, so remove the setting")
	}
	return alerts
}
