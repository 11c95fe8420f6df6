package policy

import (
	"cmp"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// record is the stored form of a Policy; the package's documentation has its keys. It is nil if nothing is stored.
type record map[string]string

const (
	versionKey = "version"
	nodePrefix = "node/"
)

func newRecord() record { return record{versionKey: "1"} }

func nodeKey(id base.NodeID) string { return nodePrefix + strconv.FormatUint(uint64(id), 10) }

// set stores a value, or removes the key for an empty one.
func (r record) set(key, value string) {
	r[key] = value
	if value == "" {
		delete(r, key)
	}
}

// keepNodes removes the declarations of all nodes but those with the given keys.
func (r record) keepNodes(keys ...string) {
	maps.DeleteFunc(r, func(key, _ string) bool { return strings.HasPrefix(key, nodePrefix) && !slices.Contains(keys, key) })
}

// declared returns the values that the nodes declare for a setting, by node ID.
func (r record) declared(name string) map[string]string {
	values := make(map[string]string)
	for key, text := range r {
		if node, ok := strings.CutPrefix(key, nodePrefix); ok {
			if d, err := url.ParseQuery(text); err != nil {
				values[node] = r[name] // an unreadable declaration agrees to no change
			} else if d.Has(name) {
				values[node] = d.Get(name)
			}
		}
	}
	return values
}

// declaration holds the settings that a process sets explicitly.
type declaration struct {
	node   base.NodeID // 0 if standalone
	values url.Values
}

// newDeclaration returns the declaration of p. With reset, its unset fields declare their built-in defaults.
func newDeclaration(node base.NodeID, p Policy, reset bool) declaration {
	d := declaration{node, make(url.Values)}
	for _, s := range settings {
		if value, set := s.get(&p); set {
			d.values.Set(s.name, value)
		} else if reset {
			d.values.Set(s.name, s.unset())
		}
	}
	return d
}

// in reports whether r has a node's declaration.
func (d declaration) in(r record) bool { return d.node != 0 && r[nodeKey(d.node)] == d.values.Encode() }

// merge returns a copy of r with the declaration applied. Where nodes disagree, the value that keeps the most
// applies, or the stored one if the setting has no such order. So no single node can make the cluster delete what
// another one is configured to keep.
func (d declaration) merge(r record) record {
	next := newRecord()
	maps.Copy(next, r)
	if d.node != 0 {
		next.set(nodeKey(d.node), d.values.Encode())
	}
	for _, s := range settings {
		if !d.values.Has(s.name) {
			continue
		}
		values := slices.Compact(append([]string{d.values.Get(s.name)}, slices.Sorted(maps.Values(next.declared(s.name)))...))
		if len(values) == 1 {
			next.set(s.name, values[0])
		} else if s.keeps != nil {
			next.set(s.name, slices.MaxFunc(values, func(a, b string) int { return cmp.Compare(s.rank(a), s.rank(b)) }))
		}
	}
	for _, s := range settings {
		next.set(s.name, cmp.Or(next[s.name], s.unset()))
	}
	return next
}

// setOffsetsMinutes stores an offsets.retention.minutes that is above Kafka's default. A lower one would delete offsets that
// earlier releases kept after a restore.
func (r record) setOffsetsMinutes(minutes int64) {
	switch {
	case minutes < 0 || minutes > math.MaxInt64/int64(time.Minute):
		r[offsetsRetention] = topicconfig.Forever.String()
	case time.Duration(minutes)*time.Minute > topicconfig.KafkaRetention:
		r[offsetsRetention] = (time.Duration(minutes) * time.Minute).String()
	}
}

// Restored returns the record of a Log that is restored from a backup, whose store has the record stored, if any.
// It updates source where the store is newer, as after a restore from a bucket's snapshot and log.
func Restored(stored map[string]string, source *engine.Defaults) map[string]string {
	// Kafka and earlier releases have 7 days built in, so that value is a choice only if the backup says so.
	builtin := topicconfig.Config{Retention: topicconfig.KafkaRetention}.Properties()
	switch {
	case stored == nil && source.Policy != nil: // a cluster's backup
		return source.Policy
	case stored == nil: // a backup of an earlier release, or of Kafka
		r := newRecord()
		for _, s := range settings {
			var p Policy
			if value := source.Topics[s.name]; s.put(&p, value) == nil { // Catalog.Restored reports the others
				if value, set := s.get(&p); set && (value != builtin[s.name] || s.name == retention && source.RetentionChosen) {
					r[s.name] = value
				}
			}
		}
		r.setOffsetsMinutes(source.OffsetsRetentionMinutes)
		return r
	case source.Policy != nil:
		for _, s := range settings {
			if _, ok := source.Topics[s.name]; ok {
				source.Topics[s.name] = cmp.Or(stored[s.name], builtin[s.name])
			}
		}
	}
	return stored
}
