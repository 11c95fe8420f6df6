package console

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/adminclient"
)

// unknown is the value of a count, size, offset or rate that the brokers did not report. Pages show it
// as "unknown", never as zero.
const unknown = -1

// errIncomplete is the error of a response that omits something that the request named.
var errIncomplete = errors.New("the broker's response is incomplete")

// sum adds two values. The result is unknown if either is.
func sum[T int64 | float64](a, b T) T {
	if a < 0 || b < 0 {
		return unknown
	}
	return a + b
}

// unavailable is the error of a page that cannot be shown without something that is unknown.
func unavailable(err error, format string, args ...any) error {
	if isDenied(err) {
		return &pageError{status: http.StatusForbidden, text: fmt.Sprintf(format, args...), todo: "An administrator can add the missing ACL.", err: err}
	}
	return &pageError{status: http.StatusServiceUnavailable, text: fmt.Sprintf(format, args...),
		todo: "Check the overview for nodes that are down, and try again.", err: err}
}

// noQuorum is the gap of a cluster without a controller.
const noQuorum = "The cluster has no controller and may have lost its quorum. The state of nodes, leaders and replicas is unknown; pages show the last known one."

// quorumGap names a lost quorum on the page of an error that it may have caused. The error itself only has a symptom.
func (c *Console) quorumGap(r *http.Request, p *pageError) []string {
	if p.status != http.StatusServiceUnavailable {
		return nil
	}
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil || !s.NoQuorum() { // the page shows p in any case
		return nil
	}
	return []string{noQuorum}
}

// isRejection reports whether an error says that the brokers did not carry out a change. After a timeout,
// an internal error or a lost response, they may have.
func isRejection(err error) bool {
	var code *kerr.Error
	return errors.As(err, &code) && code != kerr.UnknownServerError && code != kerr.RequestTimedOut && code != kerr.NotEnoughReplicasAfterAppend
}

// gapList explains unknown values, one sentence each. A gap whose cause is a denial is a limit of the user, never a fault.
type gapList struct{ faults, limits []string }

// note adds a gap, unless err is nil.
func (l *gapList) note(err error, format string, args ...any) {
	if isDenied(err) {
		l.limits = append(l.limits, fmt.Sprintf(format, args...)+": "+err.Error())
	} else if err != nil {
		l.faults = append(l.faults, fmt.Sprintf(format, args...)+": "+err.Error())
	}
}

// noteEach adds a gap that lists the names with a fault, and one that lists those with a denial.
func (l *gapList) noteEach(errs map[string]error, what string) {
	maps.DeleteFunc(errs, func(_ string, err error) bool { return err == nil })
	for _, denied := range []bool{false, true} {
		names := slices.SortedFunc(maps.Keys(errs), adminclient.CompareTopics)
		names = slices.DeleteFunc(names, func(name string) bool { return isDenied(errs[name]) != denied })
		if len(names) > 0 {
			l.note(errs[names[0]], "%s: %s", what, abbreviateList(names))
		}
	}
}

// explainGaps sets the sentences that explain the unknown values of a snapshot.
func (s *snapshot) explainGaps() {
	var all, ofQueues gapList
	if s.HidesTopics() || s.HidesGroups() {
		all.limits = append(all.limits, "Your ACLs may hide topics, groups or queues. Lists and totals cover only what you may describe; the rest is unknown.")
	} else {
		all.note(s.visibility.Groups, "Whether the lists are complete is unknown")
	}
	if s.NoQuorum() {
		all.faults = append(all.faults, noQuorum)
	}
	if h := s.hidden; h != nil && h.UnderReplicated+h.WithoutLeader > 0 {
		all.faults = append(all.faults, fmt.Sprintf("In topics that you may not describe, %d partitions are under-replicated and %d have no leader. Their names are unknown.",
			h.UnderReplicated, h.WithoutLeader))
	}
	topics, groups, members := make(map[string]error), make(map[string]error), make(map[string]error)
	for _, t := range s.Topics {
		topics[t.Name] = t.gap()
	}
	for _, g := range s.Groups {
		groups[g.Name] = g.Err
		if g.Err == nil {
			members[g.Name] = g.membersErr
		}
	}
	all.noteEach(topics, "Partitions or offsets of these topics are unknown")
	all.note(s.GroupsErr, "Some groups may be unknown")
	all.noteEach(groups, "The committed offsets of these groups are unknown")
	all.noteEach(members, "The assignments of these groups are unknown")
	depths, letters := make(map[string]error), make(map[string]error)
	for _, q := range s.Queues {
		if q.Depth < 0 {
			depths[q.Name] = cmp.Or(q.Err, errors.New(q.Unknown[0]))
		}
		if q.DeadLetters < 0 {
			letters[q.Name] = cmp.Or(q.Err, q.DeadLettersErr, errors.New(q.Unknown[len(q.Unknown)-1]))
		}
	}
	ofQueues.noteEach(depths, "The depth of these queues is unknown")
	ofQueues.noteEach(letters, "It is unknown whether these queues have dead letters")
	all.faults = append(all.faults, ofQueues.faults...)
	all.note(s.NodesErr, "It is unknown whether nodes are down or draining")
	for _, n := range s.Nodes {
		if !isDenied(n.DirsErr) { // a denied request is not a fault
			all.note(n.DirsErr, "The disk usage of node %d is unknown", n.ID)
		}
		if !isDenied(n.HealthErr) && n.unreachable == nil { // an unreachable node has an alert of its own
			all.note(n.HealthErr, "The alerts and backups of node %d are unknown", n.ID)
		}
	}
	s.Gaps = slices.Concat(all.faults, all.limits)
	s.Limits, s.QueueLimits = all.limits, ofQueues.limits
}
