package console

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// jobsData is the data of the jobs page.
type jobsData struct {
	Queue      string
	State      queue.State // "" for all
	States     []queue.State
	Jobs       []jobRow
	Rows       []row // those of Jobs
	Page, Next string
	Selection  *selectionResult
}

// jobRow is a job with its decoded key and value.
type jobRow struct {
	row
	ID              queueapi.JobID
	State           queue.State
	Attempts        int
	Error, For, Due string
	Waits           bool // it can be run or rescheduled
}

// jobActions maps the buttons of a job to their operation, and to its confirmation for a job and for a dead letter.
var jobActions = map[string]struct {
	op         queueapi.Op
	done, dead string
}{
	"run":        {queueapi.RunJob, "is ready to run.", "was redriven."},
	"cancel":     {queueapi.CancelJob, "was canceled.", "was discarded."},
	"reschedule": {queueapi.RescheduleJob, "was rescheduled.", ""},
}

func stateLabel(s queue.State) string { return strings.ReplaceAll(string(s), "_", " ") }

func (c *Console) jobs(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		return c.showJobs(w, r, r.URL.Query(), nil)
	} else if _, ok := selectionActions[r.PostForm.Get("action")]; ok {
		return c.changeSelection(w, r)
	}
	return c.changeJob(w, r)
}

func (c *Console) showJobs(w http.ResponseWriter, r *http.Request, q url.Values, selection *selectionResult) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return err
	}
	d := jobsData{Queue: q.Get("name"), State: queue.State(q.Get("state")), States: queueapi.States, Page: q.Get("page"), Selection: selection}
	listed, err := admin.Jobs(ctx, client, queueapi.Request{Group: d.Queue, State: d.State, Page: d.Page, Limit: rowsMax})
	p := page{Title: "Jobs of " + d.Queue, Section: "queues", Data: &d, Done: jobChanged(q.Get("did"), q.Get("job"), q.Get("was"))}
	switch {
	case err != nil && selection != nil: // the totals must not be lost
		p.Gaps = []string{"Some jobs are missing: " + err.Error()}
	case isDenied(err):
		return &pageError{status: http.StatusForbidden, text: "Listing the jobs is not authorized.",
			todo: "It needs describe on the group, and read on the queue's topics. Dead letters, which a list of all states includes, also need read on their topic.", err: err}
	case errors.Is(err, kerr.GroupIDNotFound), errors.Is(err, kerr.InvalidGroupID):
		return noQueue(d.Queue)
	case errors.Is(err, kerr.InvalidConfig):
		return badRequest("The address names no valid state or page.")
	case err != nil && listed.Next == "" && len(listed.Jobs) == 0:
		return unavailable(err, "The jobs of queue %s are unknown.", d.Queue)
	case err != nil:
		p.Gaps = []string{"Some jobs are missing: " + err.Error()}
	}
	for _, j := range listed.Jobs {
		shown := c.formats.read(ctx, j.Topic, &recordbatch.Record{Offset: j.Offset, Timestamp: j.Timestamp, Key: j.Key, Value: j.Value})
		line := jobRow{row: shown.row(j.Partition), ID: j.JobID, State: j.State, Attempts: j.Attempts, Error: j.LastError, Due: admin.FormatMillis(j.NextRun),
			Waits: j.State == queue.Ready || j.State == queue.Retrying || j.State == queue.Scheduled}
		if j.Since != -1 {
			line.For = max(0, time.Since(time.UnixMilli(j.Since))).Round(time.Second).String()
		}
		d.Jobs, d.Rows = append(d.Jobs, line), append(d.Rows, line.row)
	}
	d.Next = listed.Next
	return c.render(w, r, "jobs", http.StatusOK, p)
}

// jobChanged returns the confirmation of an action. It uses only what it can check, because anyone can make up an address.
func jobChanged(did, job, was string) string {
	action, ok := jobActions[did]
	id, err := admin.ParseJobID(job)
	switch state := queue.State(was); {
	case !ok || err != nil || !slices.Contains(queueapi.States, state):
		return ""
	case state == queue.Dead:
		return fmt.Sprintf("The dead letter of offset %d in partition %d %s", id.Offset, id.Partition, action.dead)
	default:
		return fmt.Sprintf("The job at offset %d in partition %d, which was %s, %s", id.Offset, id.Partition, stateLabel(state), action.done)
	}
}

func (c *Console) changeJob(w http.ResponseWriter, r *http.Request) (err error) {
	f := r.PostForm
	action, ok := jobActions[f.Get("action")]
	if !ok {
		return badRequest("The form names no action.")
	}
	req := queueapi.Request{Op: action.op, Group: f.Get("name")}
	req.Job, err = admin.ParseJobID(strings.TrimSpace(f.Get("job")))
	if err != nil {
		return invalid("job", "The %v.", err)
	}
	req.Job.Dead = f.Has("dead")
	if req.Op == queueapi.RescheduleJob {
		at, err := parseTime(f.Get("time"))
		if d, notDuration := time.ParseDuration(strings.TrimSpace(f.Get("time"))); notDuration == nil {
			at = time.Now().Add(d)
		} else if err != nil {
			return err
		}
		req.At = at.UnixMilli()
	}
	result, err := c.operate(r, "Changing the job", &req)
	if err != nil {
		return err
	}
	return redirect(w, r, "jobs", "name", req.Group, "state", f.Get("state"), "page", f.Get("page"),
		"did", f.Get("action"), "job", req.Job.String(), "was", string(result.State))
}

// operate sends a request that changes something, and returns an error for the page.
func (c *Console) operate(r *http.Request, what string, req *queueapi.Request) (queueapi.Response, error) {
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return queueapi.Response{}, err
	}
	defer c.invalidate()
	result, err := admin.Operate(ctx, client, req)
	return result, queueChangeError(what, err)
}

// queueChangeError is changeError, with the status of a missing ACL.
func queueChangeError(what string, err error) error {
	if isDenied(err) {
		return &pageError{status: http.StatusForbidden, text: what + " is not authorized.", todo: "Nothing was changed.", err: err}
	}
	return changeError(what, err, "")
}
