package console

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// queueNotices are the confirmations of changeQueue.
var queueNotices = map[string]string{
	"pause": "The queue was paused. Running jobs finish.", "resume": "The queue was resumed.", "set": "The setting was changed.",
	"detach": "The topic was detached.",
}

// changeQueue handles the forms of the queue page.
func (c *Console) changeQueue(ctx context.Context, w http.ResponseWriter, r *http.Request, q *admin.Queue) error {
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
		err = queueChangeError("Changing the queue", admin.PauseQueue(ctx, client, q.Name, action == "pause"))
	case "set":
		change := map[string]*string{f.Get("property"): new(strings.TrimSpace(f.Get("value")))}
		err = queueChangeError("Changing the setting", admin.AlterQueue(ctx, client, q.Name, change))
	case "detach":
		_, err = c.operate(r, "Detaching the topic", &queueapi.Request{Op: queueapi.DetachTopic, Group: q.Name, Topic: strings.TrimSpace(f.Get("topic"))})
	case "delete":
		if typed != q.Name && typed != oneLine(q.Name) {
			return invalid("confirm", "Nothing was deleted: the confirmation does not match %s.", q.Name)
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

// readSettings adds the queue's settings to its page, or why they are unknown.
func (c *Console) readSettings(ctx context.Context, d *queueData) {
	client, err := c.connect()
	if err == nil {
		d.Settings, err = admin.QueueSettings(ctx, client, d.Queue.Name)
	}
	d.SettingsErr = errortext.Wrap(err, "")
	if isDenied(err) {
		d.SettingsErr = errors.New("showing them needs describe-configs on the group")
	}
}
