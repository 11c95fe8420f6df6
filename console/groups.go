package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/properties"
)

// groupsData is the data of the group list page.
type groupsData struct {
	Search string
	Groups []*group
	Paging paging
	Err    error
}

func (c *Console) groups(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	d := groupsData{Search: strings.TrimSpace(r.URL.Query().Get("search")), Err: cmp.Or(s.GroupsErr, s.visibility.Groups)}
	for _, g := range s.Groups {
		if strings.Contains(strings.ToLower(g.Name), strings.ToLower(d.Search)) {
			d.Groups = append(d.Groups, g)
		}
	}
	slices.SortStableFunc(d.Groups, byLag)
	d.Groups, d.Paging = paginate(r, d.Groups)
	notice := ""
	if name := r.URL.Query().Get("deleted"); name != "" && s.groups[name] == nil && s.GroupsErr == nil {
		notice = fmt.Sprintf("Group %s was deleted.", name)
	}
	return c.render(w, r, "groups", http.StatusOK, page{Title: "Groups", Section: "groups", Live: max(s.refreshSeconds(), 5), Data: &d, Done: notice, Gaps: s.Gaps})
}

// byLag sorts groups with an unknown lag first, then by descending lag.
func byLag(a, b *group) int { return cmp.Compare(uint64(b.Lag), uint64(a.Lag)) }

// groupLine is a group's position in one partition.
type groupLine struct {
	base.TopicPartition
	Committed, End, Lag int64 // -1 if unknown
	Member              string
	Mirror              *mirrorStatus // nil if unknown
}

// groupData is the data of the group page.
type groupData struct {
	Group   *group
	State   string
	Members []adminclient.Member
	Lines   []groupLine
	Paging  paging
	Chart   chart
	Topics  []string
	// DeadLetterTopic is the default dead letter topic of Log.Process, or "" if it does not exist.
	DeadLetterTopic string
}

// describe describes a classic or KIP-848 group.
func (c *Console) describe(ctx context.Context, g *group) (adminclient.Group, error) {
	adm, err := c.admin()
	if err != nil {
		return adminclient.Group{}, err
	}
	d, err := adminclient.DescribeConsumerGroup(ctx, adm, g.Name)
	// DescribeGroups would report no members for an existing KIP-848 group.
	if err != nil && (!strings.EqualFold(g.Type, "consumer") || errors.Is(err, kerr.GroupIDNotFound)) {
		d, _, err = adminclient.DescribeClassicGroup(ctx, adm, g.Name)
	}
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shards.Errs) > 0 { // a group has one shard
		err = shards.Errs[0].Err
	}
	if err != nil {
		return d, c.explainDenied(fmt.Errorf("describing group %q: %w", g.Name, err), access.OnGroup(kmsg.ACLOperationDescribe, g.Name))
	}
	return d, nil
}

func (c *Console) group(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	name := r.URL.Query().Get("name")
	if r.Method == http.MethodPost {
		name = r.PostForm.Get("name")
	}
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	g := s.groups[name]
	if s.isElection(name) {
		return redirect(w, r, "aggregate", "name", name)
	}
	if g == nil && s.GroupsErr != nil {
		return unavailable(s.GroupsErr, "It is unknown whether group %q exists.", name)
	}
	if g == nil {
		return c.missingGroup(ctx, s, name, &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Group %q does not exist.", name),
			todo: "It may have been deleted, or its offsets may have expired. See the Groups page."})
	}
	if r.Method == http.MethodPost {
		return c.changeGroup(ctx, w, r, s, g)
	}
	describing, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	gaps := s.Gaps
	described, err := c.describe(describing, g)
	if isDenied(err) {
		return err
	} else if err != nil {
		gaps = append(slices.Clip(gaps), "The members are unknown: "+err.Error())
		g = &group{Name: name, Topics: g.Topics, Lag: unknown, Err: err} // the snapshot may be older than the fault
	}
	d := groupData{Group: g, State: described.State, Members: described.Members, Topics: g.Topics, Chart: lagChart(c.samples(), name, s.At)}
	if topic := properties.DeadLetterPrefix + name; s.topics[topic] != nil {
		d.DeadLetterTopic = topic
	}
	owners := make(map[base.TopicPartition]string)
	for tp := range g.commits.all() {
		owners[tp] = ""
	}
	for _, name := range g.Topics {
		if t := s.topics[name]; t != nil {
			for _, p := range t.Partitions {
				owners[base.TopicPartition{Topic: name, Partition: p.Number}] = ""
			}
		}
	}
	maps.Copy(owners, described.Owners())
	for tp, owner := range owners {
		l := groupLine{TopicPartition: tp, Committed: -1, End: -1, Lag: -1, Member: owner, Mirror: g.mirrored[tp]}
		if at, ok := g.commits.of(tp); ok {
			l.Committed = at
		}
		if p := s.find(tp); p != nil {
			l.End = p.End
			if l.Committed >= 0 || g.Err == nil {
				l.Lag = s.lags.Of(g.unread(tp.Topic, p))
			}
		}
		d.Lines = append(d.Lines, l)
	}
	slices.SortFunc(d.Lines, func(a, b groupLine) int { return a.Compare(b.TopicPartition) })
	d.Lines, d.Paging = paginate(r, d.Lines)
	notice := ""
	if r.URL.Query().Get("did") == "reset" {
		notice = "The offsets were reset."
	}
	return c.render(w, r, "group", http.StatusOK, page{Title: name, Section: "groups", Live: s.refreshSeconds(), Data: &d, Done: notice, Gaps: gaps})
}

