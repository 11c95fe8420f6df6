package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// queueNotices are the confirmations of changeQueue.
var queueNotices = map[string]string{
	"pause": "The queue was paused. Running jobs finish.", "resume": "The queue was resumed.", "set": "The setting was changed.",
	"detach": "The topic was detached.",
}

// changeQueue handles the forms of the queue page.
func (c *Console) changeQueue(ctx context.Context, w http.ResponseWriter, r *http.Request, s *snapshot, q *adminclient.Queue) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	defer c.invalidate()
	f := r.PostForm
	action, typed := f.Get("action"), f.Get("confirm")
	switch action {
	case "":
		return c.redrive(ctx, w, r, q)
	case "pause", "resume":
		err = queueChangeError("Changing the queue", adminclient.PauseQueue(ctx, client, q.Name, action == "pause"))
	case "set":
		name := f.Get("property")
		value := exactValue(name, f.Get("value"))
		asked := c.queueSettingQuestion(ctx, q, name, value)
		if !asked.isAgreed(r) {
			return c.ask(w, r, "queues", asked)
		}
		change := map[string]*string{name: &value}
		err = queueChangeError("Changing the setting", adminclient.AlterQueue(ctx, client, q.Name, change))
	case "detach":
		topic := strings.TrimSpace(f.Get("topic"))
		asked := progressQuestion(s, q, func(p adminclient.QueuePartition) bool { return p.Topic == topic })
		asked.Title, asked.Button = "Detach topic "+topic+" from queue "+q.Name+"?", "Detach the topic"
		if !asked.isAgreed(r) {
			return c.ask(w, r, "queues", asked)
		}
		_, err = c.operate(r, "Detaching the topic", &queueapi.Request{Op: queueapi.DetachTopic, Group: q.Name, Topic: topic})
	case "delete":
		if typed != q.Name && typed != oneLine(q.Name) {
			return invalid("confirm", "Nothing was deleted: the confirmation does not match %s.", q.Name)
		}
		asked := progressQuestion(s, q, func(adminclient.QueuePartition) bool { return true })
		asked.Title, asked.Button = "Delete queue "+q.Name+" and its settings?", "Delete the queue"
		if !asked.isAgreed(r) {
			return c.ask(w, r, "queues", asked)
		}
		if _, err = c.operate(r, "Deleting the queue", &queueapi.Request{Op: queueapi.DeleteQueue, Group: q.Name}); err == nil {
			return redirect(w, r, "queues")
		}
	default:
		return badRequest("The form names no action.")
	}
	if err != nil {
		return err
	}
	return redirect(w, r, "queue", "name", q.Name, "did", action)
}

// progressQuestion returns a question about deleting a queue's progress in some of its partitions. A queue has
// no id, so that progress and its topics identify it.
func progressQuestion(s *snapshot, q *adminclient.Queue, deletes func(adminclient.QueuePartition) bool) question {
	asked := question{Back: link("queue", "name", q.Name)}
	for _, p := range q.Partitions {
		if deletes(p) {
			asked.Object = append(asked.Object, s.topicID(p.Topic), p.Start)
			asked.Amount = sum(asked.Amount, p.Depth)
		}
	}
	asked.Effects = []string{"This deletes the queue's progress and " + plural(asked.Amount, "unfinished job", "unfinished jobs") + ". The records stay. It cannot be undone."}
	return asked
}

// queueSettingQuestion shows the new value of a setting, and the jobs that it can cost.
func (c *Console) queueSettingQuestion(ctx context.Context, q *adminclient.Queue, name, value string) question {
	d := queueData{Queue: q}
	c.readSettings(ctx, &d)
	now := make(map[string]string)
	for _, s := range d.Settings {
		now[s.Name] = s.Value
	}
	from, known := now[name]
	if !known {
		from = "unknown"
	}
	jobs := " The queue has " + plural(q.Depth, "unfinished job", "unfinished jobs") + "."
	loss, off := "", strings.EqualFold(value, "false")
	var amount int64
	switch {
	case name == properties.ShareKeep && off:
		loss, amount = "The retention of the queue's topics will delete records whose jobs have not run yet."+jobs, q.Depth
	case name == properties.DeadLetterTopic && value == "":
		loss, amount = "Jobs that fail their last attempt will be dropped, and cannot be redriven."+jobs, q.Depth
	case name == properties.DeadLetterTopic && value != from && q.DeadLetters != 0:
		loss = "The queue will no longer list or redrive " + plural(q.DeadLetters, "dead letter", "dead letters") + " in its current dead letter topic."
		amount = q.DeadLetters
	case name == properties.DeadLetterCopy && off:
		loss = "New dead letters will lack their job's key, value and headers, which are lost once the topic deletes the record."
	case name == properties.ShareDeliveryLimit && now[properties.DeadLetterTopic] == "":
		loss, amount = "Without a dead letter topic, a job that fails this many attempts is dropped."+jobs, q.Depth
	case name == properties.ShareOffsetReset && value != "earliest":
		loss = "In a topic that it has not read yet, the queue will skip the records before that position."
	}
	return question{Title: "Change " + name + " of queue " + q.Name + "?", From: describeValue(name, from), To: describeValue(name, value),
		Effects: []string{cmp.Or(loss, "This change deletes no jobs.")}, Harmless: loss == "", Button: "Change the setting", Back: link("queue", "name", q.Name),
		Object: []any{now}, Amount: amount}
}

// readSettings adds the queue's settings to its page, or why they are unknown.
func (c *Console) readSettings(ctx context.Context, d *queueData) {
	client, err := c.connect()
	if err == nil {
		d.Settings, err = adminclient.QueueSettings(ctx, client, d.Queue.Name)
	}
	d.SettingsErr = errortext.Wrap(err, "")
	if isDenied(err) {
		d.SettingsErr = errors.New("showing them needs describe-configs on the group")
	}
}
