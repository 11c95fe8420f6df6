package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// linesMax is how many topics, partitions or groups a page lists.
const linesMax = 200

// paging describes the part of a list that a page shows.
type paging struct {
	From, To, All int
	Before, Next  string // links, "" at the ends
}

// paginate returns the page of list that the start parameter selects.
func paginate[T any](r *http.Request, list []T) ([]T, paging) {
	from, err := strconv.Atoi(r.URL.Query().Get("start"))
	if err != nil || from < 0 || from >= len(list) {
		from = 0
	}
	to := min(from+linesMax, len(list))
	p := paging{From: from + 1, To: to, All: len(list)}
	at := func(n int) string {
		q := r.URL.Query()
		q.Set("start", strconv.Itoa(n))
		return "?" + q.Encode()
	}
	if from > 0 {
		p.Before = at(max(from-linesMax, 0))
	}
	if to < len(list) {
		p.Next = at(to)
	}
	return list[from:to], p
}

// topicsData is the data of the topic list page.
type topicsData struct {
	Search, Sort  string
	Internal      bool
	Topics        []*topic
	Hidden        int // number of hidden internal topics
	Paging        paging
	Nodes         int
	Aggregates    []aggregatestate.Status
	AggregatesErr error
}

func (c *Console) topics(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	if r.Method == http.MethodPost {
		return c.createTopic(ctx, w, r)
	}
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	q := r.URL.Query()
	d := topicsData{Search: strings.TrimSpace(q.Get("search")), Sort: q.Get("sort"), Internal: q.Get("internal") != "", Nodes: len(s.Nodes),
		Aggregates: s.Aggregates, AggregatesErr: s.AggregatesErr}
	for _, t := range s.Topics {
		switch {
		case !strings.Contains(strings.ToLower(t.Name), strings.ToLower(d.Search)):
		case t.Internal && !d.Internal:
			d.Hidden++
		default:
			d.Topics = append(d.Topics, t)
		}
	}
	by := map[string]func(a, b *topic) int{
		"size":       func(a, b *topic) int { return cmp.Compare(b.Bytes, a.Bytes) },
		"records":    func(a, b *topic) int { return cmp.Compare(b.Records, a.Records) },
		"rate":       func(a, b *topic) int { return cmp.Compare(b.Rate, a.Rate) },
		"partitions": func(a, b *topic) int { return cmp.Compare(len(b.Partitions), len(a.Partitions)) },
	}[d.Sort]
	if by != nil {
		slices.SortStableFunc(d.Topics, by)
	} else {
		d.Sort = ""
	}
	d.Topics, d.Paging = paginate(r, d.Topics)
	notice := ""
	if name := q.Get("deleted"); name != "" && s.topics[name] == nil {
		notice = fmt.Sprintf("Topic %s was deleted.", name)
	}
	return c.render(w, r, "topics", http.StatusOK, page{Title: "Topics", Section: "topics", Live: max(s.refreshSeconds(), 5), Data: &d, Done: notice, Gaps: s.Gaps})
}

// changeError returns a pageError for a change that was rejected or whose outcome is unknown, or
// nil if err is nil.
func changeError(what string, err error, message string) error {
	if err == nil {
		return nil
	}
	if p := (*pageError)(nil); errors.As(err, &p) { // already has advice
		return err
	}
	err = errortext.Wrap(err, message)
	if !isRejection(err) {
		return &pageError{status: http.StatusBadGateway, text: what + ": the outcome is unknown.", todo: "The change may have been applied. Check before you try again.", err: err}
	}
	return &pageError{status: http.StatusBadRequest, text: what + " was rejected.", todo: "Go back and correct the error below.", err: err}
}

