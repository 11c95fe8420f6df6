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

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// queuesData is the data of the queue list page.
type queuesData struct {
	Queues []*admin.Queue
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
	d := queuesData{Err: s.GroupsErr}
	d.Queues, d.Paging = paginate(r, s.Queues)
	return c.render(w, r, "queues", http.StatusOK, page{Title: "Queues", Section: "queues", Live: max(s.refreshSeconds(), 5), Data: &d, Gaps: s.Gaps})
}

// queueData is the data of the queue page.
type queueData struct {
	Queue      *admin.Queue
	Partitions []admin.QueuePartition
	Paging     paging
	Letters    []deadLetter // the newest that have not been redriven
	Cut        bool         // there may be more
	Unknown    bool         // Letters could not be read
}

// deadLetter is a record of a dead letter topic, with its headers of KIP-1191.
type deadLetter struct {
	row
	Attempts, Error preview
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
	at, ok := slices.BinarySearchFunc(s.Queues, name, func(q *admin.Queue, name string) int { return strings.Compare(q.Name, name) })
	switch {
	case !ok && s.GroupsErr != nil:
		return unavailable(s.GroupsErr, "It is unknown whether queue %q exists.", name)
	case !ok:
		return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Queue %q does not exist.", name), todo: "It may have been deleted. See the Queues page."}
	}
	q := s.Queues[at]
	switch {
	case isDenied(q.Err):
		return &pageError{status: http.StatusForbidden, text: "Describing the queue is not authorized.", todo: "It needs describe on the group and on the queue's topics.", err: q.Err}
	case q.Err != nil:
		return unavailable(q.Err, "The state of queue %s is unknown.", name)
	case r.Method == http.MethodPost:
		return c.redrive(ctx, w, r, q)
	}
	d := queueData{Queue: q}
	d.Partitions, d.Paging = paginate(r, q.Partitions)
	p := page{Title: name, Section: "queues", Live: max(s.refreshSeconds(), 5), Data: &d}
	for _, reason := range q.Unknown {
		p.Gaps = append(p.Gaps, "Some values are unknown: "+reason)
	}
	err = c.readDeadLetters(ctx, s, &d)
	if d.Unknown = err != nil || q.DeadLetters < 0; err != nil {
		p.Gaps = append(p.Gaps, errorSentence(err))
	}
	if jobs, err := strconv.ParseUint(r.URL.Query().Get("redriven"), 10, 63); err == nil {
		p.Done = plural(jobs, "job was", "jobs were") + " redriven."
	}
	return c.render(w, r, "queue", http.StatusOK, p)
}

// readDeadLetters reads the last rowsMax offsets of up to partitionsMax partitions, and keeps the newest letters.
func (c *Console) readDeadLetters(ctx context.Context, s *snapshot, d *queueData) error {
	q := d.Queue
	if len(q.DeadRanges) == 0 {
		return nil
	}
	d.Cut = len(q.DeadRanges) > partitionsMax
	var spans []*span
	for _, r := range q.DeadRanges[:min(len(q.DeadRanges), partitionsMax)] {
		p := s.find(base.TopicPartition{Topic: q.DeadLetterTopic, Partition: r.Partition})
		if p == nil { // created while the snapshot was fetched
			return errIncomplete
		}
		spans, d.Cut = append(spans, &span{p, max(r.From, r.To-rowsMax), r.To}), d.Cut || r.To-r.From > rowsMax
	}
	back, err := c.acquireReader(ctx)
	if err != nil {
		return err
	}
	defer back()
	var letters []deadLetter
	err = c.read(ctx, s.topics[q.DeadLetterTopic], spans, func(partition int32, r *recordbatch.Record) bool {
		var group, attempts, message []byte
		for key, value := range r.AllHeaders() {
			switch string(key) {
			case "__dlq.errors.group":
				group = value
			case "__dlq.errors.delivery.count":
				attempts = value
			case "__dlq.errors.message":
				message = value
			}
		}
		if string(group) == q.Name { // queues may share the topic
			letters = append(letters, deadLetter{newRow(partition, r), newPreview(attempts), newPreview(message)})
		}
		return true
	})
	if err != nil {
		return err
	}
	slices.SortFunc(letters, func(a, b deadLetter) int {
		return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(a.Partition, b.Partition), cmp.Compare(b.Offset, a.Offset))
	})
	d.Letters, d.Cut = letters[:min(len(letters), rowsMax)], d.Cut || len(letters) > rowsMax
	return nil
}

func (c *Console) redrive(ctx context.Context, w http.ResponseWriter, r *http.Request, q *admin.Queue) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	jobs, err := q.Redrive(ctx, client)
	c.invalidate()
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
func formatOldest(c admin.QueueCounts) string {
	switch {
	case c.OldestSeconds < 0:
		return "unknown"
	case c.Ready == 0:
		return "–"
	}
	return formatAgo(time.Duration(c.OldestSeconds) * time.Second)
}
