package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
)

// queuesData is the data of the queue list page.
type queuesData struct {
	Queues []*adminclient.Queue
	Paging paging
	Err    error
}

func (c *Console) queues(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	d := queuesData{Err: cmp.Or(s.GroupsErr, s.visibility.Groups)}
	d.Queues, d.Paging = paginate(r, s.Queues)
	return c.render(w, r, "queues", http.StatusOK, page{Title: "Queues", Section: "queues", Live: max(s.refreshSeconds(), 5), Data: &d, Gaps: slices.Concat(s.Gaps, s.QueueLimits)})
}

// queueData is the data of the queue page.
type queueData struct {
	Queue       *adminclient.Queue
	Partitions  []adminclient.QueuePartition
	Paging      paging
	Topics      []string
	Settings    []adminclient.QueueSetting
	SettingsErr error
}

func (c *Console) queue(w http.ResponseWriter, r *http.Request) error {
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
	at, ok := slices.BinarySearchFunc(s.Queues, name, func(q *adminclient.Queue, name string) int { return strings.Compare(q.Name, name) })
	switch {
	case !ok && s.GroupsErr != nil:
		return unavailable(s.GroupsErr, "It is unknown whether queue %q exists.", name)
	case !ok:
		return c.missingGroup(ctx, s, name, noQueue(name))
	}
	q := s.Queues[at]
	switch {
	case isDenied(q.Err):
		return &pageError{status: http.StatusForbidden, text: "Describing the queue is not authorized.", todo: "It needs describe on the group and on the queue's topics.", err: q.Err}
	case q.Err != nil:
		return unavailable(q.Err, "The state of queue %s is unknown.", name)
	case r.Method == http.MethodPost:
		return c.changeQueue(ctx, w, r, s, q)
	}
	d := queueData{Queue: q}
	d.Partitions, d.Paging = paginate(r, q.Partitions)
	p := page{Title: name, Section: "queues", Live: max(s.refreshSeconds(), 5), Data: &d, Done: queueNotices[r.URL.Query().Get("did")]}
	for _, part := range q.Partitions {
		d.Topics = slices.Compact(append(d.Topics, part.Topic))
	}
	c.readSettings(ctx, &d)
	if s.NoQuorum() {
		p.Gaps = []string{noQuorum}
	}
	for _, reason := range q.Unknown {
		p.Gaps = append(p.Gaps, "Some values are unknown: "+reason)
	}
	if jobs, err := strconv.ParseUint(r.URL.Query().Get("redriven"), 10, 63); err == nil {
		p.Done = plural(jobs, "job was", "jobs were") + " redriven."
	}
	return c.render(w, r, "queue", http.StatusOK, p)
}

func noQueue(name string) error {
	return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Queue %q does not exist.", name), todo: "It may have been deleted. See the Queues page."}
}

func (c *Console) redrive(ctx context.Context, w http.ResponseWriter, r *http.Request, q *adminclient.Queue) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	jobs, err := q.Redrive(ctx, client)
	switch {
	case isDenied(err):
		return &pageError{status: http.StatusForbidden, text: "Redriving is not authorized.",
			todo: "It needs read on the group and on the dead letter topic, and write on the queue's topics.", err: err}
	case err != nil:
		return &pageError{status: http.StatusBadGateway, text: "Redriving did not finish: the outcome is unknown.",
			todo: "Redrive again to continue. No job is sent twice.", err: err}
	}
	return redirect(w, r, "queue", "name", q.Name, "redriven", strconv.Itoa(jobs))
}

// formatOldest formats how long the oldest ready job has waited.
func formatOldest(c adminclient.QueueCounts) string {
	switch {
	case c.OldestSeconds < 0:
		return "unknown"
	case c.Ready == 0:
		return "–"
	}
	return formatAgo(time.Duration(c.OldestSeconds) * time.Second)
}
