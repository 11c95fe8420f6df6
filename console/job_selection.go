package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// selectionTime is how long one submission works on a selection, before it shows its progress.
const selectionTime = 10 * time.Second

// selectionActions maps the buttons of a selection to their operation, and to its verb for jobs and for dead letters.
var selectionActions = map[string]struct {
	op         queueapi.Op
	done, dead string
}{
	"run-selected":    {queueapi.RunJobs, "Made ready", "Redrove"},
	"cancel-selected": {queueapi.CancelJobs, "Canceled", "Discarded"},
}

// selectionResult is what the jobs page shows after a submission.
type selectionResult struct {
	Done, Failed string
	// Resume has the fields of the form that continues, or is nil.
	Resume map[string]typed
}

// changeSelection keeps its result for the jobs page, because totals in an address could be made up.
func (c *Console) changeSelection(w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	action := selectionActions[f.Get("action")]
	req := queueapi.Request{Op: action.op, Group: f.Get("name"), State: queue.State(f.Get("selected")), Page: f.Get("from")}
	if key := f.Get("key"); key != "" {
		req.Key, req.Typed = []byte(key), true
	}
	req.All = req.State == "" && req.Key == nil
	if name := f.Get("confirm"); name != req.Group && name != oneLine(req.Group) {
		return invalid("confirm", "Nothing was changed: the confirmation does not match %s.", req.Group)
	}
	if req.Op == queueapi.CancelJobs && req.Page == "" && !isConfirmed(r) {
		jobs := "all jobs and dead letters"
		if req.State != "" {
			jobs = "all " + stateLabel(req.State) + " jobs"
		}
		if req.Key != nil {
			jobs += " with the key " + string(req.Key)
		}
		return c.ask(w, r, "queues", question{Title: "Cancel " + jobs + " of queue " + req.Group + "?", Button: "Cancel the jobs", Back: link("jobs", "name", req.Group, "state", f.Get("state")),
			Effects: []string{"The queue will never run these jobs again. This cannot be undone."}})
	}
	var totals queueapi.Totals
	if f.Has("totals") && json.Unmarshal([]byte(f.Get("totals")), &totals) != nil {
		return badRequest("The form has no valid totals.")
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	began := time.Now()
	now, err := adminclient.ChangeJobs(r.Context(), client, &req, func(ctx context.Context) (context.Context, context.CancelFunc) {
		return requestContext(r.WithContext(ctx))
	}, func(queueapi.Totals) bool { return time.Since(began) < cmp.Or(c.selectionTime, selectionTime) })
	c.invalidate()
	totals.Add(now)
	if err != nil && totals.Examined == 0 && !totals.Uncertain && req.Page == "" {
		return queueChangeError("Changing the jobs", err)
	}
	if req.State == queue.Dead {
		action.done = action.dead
	}
	id := rand.Text()
	result := &selectionResult{Done: action.done + " " + totals.String() + ".", Failed: f.Get("failed")}
	if err != nil {
		result.Failed = errortext.Reword(err.Error())
	}
	if req.Page != "" {
		b, _ := json.Marshal(totals) // this type cannot fail
		result.Done = action.done + " " + totals.String() + " so far."
		result.Resume = map[string]typed{"from": typed(req.Page), "totals": typed(b), "failed": typed(result.Failed), "result": typed(id)}
		for _, field := range []string{"action", "name", "selected", "key", "confirm"} {
			result.Resume[field] = typed(f.Get(field))
		}
	}
	c.submissions.keepSelection(id, result, f.Get("result"))
	return redirect(w, r, "jobs", "name", req.Group, "state", string(req.State), "result", id)
}
