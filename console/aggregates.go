package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// aggregateData is the data of the page of one version of an aggregate.
type aggregateData struct {
	aggregatestate.Status
	Advice string
}

// aggregate returns the version whose table and group have a name, or nil.
func (s *snapshot) aggregate(table string) *aggregatestate.Status {
	i := slices.IndexFunc(s.Aggregates, func(a aggregatestate.Status) bool { return a.Table() == table })
	if i < 0 {
		return nil
	}
	return &s.Aggregates[i]
}

// isElection reports whether a group only elects the writer of an aggregate. Its lag of 0 would contradict the aggregate's, so
// the pages show the aggregate in its place.
func (s *snapshot) isElection(name string) bool {
	g := s.groups[name]
	return s.aggregate(name) != nil && (g == nil || len(g.commits) == 0)
}

func (s *snapshot) removeElections() {
	s.Groups = slices.DeleteFunc(s.Groups, func(g *group) bool { return s.isElection(g.Name) })
}

func (c *Console) aggregate(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	table := r.URL.Query().Get("name")
	if r.Method == http.MethodPost {
		table = r.PostForm.Get("name")
	}
	a := s.aggregate(table)
	if a == nil {
		return c.missingAggregate(ctx, s, table)
	}
	if r.Method == http.MethodPost {
		return c.deleteAggregate(ctx, w, r, s, a)
	}
	gaps := s.Gaps
	if a.State() == "unknown" && s.AggregatesErr != nil {
		reason := s.AggregatesErr.Error()
		if isDenied(s.AggregatesErr) {
			needed := access.OnGroup(kmsg.ACLOperationDescribe, table)
			if s.topics[a.Source] == nil {
				needed = access.OnTopic(kmsg.ACLOperationDescribe, a.Source)
			}
			reason = errorSentence(c.explainDenied(s.AggregatesErr, needed))
		}
		gaps = append(slices.Clip(gaps), "The state is unknown: "+reason)
	}
	return c.render(w, r, "aggregate", http.StatusOK, page{Title: table, Section: "topics", Live: s.refreshSeconds(), Gaps: gaps,
		Data: &aggregateData{*a, aggregateAdvice(a)}})
}

// missingAggregate returns the error for a version that the snapshot lacks. Listing it takes its table and its positions.
func (c *Console) missingAggregate(ctx context.Context, s *snapshot, table string) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	absent := error(&pageError{status: http.StatusNotFound, text: fmt.Sprintf("Aggregate %q does not exist.", table), todo: "It may have been deleted. See the Topics page."})
	if s.AggregatesErr != nil {
		absent = unavailable(s.AggregatesErr, "The state of aggregate %q is unknown.", table)
	}
	if s.topics[table] == nil {
		return c.missingTopic(ctx, s, table, absent)
	}
	positions := aggregatestate.Owner(table) + aggregatestate.PositionsSuffix
	_, err = adminclient.NewTable(client, positions, probeTimeout).Get(ctx, nil)
	if isDenied(err) {
		return c.explainDenied(err, access.OnTopic(kmsg.ACLOperationRead, positions))
	}
	return absent
}

// aggregateAdvice returns what an operator can do for an aggregate that has stopped, or "".
func aggregateAdvice(a *aggregatestate.Status) string {
	switch {
	case a.FailedOffset >= 0:
		return "Look at the record, and deploy a program that can fold it. That program continues at this record, and counts nothing twice."
	case a.Failure != "":
		return "Fix the cause. A process that has the aggregate open tries again within 30 seconds. If the aggregate is no longer needed, delete it."
	case a.Processes == 0 && a.Lag > 0:
		return "Start its program. If this version has been replaced, delete it."
	}
	return ""
}

// canRebuild reports whether the source of a version is known to have all its records.
func (s *snapshot) canRebuild(a *aggregatestate.Status) bool {
	source := s.topics[a.Source]
	return source != nil && a.Lag >= 0 && !slices.ContainsFunc(source.Partitions, func(p *partition) bool { return p.Start != 0 })
}

// tableDeletion returns what deleting a topic does to the aggregate that owns it, if any, or why the brokers would reject that.
func (s *snapshot) tableDeletion(topic string) (effects []string, rejected error) {
	for _, a := range s.Aggregates {
		switch {
		case topic == a.Name+aggregatestate.PositionsSuffix:
			return nil, badRequest("Nothing was deleted: the topic has the positions of aggregate %s. It is deleted with the aggregate's last version.", a.Name)
		case topic != a.Table():
		case s.canRebuild(&a):
			return []string{fmt.Sprintf("This is a table of aggregate %s, which builds it again from %s. Until then, its totals are incomplete.", a.Name, a.Source)}, nil
		default:
			return nil, badRequest("Nothing was deleted: the topic has totals of aggregate %s that %s may be unable to rebuild. To delete them, stop its program first.", a.Name, a.Source)
		}
	}
	return nil, nil
}

func (c *Console) deleteAggregate(ctx context.Context, w http.ResponseWriter, r *http.Request, s *snapshot, a *aggregatestate.Status) error {
	table := a.Table()
	if a.Processes > 0 {
		return badRequest("Nothing was deleted: %v.", adminclient.ErrAggregateOpen)
	}
	loss := "Its source may no longer have all the records that it has counted, so the totals cannot be built again."
	if s.canRebuild(a) {
		loss = "Its source still has all records, so a program that opens this version builds it again."
	}
	q := question{Title: "Delete aggregate " + table + "?", Button: "Delete the totals", Back: link("aggregate", "name", table),
		Object: []any{s.topicID(table), loss}, Effects: []string{"This deletes all its rows. " + loss, "The source and the other versions stay."}}
	if !q.isAgreed(r) {
		return c.ask(w, r, "topics", q)
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	_, err = adminclient.DeleteAggregate(ctx, client, a.Name, []int{a.Version}, probeTimeout)
	if errors.Is(err, adminclient.ErrAggregateOpen) || errors.Is(err, adminclient.ErrNoAggregate) {
		return badRequest("Nothing was deleted: %v.", err)
	}
	needed := access.OnTopic(kmsg.ACLOperationDelete, table)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		needed = access.OnGroup(kmsg.ACLOperationDelete, table)
	}
	if err := changeError("Deleting "+table, c.explainDenied(err, needed), ""); err != nil {
		return err
	}
	c.await(ctx, func(s *snapshot) bool { return s.topics[table] == nil })
	return redirect(w, r, "topics", "deleted", table)
}

// aggregateNotice returns the warning of a page that shows the rows or the records of a topic. It is empty unless they are
// totals that are not current.
func (c *Console) aggregateNotice(ctx context.Context, topic string) []string {
	if name, _ := aggregatestate.ParseTable(topic); name == "" {
		return nil
	}
	shapes, err := c.shapes(ctx, topic)
	if err != nil || shapes.Notice == "" { // the page reports that error itself
		return nil
	}
	return []string{"These totals may not be current: " + shapes.Notice + "."}
}

// aggregateAlerts returns the alerts of the aggregates that have failed, or that no process maintains.
func aggregateAlerts(s *snapshot) (out []alert) {
	for i := range s.Aggregates {
		a := &s.Aggregates[i]
		if advice := aggregateAdvice(a); advice != "" {
			out = append(out, alert{a.Failure != "", sentence(a.Notice()), advice, link("aggregate", "name", a.Table())})
		}
	}
	if more := len(out) - alertsMax; more > 0 {
		out = append(out[:alertsMax], alert{true, plural(more, "more aggregate has", "more aggregates have") + " stopped.", "See the Topics page.", link("topics")})
	}
	return out
}