// move is the planned offset reset of one partition.
type move struct {
	Topic     string `json:"t"`
	Partition int32  `json:"p"`
	To        int64  `json:"o"`
	From      int64  `json:"-"` // -1 if nothing is committed
	Left      int64  `json:"-"` // the lag after the reset

	records tally // between the group's position and To
	back    bool  // To is before the position
}

// Change describes the effect of the move.
func (m *move) Change() string {
	switch {
	case m.records.N > 0 && m.back:
		return m.records.String() + " reprocessed"
	case m.records.N > 0:
		return m.records.String() + " skipped"
	case m.From < 0:
		return "first commit"
	}
	return "no records affected"
}

// resetData is the data of the reset preview page.
type resetData struct {
	Group *group
	Moves []move
	Shown []move
	Plan  string // the offsets that the form commits, as JSON
	Again tally
	Skips tally
	// Question ties the plan to the state from which it was made, and Input plans again if that has changed.
	Question *question
	Input    url.Values
}

// groupQuestion returns a question about a group. A group has no id, so its offsets and their topics identify it.
func groupQuestion(s *snapshot, g *group) *question {
	q := &question{Back: link("group", "name", g.Name), Object: []any{g.commits}}
	for _, name := range g.Topics {
		q.Object = append(q.Object, s.topicID(name))
	}
	return q
}

func (c *Console) changeGroup(ctx context.Context, w http.ResponseWriter, r *http.Request, s *snapshot, g *group) error {
	adm, err := c.admin()
	if err != nil {
		return err
	}
	described, err := c.describe(ctx, g)
	if err != nil {
		return err
	}
	if len(described.Members) > 0 {
		return &pageError{status: http.StatusConflict, text: fmt.Sprintf("Group %s has %s, which would ignore the change.", g.Name, plural(len(described.Members), "member", "members")),
			todo: "Stop the members, then try again. Nothing was changed."}
	}
	f := r.PostForm
	q := groupQuestion(s, g)
	switch f.Get("action") {
	case "preview":
		return c.previewReset(ctx, w, r, s, g)
	case "reset":
		if q.isOutdated(r) {
			return c.previewReset(ctx, w, r, s, g)
		}
		var moves []move
		if err := json.Unmarshal([]byte(f.Get("plan")), &moves); err != nil || len(moves) == 0 {
			return badRequest("The reset plan is missing or invalid.")
		}
		var offsets kadm.Offsets
		for _, m := range moves {
			if t := s.topics[m.Topic]; t != nil && t.Err != nil {
				return unavailable(t.Err, "The partitions of %s are unknown. Nothing was changed.", t.Name)
			}
			if s.find(base.TopicPartition{Topic: m.Topic, Partition: m.Partition}) == nil || m.To < 0 {
				return badRequest("Partition %d of %s no longer exists. Nothing was changed.", m.Partition, m.Topic)
			}
			offsets.AddOffset(m.Topic, m.Partition, m.To, -1)
		}
		if err := adm.CommitAllOffsets(ctx, g.Name, offsets); err != nil {
			return changeError("Resetting the offsets of group "+g.Name, c.explainDenied(err, access.OnGroup(kmsg.ACLOperationRead, g.Name)), "")
		}
		c.invalidate()
		return redirect(w, r, "group", "name", g.Name, "did", "reset")
	case "delete":
		if typed := f.Get("confirm"); typed != g.Name && typed != oneLine(g.Name) {
			return invalid("confirm", "Nothing was deleted: the confirmation does not match %s.", g.Name)
		}
		q.Title, q.Button = "Delete group "+g.Name+"?", "Delete the group"
		q.Effects = []string{"This deletes its committed offsets in " + cmp.Or(abbreviateList(g.Topics), "all topics") + ". Its consumers will start over, and may reprocess or skip records."}
		if !q.isAgreed(r) {
			return c.ask(w, r, "groups", *q)
		}
		result, err := adm.DeleteGroup(ctx, g.Name)
		if err = cmp.Or(err, result.Err); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return changeError("Deleting group "+g.Name, c.explainDenied(err, access.OnGroup(kmsg.ACLOperationDelete, g.Name)), "")
		}
		c.invalidate()
		return redirect(w, r, "groups", "deleted", g.Name)
	}
	return badRequest("Unknown action.")
}

