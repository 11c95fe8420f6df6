package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// jobActions maps the buttons of a job to their operation, and to its confirmation for a job and for a dead letter.
var jobActions = map[string]struct {
	op         queueapi.Op
	done, dead string
}{
	"run":        {queueapi.RunJob, "is ready to run.", "was redriven."},
	"cancel":     {queueapi.CancelJob, "was canceled.", "was discarded."},
	"reschedule": {queueapi.RescheduleJob, "was rescheduled.", ""},
}

// jobChanged returns the confirmation of an action. It uses only what it can check, because anyone can make up an address.
func jobChanged(did, job, was string) string {
	action, ok := jobActions[did]
	id, err := adminclient.ParseJobID(job)
	switch state := queue.State(was); {
	case !ok || err != nil || !slices.Contains(queueapi.States, state):
		return ""
	case state == queue.Dead:
		return fmt.Sprintf("The dead letter of offset %d in partition %d %s", id.Offset, id.Partition, action.dead)
	default:
		return fmt.Sprintf("The job at offset %d in partition %d, which was %s, %s", id.Offset, id.Partition, stateLabel(state), action.done)
	}
}

// changeJobInList handles a job's form on the jobs page, and returns to the list.
func (c *Console) changeJobInList(w http.ResponseWriter, r *http.Request) error {
	id, was, err := c.changeJob(r)
	if err != nil {
		return err
	}
	return redirect(w, r, "jobs", parseJobList(r.PostForm).query("did", r.PostForm.Get("action"), "job", id.String(), "was", string(was))...)
}

// changeJobOnItsPage handles the forms of the job page. It returns to that page, unless the job has left the queue.
func (c *Console) changeJobOnItsPage(w http.ResponseWriter, r *http.Request) error {
	id, was, err := c.changeJob(r)
	if err != nil {
		return err
	}
	action := r.PostForm.Get("action")
	query := parseJobList(r.PostForm).query("did", action, "job", id.String(), "was", string(was))
	if action == "cancel" || was == queue.Dead { // the page of a dead letter no longer finds a redriven job
		return redirect(w, r, "jobs", query...)
	}
	// A job that no worker has read keeps its place in the backlog, where only the old position finds it.
	return redirect(w, r, "job", append(query, "in", r.PostForm.Get("in"), "at", r.PostForm.Get("at"))...)
}

// changeJob performs the posted action, and returns the job with its state before the action.
func (c *Console) changeJob(r *http.Request) (id queueapi.JobID, was queue.State, err error) {
	f := r.PostForm
	action, ok := jobActions[f.Get("action")]
	if !ok {
		return id, "", badRequest("The form names no action.")
	}
	id, err = adminclient.ParseJobID(strings.TrimSpace(f.Get("job")))
	if err != nil {
		return id, "", invalid("job", "The %v.", err)
	}
	id.Dead = f.Has("dead")
	if f.Has(shownField) {
		q, err := c.jobQuestion(r, id)
		if err != nil {
			return id, "", err
		}
		if q.isOutdated(r) {
			return id, "", &pageError{status: http.StatusConflict, text: "Nothing was changed: topic " + id.Topic + " has been replaced, so this is no longer the job that the question showed.",
				todo: "Open the job from the job list again."}
		}
	}
	req := queueapi.Request{Op: action.op, Group: f.Get("name"), Job: id}
	if req.Op == queueapi.RescheduleJob {
		at, err := parseTimeOrDelay(f.Get("time"))
		if err != nil {
			return id, "", err
		}
		req.At = at.UnixMilli()
	}
	result, err := c.operate(r, "Changing the job", &req)
	return id, result.State, err
}

// jobQuestion ties the question on a job's page to the job's topic. A new topic with the same name reuses the offsets.
func (c *Console) jobQuestion(r *http.Request, id queueapi.JobID) (*question, error) {
	ctx, cancel := requestContext(r)
	defer cancel()
	c.invalidateUpTo(time.Now())
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	return &question{Object: []any{s.topicID(id.Topic)}}, nil
}

func parseTimeOrDelay(text string) (time.Time, error) {
	delay, err := parseDuration(strings.TrimSpace(text))
	if err != nil {
		return parseTime(text)
	}
	return time.Now().Add(delay), nil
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
	result, err := adminclient.Operate(ctx, client, req)
	return result, queueChangeError(what, err)
}

// queueChangeError is changeError, with the status of a missing ACL.
func queueChangeError(what string, err error) error {
	if isDenied(err) {
		return &pageError{status: http.StatusForbidden, text: what + " is not authorized.", todo: "Nothing was changed.", err: err}
	}
	return changeError(what, err, "")
}
