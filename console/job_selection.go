package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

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
	client, err := c.connect()
	if err != nil {
		return err
	}
	if req.Page == "" {
		q, err := c.selectionQuestion(r, client, &req)
		if err != nil {
			return err
		}
		if !q.isAgreed(r) {
			return c.ask(w, r, "queues", q)
		}
	}
	var totals queueapi.Totals
	if f.Has("totals") && json.Unmarshal([]byte(f.Get("totals")), &totals) != nil {
		return badRequest("The form has no valid totals.")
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

// selectionQuestion counts the jobs that a selection changes.
func (c *Console) selectionQuestion(r *http.Request, client *kgo.Client, req *queueapi.Request) (question, error) {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return question{}, err
	}
	verb, effect := "Cancel ", "The queue will never run these jobs again. This cannot be undone."
	if req.Op == queueapi.RunJobs {
		verb, effect = "Run ", "These jobs become ready at once. Dead letters start again at attempt 1."
	}
	jobs := "all jobs and dead letters"
	if req.State != "" {
		jobs = "all " + stateLabel(req.State) + " jobs"
	}
	if req.Key != nil {
		jobs += " with the key " + string(req.Key)
	}
	selected := adminclient.CountSelected(ctx, client, req, jobSearchTime)
	q := question{Title: verb + jobs + " of queue " + req.Group + "?", Effects: append(selected.Describe(), effect), Button: verb + selected.String(),
		Back: link("jobs", "name", req.Group, "state", r.PostForm.Get("state")), Harmless: req.Op == queueapi.RunJobs, Amount: selected.Sum()}
	described := describeQueue(ctx, client, req.Group)
	for _, p := range described.Partitions {
		q.Object = append(q.Object, s.topicID(p.Topic))
	}
	if selected.Uncertain { // only the size of the queue bounds the selection
		q.Amount = sum(described.Depth, sum(described.Dead, described.DeadLetters))
		q.Effects = append(q.Effects, "The queue has "+plural(q.Amount, "job", "jobs")+" in all.")
	}
	return q, nil
}