func (c *Console) createTopic(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	adm, err := c.admin()
	if err != nil {
		return err
	}
	f := r.PostForm
	name := strings.TrimSpace(f.Get("name"))
	partitions, replicas := int64(-1), int64(-1)
	if v := f.Get("partitions"); v != "" {
		partitions, err = strconv.ParseInt(v, 10, 32)
		if err != nil || partitions < 1 {
			return invalid("partitions", "%q is not a valid number of partitions.", v)
		}
	}
	if v := f.Get("replicas"); v != "" {
		replicas, err = strconv.ParseInt(v, 10, 16)
		if err != nil || replicas < 1 {
			return invalid("replicas", "%q is not a valid replication factor.", v)
		}
	}
	result, err := adm.CreateTopic(ctx, int32(partitions), int16(replicas), nil, name)
	may := access.OnTopic(kmsg.ACLOperationCreate, name)
	if err := changeError(fmt.Sprintf("Creating topic %q", name), c.explainDenied(err, may), result.ErrMessage); err != nil {
		err = blame(err, "name", kerr.TopicAlreadyExists, kerr.InvalidTopicException)
		err = blame(err, "partitions", kerr.InvalidPartitions)
		return blame(err, "replicas", kerr.InvalidReplicationFactor)
	}
	c.await(ctx, func(s *snapshot) bool { return s.topics[name] != nil })
	return redirect(w, r, "topic", "name", name, "did", "created")
}

// setting is a topic config.
type setting struct {
	Name, Value string
	Set         bool   // overridden for this topic, not inherited
	From        string // source of an inherited value
}

// topicData is the data of the topic page.
type topicData struct {
	Topic      *topic
	Partitions []*partition
	Paging     paging
	Settings   []setting
	SetCount   int
	// SettingsErr is why the configs cannot be shown.
	SettingsErr string
	Groups      []topicGroup
	Troubled    bool
	IsTable     bool
	HasStreams  bool
	// DeletesTiered is true if turning tiered storage off is allowed, and so deletes records.
	DeletesTiered bool
}

// topicGroup is a group that consumes a topic, with its lag in that topic.
type topicGroup struct {
	Group *group
	Lag   int64
}

func (c *Console) topic(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	if r.Method == http.MethodPost {
		return c.changeTopic(ctx, w, r)
	}
	s, t, err := c.topicOf(ctx, r.URL.Query().Get("name"))
	if err != nil {
		return err
	}
	d := topicData{Topic: t}
	d.Partitions, d.Paging = paginate(r, t.Partitions)
	for _, p := range t.Partitions {
		d.Troubled = d.Troubled || p.Leader < 0 || p.Behind()
	}
	for _, g := range s.Groups {
		if slices.Contains(g.Topics, t.Name) {
			d.Groups = append(d.Groups, topicGroup{g, s.lagIn(g, t.Name)})
		}
	}
	gaps := slices.Concat(c.aggregateNotice(ctx, t.Name), s.Gaps)
	describing, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	d.Settings, err = c.settings(describing, t.Name)
	if err = c.explainDenied(err, access.OnTopic(kmsg.ACLOperationDescribeConfigs, t.Name)); isDenied(err) {
		d.SettingsErr = errorSentence(err)
	} else if err != nil {
		d.SettingsErr, gaps = "The configs are unknown.", append(slices.Clip(gaps), "The configs are unknown: "+err.Error())
	}
	for i := range d.Settings {
		if d.Settings[i].Set {
			d.SetCount++
		}
	}
	on := func(name string) bool {
		return slices.ContainsFunc(d.Settings, func(s setting) bool { return s.Name == name && s.Value == "true" })
	}
	d.IsTable, d.DeletesTiered = on("leat.table"), on("remote.storage.enable") && on("remote.log.delete.on.disable")
	d.HasStreams = slices.ContainsFunc(d.Settings, func(s setting) bool { return s.Name == "leat.key.shape" && streamkey.IsShape(s.Value) })
	notice := map[string]string{"created": "The topic was created.", "set": "The config was changed.", "inherited": "The config was reset to its default.", "partitions": "The partitions were added."}
	return c.render(w, r, "topic", http.StatusOK, page{Title: t.Name, Section: "topics", Live: max(s.refreshSeconds(), 5), Data: &d, Done: notice[r.URL.Query().Get("did")], Gaps: gaps})
}

