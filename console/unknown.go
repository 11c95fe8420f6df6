package console

import (
	"cmp"
	"errors"
	"fmt"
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

// gaps explains the unknown values of a snapshot, one sentence each. limits are those that the user's ACLs cause.
func (s *snapshot) gaps() (out, limits []string) {
	note := func(err error, format string, args ...any) {
		if isDenied(err) {
			limits = append(limits, fmt.Sprintf(format, args...)+": "+err.Error())
		} else if err != nil {
			out = append(out, fmt.Sprintf(format, args...)+": "+err.Error())
		}
	}
	if s.HidesTopics() || s.HidesGroups() {
		limits = append(limits, "Your ACLs may hide topics, groups or queues. Lists and totals cover only what you may describe; the rest is unknown.")
	} else {
		note(s.visibility.Groups, "Whether the lists are complete is unknown")
	}
	if s.NoQuorum() {
		out = append(out, noQuorum)
	}
	if h := s.hidden; h != nil && h.UnderReplicated+h.WithoutLeader > 0 {
		out = append(out, fmt.Sprintf("In topics that you may not describe, %d partitions are under-replicated and %d have no leader. Their names are unknown.",
			h.UnderReplicated, h.WithoutLeader))
	}
	var topics, groups, members []string
	var topicErr, groupErr, membersErr error
	for _, t := range s.Topics {
		if err := t.gap(); err != nil {
			topics, topicErr = append(topics, t.Name), err
		}
	}
	for _, g := range s.Groups {
		if g.Err != nil {
			groups, groupErr = append(groups, g.Name), g.Err
		} else if g.membersErr != nil {
			members, membersErr = append(members, g.Name), g.membersErr
		}
	}
	slices.SortFunc(topics, adminclient.CompareTopics)
	note(topicErr, "Partitions or offsets of these topics are unknown: %s", abbreviateList(topics))
	note(s.GroupsErr, "Some groups may be unknown")
	note(groupErr, "The committed offsets of these groups are unknown: %s", abbreviateList(groups))
	note(membersErr, "The assignments of these groups are unknown: %s", abbreviateList(members))
	var queues, letters []string
	var queueErr, lettersErr error
	for _, q := range s.Queues {
		if q.Depth < 0 {
			queues, queueErr = append(queues, q.Name), cmp.Or(q.Err, errors.New(q.Unknown[0]))
		}
		if q.DeadLetters < 0 {
			letters, lettersErr = append(letters, q.Name), cmp.Or(q.Err, errors.New(q.Unknown[len(q.Unknown)-1]))
		}
	}
	note(queueErr, "The depth of these queues is unknown: %s", abbreviateList(queues))
	note(lettersErr, "It is unknown whether these queues have dead letters: %s", abbreviateList(letters))
	note(s.NodesErr, "It is unknown whether nodes are down or draining")
	for _, n := range s.Nodes {
		if !isDenied(n.DirsErr) { // a denied request is not a fault
			note(n.DirsErr, "The disk usage of node %d is unknown", n.ID)
		}
		if !isDenied(n.HealthErr) && n.unreachable == nil { // an unreachable node has an alert of its own
			note(n.HealthErr, "The alerts and backups of node %d are unknown", n.ID)
		}
	}
	return out, limits
}
