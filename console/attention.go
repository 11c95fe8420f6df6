package console

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// fullPercent is from where on a disk is told to be nearly full, in hundredths.
	fullPercent = 85
	// behindSpan is for how long a group has to get further behind until somebody is told.
	behindSpan = 30 * time.Second
	// troublesMax bounds how many of a kind are listed one by one.
	troublesMax = 5
)

// trouble is something that needs attention.
type trouble struct {
	Bad  bool   // data cannot be read or written, or may get lost; else it can wait
	Text string // what it is
	Todo string // what to do
	Link string
}

// troubles finds what needs attention, the worst first.
func (c *Console) troubles(s *snapshot, samples []sample) (out []trouble) {
	if c.log != nil && c.log.Metrics().Storage.Failed {
		out = append(out, trouble{true, "The disk failed, and nothing is stored any more.", "Free space or replace the disk, then start the program again. What was acknowledged is there.", link("cluster")})
	}
	for i, gap := range s.Gaps {
		if i == 0 && s.NoQuorum() {
			out = append(out, trouble{true, gap, "Start a majority of the nodes, and check the network between them.", link("cluster")})
		} else {
			out = append(out, trouble{false, gap, "Check that all nodes run and are reachable.", link("cluster")})
		}
	}
	var offline, behind []string
	for _, t := range s.Topics {
		without, slow := 0, 0
		for _, p := range t.Partitions {
			switch {
			case p.Leader < 0:
				without++
			case p.Behind():
				slow++
			}
		}
		if without > 0 {
			offline = append(offline, fmt.Sprintf("%s (%d of %d)", t.Name, without, len(t.Partitions)))
		}
		if slow > 0 {
			behind = append(behind, fmt.Sprintf("%s (%d of %d)", t.Name, slow, len(t.Partitions)))
		}
	}
	if len(offline) > 0 {
		out = append(out, trouble{true, "Partitions without a leader can neither be read nor written: " + some(offline) + ".", "Start the nodes that are down. The cluster's page shows which.", link("cluster")})
	}
	for _, n := range s.Nodes {
		if n.Down {
			out = append(out, trouble{true, fmt.Sprintf("Node %d at %s is down.", n.ID, n.Addr), "Start it again. If it is gone for good, drain it on the cluster's page, so that the others take its replicas.", link("cluster")})
		}
		if n.Silent {
			out = append(out, trouble{true, fmt.Sprintf("Node %d at %s does not answer.", n.ID, n.Addr), "See whether it runs, and whether this machine reaches it.", link("cluster")})
		}
		if n.DirErr != nil {
			out = append(out, trouble{true, fmt.Sprintf("The disk of node %d failed.", n.ID), "Look at its log, mend or replace the disk, and start the node again.", link("cluster")})
		}
		if n.Total > 0 && 100*(n.Total-n.Usable)/n.Total >= fullPercent {
			out = append(out, trouble{n.Usable < n.Total/20, fmt.Sprintf("The disk of node %d is %d %% full: %s are left.", n.ID, 100*(n.Total-n.Usable)/n.Total, formatBytes(n.Usable)),
				"Make room, or keep less: lower retention.ms or retention.bytes of the largest topics.", link("topics", "sort", "size")})
		}
		if n.Obstacle != "" {
			out = append(out, trouble{false, fmt.Sprintf("Node %d cannot hand over all of its replicas.", n.ID), n.Obstacle, link("cluster")})
		}
	}
	if len(behind) > 0 {
		out = append(out, trouble{false, "Some replicas are not up to date: " + some(behind) + ".", "Wait if a node was just started. Else see whether a node is down or slow.", link("cluster")})
	}
	out = append(out, groupTroubles(s, samples)...)
	slices.SortStableFunc(out, func(a, b trouble) int {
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

func groupTroubles(s *snapshot, samples []sample) (out []trouble) {
	var idle, slow int
	for _, g := range s.Groups {
		switch {
		case g.Lag <= 0:
		case g.Idle():
			if idle++; idle <= troublesMax {
				out = append(out, trouble{false, fmt.Sprintf("Nobody works for group %s, and %s.", g.Name, plural(g.Lag, "record waits", "records wait")),
					"Start its program. If it is not needed any more, delete the group.", link("group", "name", g.Name)})
			}
		case fallsBehind(samples, g.Name):
			if slow++; slow <= troublesMax {
				out = append(out, trouble{false, fmt.Sprintf("Group %s falls behind: %s, and the number grows.", g.Name, plural(g.Lag, "record waits", "records wait")),
					"Start more members, up to one for each partition, or see what slows them down.", link("group", "name", g.Name)})
			}
		}
	}
	if more := max(idle-troublesMax, 0) + max(slow-troublesMax, 0); more > 0 {
		out = append(out, trouble{false, plural(more, "more group has", "more groups have") + " records that wait.", "The list of groups has them all.", link("groups")})
	}
	return out
}

// fallsBehind reports whether a group's lag has grown for a while: from each third of the time to the
// next.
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

// some names a few of a list.
func some(list []string) string {
	if len(list) > troublesMax {
		return strings.Join(list[:troublesMax], ", ") + fmt.Sprintf(" and %d more", len(list)-troublesMax)
	}
	return strings.Join(list, ", ")
}