// settings returns the configs of a topic, overrides first.
func (c *Console) settings(ctx context.Context, name string) (out []setting, err error) {
	adm, err := c.admin()
	if err != nil {
		return nil, err
	}
	all, err := adm.DescribeTopicConfigs(ctx, name)
	if err != nil {
		return nil, err
	}
	rc, err := all.On(name, nil)
	if err != nil || rc.Err == nil && len(rc.Configs) == 0 {
		rc.Err = errIncomplete
	}
	if rc.Err != nil {
		return nil, fmt.Errorf("configs of topic %q: %w", name, rc.Err)
	}
	for i := range rc.Configs {
		p := &rc.Configs[i]
		s := setting{Name: p.Key, Value: p.MaybeValue(), Set: p.Source == kmsg.ConfigSourceDynamicTopicConfig, From: "default"}
		if !s.Set && p.Source != kmsg.ConfigSourceDefaultConfig {
			s.From = "broker"
		}
		if p.Sensitive {
			s.Value = "(secret)"
		}
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b setting) int {
		switch {
		case a.Set && !b.Set:
			return -1
		case b.Set && !a.Set:
			return 1
		}
		return strings.Compare(a.Name, b.Name)
	})
	return out, nil
}

func (c *Console) changeTopic(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	s, t, err := c.topicOf(ctx, f.Get("name"))
	if err != nil {
		return err
	}
	adm, err := c.admin()
	if err != nil {
		return err
	}
	back := link("topic", "name", t.Name)
	switch f.Get("action") {
	case "set", "inherit":
		return c.changeSetting(ctx, w, r, s, t)
	case "partitions":
		n, err := strconv.ParseInt(f.Get("partitions"), 10, 32)
		if err != nil || int(n) <= len(t.Partitions) {
			return invalid("partitions", "The topic has %s, and the count can only be increased; got %q.", plural(len(t.Partitions), "partition", "partitions"), f.Get("partitions"))
		}
		q := question{Title: "Add partitions to topic " + t.Name + "?", From: formatCount(len(t.Partitions)), To: formatCount(n), Button: "Add the partitions", Back: back, Object: []any{t.ID},
			Effects: []string{"Most keys will map to another partition, so their new records can be consumed before their old ones. Partitions cannot be removed."}}
		if !q.isAgreed(r) {
			return c.ask(w, r, "topics", q)
		}
		results, err := adm.UpdatePartitions(ctx, int(n), t.Name)
		may := access.OnTopic(kmsg.ACLOperationAlter, t.Name)
		one, ok := results[t.Name]
		if !ok {
			one.Err = errIncomplete
		}
		if err := changeError("Increasing the topic to "+plural(n, "partition", "partitions"), c.explainDenied(cmp.Or(err, one.Err), may), one.ErrMessage); err != nil {
			return blame(err, "partitions", kerr.InvalidPartitions, kerr.InvalidRequest, kerr.PolicyViolation)
		}
		c.await(ctx, func(s *snapshot) bool { now := s.topics[t.Name]; return now != nil && len(now.Partitions) >= int(n) })
		return redirect(w, r, "topic", "name", t.Name, "did", "partitions")
	case "delete":
		if f.Get("confirm") != t.Name {
			return invalid("confirm", "Nothing was deleted: the confirmation does not match %s.", t.Name)
		}
		if a := s.aggregate(t.Name); a != nil && a.Processes == 0 { // its question says whether the totals can be rebuilt
			return c.deleteAggregate(ctx, w, r, s, a)
		}
		effects, err := s.tableDeletion(t.Name)
		if err != nil {
			return err
		}
		_, records := c.countRecords(ctx, t, func(*partition) (from, to int64) { return 0, forever })
		q := question{Title: "Delete topic " + t.Name + "?", Button: "Delete the topic and " + records.String(), Back: back, Object: []any{t.ID}, Amount: records.N,
			Effects: append(effects, "This deletes its configs and all its records. It cannot be undone.")}
		q.addSourceLoss(adminclient.SourceDeleted, s, t)
		if !q.isAgreed(r) {
			return c.ask(w, r, "topics", q)
		}
		result, err := adm.DeleteTopic(ctx, t.Name)
		may := access.OnTopic(kmsg.ACLOperationDelete, t.Name)
		if err := changeError("Deleting "+t.Name, c.explainDenied(err, may), result.ErrMessage); err != nil {
			return err
		}
		c.await(ctx, func(s *snapshot) bool { return s.topics[t.Name] == nil })
		return redirect(w, r, "topics", "deleted", t.Name)
	}
	return badRequest("Unknown action.")
}
