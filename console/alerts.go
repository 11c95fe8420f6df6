package console

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

const (
	// fullPercent is the disk usage, in percent, that raises an alert.
	fullPercent = 85
	// behindSpan is how long a group's lag must grow before it raises an alert.
	behindSpan = 30 * time.Second
	// stalledSeconds is the age from which jobs that no worker takes raise an alert.
	stalledSeconds = 60
	// alertsMax bounds how many items of one kind are listed individually.
	alertsMax = 5
)

// alert is a problem shown on the overview page.
type alert struct {
	Bad  bool   // data is unavailable or at risk; otherwise a warning
	Text string // the problem
	Todo string // the advice
	Link string
}

// alerts returns the current alerts, the most severe first.
func (c *Console) alerts(s *snapshot, samples []sample) (out []alert) {
	if c.log != nil && c.log.Metrics().Storage.Failed {
		out = append(out, alert{true, "Storage has failed, and writes are rejected.", "Free disk space or replace the disk, then restart the process. Acknowledged records are not lost.", link("cluster")})
	}
	for i, gap := range reworded(s.Gaps[:len(s.Gaps)-len(s.Limits)]) {
		if i == 0 && s.NoQuorum() {
			out = append(out, alert{true, gap, "Start a majority of the nodes, and check the network between them.", link("cluster")})
		} else {
			out = append(out, alert{false, gap, "Check that all nodes are running and reachable.", link("cluster")})
		}
	}
	out = append(out, clusterAlerts(s)...)
	out = append(out, nodeAlerts(s)...)
	out = append(out, mirrorAlerts(s, samples)...)
	out = append(out, aggregateAlerts(s)...)
	out = append(out, groupAlerts(s, samples)...)
	out = append(out, queueAlerts(s)...)
	slices.SortStableFunc(out, func(a, b alert) int {
		switch {
		case a.Bad == b.Bad:
			return 0
		case a.Bad:
			return -1
		}
		return 1
	})
	return out
}

// clusterAlerts returns the alerts about unhealthy partitions and nodes.
func clusterAlerts(s *snapshot) (out []alert) {
	var offline, behind []string
	for _, t := range s.Outage.Topics {
		if t.WithoutLeader > 0 {
			offline = append(offline, fmt.Sprintf("%s (%d of %d)", t.Name, t.WithoutLeader, t.Partitions))
		}
		if t.UnderReplicated > 0 {
			behind = append(behind, fmt.Sprintf("%s (%d of %d)", t.Name, t.UnderReplicated, t.Partitions))
		}
	}
	if len(offline) > 0 {
		out = append(out, alert{true, "Partitions without a leader cannot be read or written: " + abbreviateList(offline) + ".", "Start the nodes that are down.", link("cluster")})
	}
	for _, n := range s.Nodes {
		if n.Down {
			out = append(out, alert{true, fmt.Sprintf("Node %d at %s is down.", n.ID, n.Addr), s.Outage.Advice, link("cluster")})
		}
		if n.Silent {
			out = append(out, alert{true, fmt.Sprintf("Node %d at %s is unreachable.", n.ID, n.Addr), "Check that it is running, and reachable from this machine.", link("cluster")})
		}
		if n.DirErr != nil {
			out = append(out, alert{true, fmt.Sprintf("The disk of node %d failed.", n.ID), "Check its log, repair or replace the disk, and restart the node.", link("cluster")})
		}
		if n.Total > 0 && 100*(n.Total-n.Usable)/n.Total >= fullPercent {
			out = append(out, alert{n.Usable < n.Total/20, fmt.Sprintf("The disk of node %d is %d %% full: %s free.", n.ID, 100*(n.Total-n.Usable)/n.Total, bytesize.Format(n.Usable)),
				"Free disk space, or lower retention.ms or retention.bytes of the largest topics.", link("topics", "sort", "size")})
		}
		if n.Obstacle != "" {
			out = append(out, alert{false, fmt.Sprintf("The drain of node %d is blocked.", n.ID), n.Obstacle, link("cluster")})
		}
	}
	if len(behind) > 0 {
		out = append(out, alert{false, "Some partitions are under-replicated: " + abbreviateList(behind) + ".", "Wait if a node has just started. Otherwise, check whether a node is down or slow.", link("cluster")})
	}
	return out
}

