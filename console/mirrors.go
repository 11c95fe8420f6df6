package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// lostSpan is how long lost records raise an alert. The group's page shows them until the group is reset.
const lostSpan = 7 * 24 * time.Hour

// mirrorStatus is what a mirror has committed about one source partition.
type mirrorStatus struct {
	Target           string    // topic
	Copied, LostAt   time.Time // zero if none
	Lost             int64
	DeletionsMissing bool
	Error            string
}

// Mirror returns the name of the mirror whose source group g is, or "".
func (g *group) Mirror() string { return nameAfter(mirrorstate.SourcePrefix, g.Name) }

// CheckpointsOf returns the name of the mirror whose target group g is, or "". Such a group has no meaningful lag.
func (g *group) CheckpointsOf() string { return nameAfter(mirrorstate.TargetPrefix, g.Name) }

func nameAfter(prefix, group string) string {
	if name, ok := strings.CutPrefix(group, prefix); ok {
		return name
	}
	return ""
}

// addMirrorStatus keeps the status in a committed offset, if g is a mirror's group and the mirror has committed it.
func (g *group) addMirrorStatus(tp base.TopicPartition, offset int64, metadata string) {
	if g.Mirror() == "" {
		return
	}
	s := mirrorstate.Decode(offset, metadata)
	if s.Source == "" {
		return
	}
	if g.mirrored == nil {
		g.mirrored = make(map[base.TopicPartition]*mirrorStatus)
	}
	g.mirrored[tp] = &mirrorStatus{Target: s.Topic, Copied: s.Copied.Time(), LostAt: s.LostAt.Time(), Lost: s.Lost,
		DeletionsMissing: s.DeletionsMissing, Error: cmp.Or(s.Error, s.Stopped)}
}

// mirrorAlerts returns the alerts of the mirrors whose source is this cluster.
func mirrorAlerts(s *snapshot, samples []sample) (out []alert) {
	affected, bad := 0, false
	for _, g := range s.Groups {
		if g.Mirror() == "" {
			continue
		}
		found := g.mirrorAlerts(s.At, samples)
		if len(found) == 0 {
			continue
		}
		affected++
		if affected <= alertsMax {
			out = append(out, found...)
		} else {
			bad = bad || slices.ContainsFunc(found, func(a alert) bool { return a.Bad })
		}
	}
	if affected > alertsMax {
		out = append(out, alert{bad, plural(affected-alertsMax, "more mirror has", "more mirrors have") + " alerts.",
			"See their groups on the Groups page.", link("groups", "search", mirrorstate.SourcePrefix)})
	}
	return out
}

func (g *group) mirrorAlerts(now time.Time, samples []sample) (out []alert) {
	var failure string
	var lost, deletions []string // topics
	for _, tp := range slices.SortedFunc(maps.Keys(g.mirrored), base.TopicPartition.Compare) {
		p := g.mirrored[tp]
		failure = cmp.Or(failure, p.Error)
		if p.Lost > 0 && now.Sub(p.LostAt) < lostSpan {
			lost = append(lost, tp.Topic)
		}
		if p.DeletionsMissing {
			deletions = append(deletions, tp.Topic)
		}
	}
	add := func(bad bool, todo, format string, args ...any) {
		out = append(out, alert{bad, "Mirror " + g.Mirror() + " " + fmt.Sprintf(format, args...), todo, link("group", "name", g.Name)})
	}
	lag := plural(g.Lag, "record", "records")
	switch {
	case g.Idle() && failure != "":
		add(false, "Fix the cause and start the mirror, or delete its group if it is no longer needed.", "is not running; its lag is %s. Its last known error: %s", lag, failure)
	case g.Idle() && g.Lag > 0:
		add(false, "Start the mirror, or delete its group if it is no longer needed.", "is not running; its lag is %s.", lag)
	case failure != "":
		add(true, "Fix the cause. The group's page shows the affected partitions.", "has an error: %s", failure)
	case g.Lag > 0 && fallsBehind(samples, g.Name):
		add(false, "Check its link, its bandwidth limit and its target. More processes would only be standbys.", "is falling behind: its lag is %s and growing.", lag)
	}
	if len(lost) > 0 {
		add(true, "Raise the retention of the source, or make it unlimited and let the mirror delete what it has copied.",
			"has lost records in the last 7 days: they were deleted from %s before they were copied.", abbreviateList(slices.Compact(lost)))
	}
	if len(deletions) > 0 {
		add(true, "Stop the mirror, recreate the target topic, and reset the group to the earliest offset. Raise delete.retention.ms of the source.",
			"may have missed deletions in %s, so the target may have keys that were deleted.", abbreviateList(slices.Compact(deletions)))
	}
	return out
}