// resetKinds maps the values of the reset form to kinds.
var resetKinds = map[string]adminclient.ResetKind{"oldest": adminclient.ToEarliest, "newest": adminclient.ToLatest, "offset": adminclient.ToOffset, "shift": adminclient.ShiftBy, "time": adminclient.ToTime}

// previewReset renders the effect of a reset, with a form that commits exactly those offsets.
func (c *Console) previewReset(ctx context.Context, w http.ResponseWriter, r *http.Request, s *snapshot, g *group) error {
	f := r.PostForm
	if g.Err != nil {
		return unavailable(g.Err, "The committed offsets of group %s are unknown.", g.Name)
	}
	var topics []*topic
	for _, name := range g.Topics {
		if t := s.topics[name]; t != nil && (f.Get("topic") == "" || f.Get("topic") == name) {
			if err := t.gap(); err != nil {
				return unavailable(err, "The offsets of topic %s are unknown, so no reset can be planned.", t.Name)
			}
			topics = append(topics, t)
		}
	}
	kind, known := resetKinds[f.Get("to")]
	reset := adminclient.Reset{Kind: kind}
	var times adminclient.Offsets
	var err error
	switch {
	case !known:
		return invalid("to", "Choose a position to reset to.")
	case kind == adminclient.ToOffset, kind == adminclient.ShiftBy:
		reset.N, err = strconv.ParseInt(strings.TrimSpace(f.Get("number")), 10, 64)
		if err != nil {
			return invalid("number", "%q is not an integer.", f.Get("number"))
		}
	case kind == adminclient.ToTime:
		at, err := parseTime(f.Get("time"))
		if err != nil {
			return err
		}
		client, err := c.connect()
		if err != nil {
			return err
		}
		// Negative timestamps have other meanings.
		times = listOffsets(ctx, client, topics, max(at.UnixMilli(), 0), false)
		if err := times.Err(); err != nil {
			return unavailable(err, "The offsets at that time are unknown, so no reset can be planned.")
		}
	}
	d := resetData{Group: g, Moves: []move{}, Question: groupQuestion(s, g), Input: url.Values{"topic": f["topic"], "to": f["to"], "number": f["number"], "time": f["time"]}}
	d.Question.prepare(r)
	counting, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var left []adminclient.Unread // what each move leaves unread
	for _, t := range topics {
		planned := make(map[int32]move)
		for _, p := range t.Partitions {
			tp := base.TopicPartition{Topic: t.Name, Partition: p.Number}
			m := move{Topic: t.Name, Partition: p.Number, From: -1}
			if at, ok := g.commits.of(tp); ok {
				m.From = at
			}
			var ok bool
			m.To, ok = reset.Offset(m.From, p.Start, p.End, times.Of(t.Name, p.Number).Offset())
			if !ok {
				continue
			}
			m.back = m.To < m.From
			planned[p.Number] = m
		}
		// As for its lag, a group is at the log start if it has no commit, or one that was trimmed.
		counts, _ := c.countRecords(counting, t, func(p *partition) (from, to int64) {
			m := planned[p.Number]
			return min(m.From, m.To), max(m.From, m.To)
		})
		for _, number := range slices.Sorted(maps.Keys(planned)) {
			m := planned[number]
			m.records = counts[number]
			if m.back {
				d.Again = d.Again.plus(m.records)
			} else {
				d.Skips = d.Skips.plus(m.records)
			}
			d.Moves = append(d.Moves, m)
			left = append(left, s.rangeToEnd(t, t.Partitions[number], m.To))
		}
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	lagging, cancel := context.WithTimeout(ctx, nodeTimeout) // reading records may have used up the first timeout
	defer cancel()
	lags := adminclient.CountLags(lagging, client, left)
	for i := range d.Moves {
		d.Moves[i].Left = lags.Of(left[i])
	}
	plan, err := json.Marshal(d.Moves)
	if err != nil {
		return err
	}
	d.Plan, d.Shown = string(plan), d.Moves[:min(len(d.Moves), linesMax)]
	return c.render(w, r, "reset", http.StatusOK, page{Title: "Reset offsets of " + g.Name, Section: "groups", Data: &d})
}