// nodeAlerts returns the alerts that the nodes report. Their texts include the advice.
func nodeAlerts(s *snapshot) (out []alert) {
	for _, n := range s.Nodes {
		for _, text := range n.Alerts {
			a := alert{true, sentence(text), "", link("cluster")}
			isOfAggregate := slices.ContainsFunc(s.Aggregates, func(status aggregatestate.Status) bool { return status.Notice() == text })
			if text != "" && !isOfAggregate && !slices.Contains(out, a) { // aggregateAlerts has a better link
				out = append(out, a)
			}
		}
	}
	return out
}

func groupAlerts(s *snapshot, samples []sample) (out []alert) {
	var overtaken, idle, slow int
	for _, g := range s.Groups {
		switch {
		case g.Lag <= 0 && g.deleted == 0, g.Mirror() != "":
		case g.deleted > 0:
			overtaken++
			if overtaken <= alertsMax {
				out = append(out, alert{true, fmt.Sprintf("Group %s has not read %s that the log no longer has.", g.Name, plural(g.deleted, "offset", "offsets")),
					"Reset the group's offsets to continue, and raise the retention if the group needs more time.", link("group", "name", g.Name)})
			}
		case g.Idle():
			idle++
			if idle <= alertsMax {
				out = append(out, alert{false, fmt.Sprintf("Group %s has no active members; its lag is %s.", g.Name, plural(g.Lag, "record", "records")),
					"Start its consumers, or delete the group if it is no longer needed.", link("group", "name", g.Name)})
			}
		case fallsBehind(samples, g.Name):
			slow++
			if slow <= alertsMax {
				out = append(out, alert{false, fmt.Sprintf("Group %s is falling behind: its lag is %s and growing.", g.Name, plural(g.Lag, "record", "records")),
					"Add consumers, up to one per partition, or find out why they are slow.", link("group", "name", g.Name)})
			}
		}
	}
	if more := max(overtaken-alertsMax, 0) + max(idle-alertsMax, 0) + max(slow-alertsMax, 0); more > 0 {
		out = append(out, alert{false, plural(more, "more group has", "more groups have") + " lag.", "See the Groups page.", link("groups")})
	}
	return out
}

func queueAlerts(s *snapshot) (out []alert) {
	var stalled, failed []string
	for _, q := range s.Queues {
		if q.Ready > 0 && q.InFlight == 0 && q.OldestSeconds >= stalledSeconds && !q.Paused {
			stalled = append(stalled, q.Name)
		}
		if q.DeadLetters > 0 || q.Dead > 0 {
			failed = append(failed, q.Name)
		}
	}
	if len(stalled) > 0 {
		out = append(out, alert{false, "Jobs are waiting, and none is in flight, in these queues: " + abbreviateList(stalled) + ".",
			"Start their workers. Delete a queue that is no longer needed, because retention may be waiting for it.", link("queues")})
	}
	if len(failed) > 0 {
		out = append(out, alert{false, "These queues have dead letters: " + abbreviateList(failed) + ".", "Fix the cause of their errors, then redrive them.", link("queues")})
	}
	return out
}

// fallsBehind reports whether a group's lag has grown in each third of behindSpan.
func fallsBehind(samples []sample, group string) bool {
	if len(samples) == 0 {
		return false
	}
	now := samples[len(samples)-1]
	lag, ok := now.groupLag[group]
	if !ok {
		return false
	}
	for i := range 3 {
		before := now.at.Add(-behindSpan * time.Duration(i+1) / 3)
		at := slices.IndexFunc(samples, func(s sample) bool { return s.at.After(before) })
		if at < 1 {
			return false
		}
		was, ok := samples[at-1].groupLag[group]
		if !ok || was < 0 || was >= lag {
			return false
		}
		lag = was
	}
	return true
}

// abbreviateList joins the first few items of list, and counts the rest.
func abbreviateList(list []string) string {
	if len(list) > alertsMax {
		return strings.Join(list[:alertsMax], ", ") + fmt.Sprintf(" and %d more", len(list)-alertsMax)
	}
	return strings.Join(list, ", ")
}

// sentence returns a message with a capital letter and a period.
func sentence(message string) string {
	first, size := utf8.DecodeRuneInString(message)
	return string(unicode.ToUpper(first)) + message[size:] + "."
}
