package console

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// jobList is the address of one page of a queue's jobs.
type jobList struct {
	Queue  string
	State  queue.State // "" for all
	Search string      // a part of the key; "" for all
	Exact  string      // not "" if Search is the whole key
	Page   string
}

func parseJobList(q url.Values) jobList {
	return jobList{Queue: q.Get("name"), State: queue.State(q.Get("state")), Search: q.Get("search"), Exact: q.Get("exact"), Page: q.Get("page")}
}

// query returns the list's parameters for link, followed by more.
func (l jobList) query(more ...string) []string {
	return append([]string{"name", l.Queue, "state", string(l.State), "search", l.Search, "exact", l.Exact, "page", l.Page}, more...)
}

// Link returns the URL of the list.
func (l jobList) Link() string { return link("jobs", l.query()...) }

// jobsData is the data of the jobs page.
type jobsData struct {
	jobList
	States     []queue.State
	Tabs       []jobTab
	Paused     bool
	Jobs       []jobRow
	Rows       []row // those of Jobs
	Next       string
	Examined   int  // by the search
	Stopped    bool // the search has stopped early
	Incomplete bool // an error has left out jobs
	Selection  *selectionResult
}

// jobRow is a job with its decoded key and value.
type jobRow struct {
	row
	jobAddress
	*jobStatus
}

// jobStatus is the state of a job, as pages show it.
type jobStatus struct {
	State    queue.State
	Attempts int
	Error    string
	For      string // how long it has had the state; "" if unknown
	Due      string // the time of the next run; "" for none
	DueIn    string // the wait until then; "" if it is over or endless
	Waits    bool   // it can be run or rescheduled
}

func newJobStatus(j *queueapi.Job) *jobStatus {
	s := &jobStatus{State: j.State, Attempts: j.Attempts, Error: j.LastError, Due: adminclient.FormatMillis(j.NextRun),
		Waits: j.State == queue.Ready || j.State == queue.Retrying || j.State == queue.Scheduled}
	if j.Since != -1 {
		s.For = formatSpan(time.Since(time.UnixMilli(j.Since)))
	}
	waitSeconds := (j.NextRun - time.Now().UnixMilli()) / 1000 // a time.Duration ends after 292 years
	if waitSeconds > 0 && s.Due != "never" {
		s.DueIn, _ = formatMillis(waitSeconds * 1000)
	}
	return s
}

func stateLabel(s queue.State) string { return strings.ReplaceAll(string(s), "_", " ") }

func (c *Console) jobs(w http.ResponseWriter, r *http.Request) error {
	if r.Method != http.MethodPost {
		return c.showJobs(w, r, r.URL.Query(), c.submissions.selection(r.URL.Query().Get("result")))
	}
	_, isSelection := selectionActions[r.PostForm.Get("action")]
	if isSelection {
		return c.changeSelection(w, r)
	}
	return c.changeJobInList(w, r)
}

func (c *Console) showJobs(w http.ResponseWriter, r *http.Request, q url.Values, selection *selectionResult) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return err
	}
	d := jobsData{jobList: parseJobList(q), States: queueapi.States, Selection: selection}
	found, err := c.listJobs(ctx, client, d.jobList)
	p := page{Title: "Jobs of " + d.Queue, Section: "queues", Data: &d, Done: jobChanged(q.Get("did"), q.Get("job"), q.Get("was"))}
	if err != nil {
		nothingListed := isJobListRejected(err) || found.Examined == 0 && found.Next == ""
		onlyLettersDenied := isDenied(err) && mayListJobs(ctx, client, d.Queue)
		if nothingListed && !onlyLettersDenied && selection == nil { // an error page would lose the totals of a selection
			return jobListError(d.Queue, err)
		}
		p.Gaps = []string{"Some jobs are missing: " + err.Error()}
	}
	reader := c.newRecordReader()
	for _, j := range found.Jobs {
		shown := reader.read(ctx, j.Topic, &recordbatch.Record{Offset: j.Offset, Timestamp: j.Timestamp, Key: j.Key, Value: j.Value})
		line := jobRow{shown.row(j.Partition), jobAddress{ID: j.JobID, List: d.jobList, SeenState: j.State, SeenPage: j.Page}, newJobStatus(&j.Job)}
		d.Jobs, d.Rows = append(d.Jobs, line), append(d.Rows, line.row)
	}
	d.Next, d.Examined, d.Stopped, d.Incomplete = found.Next, found.Examined, found.Stopped, err != nil
	described := describeQueue(ctx, client, d.Queue)
	tabs, gaps := jobTabs(described)
	d.Tabs, p.Gaps = tabs, append(p.Gaps, gaps...)
	d.Paused = described.Paused
	if d.Search == "" { // a search is too costly to repeat
		p.Live = jobsRefreshSeconds
	}
	return c.render(w, r, "jobs", http.StatusOK, p)
}

// jobListError returns the error page for a listing that has failed.
func jobListError(name string, err error) error {
	_, hasAdvice := errors.AsType[*pageError](err)
	switch {
	case hasAdvice:
		return err
	case isDenied(err):
		return &pageError{status: http.StatusForbidden, text: "Listing the jobs is not authorized.",
			todo: "It needs describe on the group, and read on the queue's topics. Dead letters also need read on their topic.", err: err}
	case errors.Is(err, kerr.GroupIDNotFound), errors.Is(err, kerr.InvalidGroupID):
		return noQueue(name)
	case errors.Is(err, adminclient.ErrInvalidPage):
		return badRequest("The address has no valid position to continue from. Open the first page of the jobs.")
	case errors.Is(err, kerr.InvalidConfig):
		return badRequest("The address names no valid state.")
	}
	return unavailable(err, "The jobs of queue %s are unknown.", name)
}
