package console

import (
	"fmt"
	"slices"
	"strings"
)

// aggregateAlerts returns the alerts of the aggregates that have failed, or that no process maintains. A node that has
// one open reports its failure itself.
func aggregateAlerts(s *snapshot) (out []alert) {
	ofNodes := nodeAlerts(s)
	var idle []string
	for _, a := range s.Aggregates {
		text := fmt.Sprintf("%s has stopped: %s", a.Table(), a.Failure)
		isReported := slices.ContainsFunc(ofNodes, func(other alert) bool { return strings.Contains(other.Text, text) })
		switch {
		case a.Failure != "" && !isReported && len(out) < alertsMax:
			out = append(out, alert{true, "Aggregate " + text,
				"Fix the cause. A process that has the aggregate open tries again every 30 seconds.", link("topics")})
		case a.Failure == "" && a.Processes == 0 && a.Lag > 0:
			idle = append(idle, a.Table())
		}
	}
	if len(idle) > 0 {
		out = append(out, alert{false, "These aggregates are behind, and no process has them open: " + abbreviateList(idle) + ".",
			"Start their programs. A version that has been replaced is deleted after an hour, if it could be rebuilt.", link("topics")})
	}
	return out
}
