package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// jobsRefreshSeconds is the refresh interval of the pages of jobs and schedules.
const jobsRefreshSeconds = 5

// jobAddress is the address of a job's page.
type jobAddress struct {
	ID   queueapi.JobID
	List jobList // the list to return to
	// SeenState and SeenPage say where a listing had the job. They may be empty or out of date.
	SeenState queue.State
	SeenPage  string
}

func parseJobAddress(q url.Values) (jobAddress, error) {
	id, err := adminclient.ParseJobID(q.Get("job"))
	if err != nil {
		return jobAddress{}, badRequest("The %v.", err)
	}
	return jobAddress{ID: id, List: parseJobList(q), SeenState: queue.State(q.Get("in")), SeenPage: q.Get("at")}, nil
}

// Link returns the URL of the job's page, with further parameters.
func (a jobAddress) Link(more ...string) string {
	return link("job", a.List.query(append([]string{"job", a.ID.String(), "in", string(a.SeenState), "at", a.SeenPage}, more...)...)...)
}

// jobData is the data of the job page.
type jobData struct {
	jobAddress
	Job *jobStatus // nil if the job was not found
	// Unknown reports that the queue may have the job, although it was not found.
	Unknown bool
	// Confirming replaces the actions with the question whether to cancel or discard the job.
	Confirming bool
	Question   *question
	Paused     bool // the queue is
	LastError  multiline
	Record     *recordData
	RecordErr  string // why Record is nil
}

func (c *Console) job(w http.ResponseWriter, r *http.Request) error {
	if r.Method == http.MethodPost {
		return c.changeJobOnItsPage(w, r)
	}
	q := r.URL.Query()
	at, err := parseJobAddress(q)
	if err != nil {
		return err
	}
	ctx, cancel := requestContext(r)
	defer cancel()
	client, err := c.connect()
	if err != nil {
		return err
	}
	lookup, err := c.findJob(ctx, client, at)
	if err != nil {
		return err
	}
	if q.Has("download") {
		return c.withJobRecord(ctx, at.ID, lookup.job, func(rec *recordbatch.Record) { c.sendAttachment(w, at.ID.Topic, at.ID.Partition, rec, "value") })
	}

	d := jobData{jobAddress: at, Unknown: lookup.gap != nil, Paused: describeQueue(ctx, client, at.List.Queue).Paused}
	p := page{Title: "Job " + at.ID.String(), Section: "queues", Data: &d, Done: jobChanged(q.Get("did"), q.Get("job"), q.Get("was"))}
	if lookup.job != nil {
		d.ID, d.SeenState, d.SeenPage = lookup.job.JobID, lookup.job.State, lookup.job.Page
		d.Job, d.LastError = newJobStatus(&lookup.job.Job), clipped([]byte(lookup.job.LastError), shownBytes)
	}
	if d.Unknown {
		p.Gaps = []string{"The state of the job is unknown: " + lookup.gap.Error()}
	}
	mayExist := d.Job != nil || d.Unknown
	d.Confirming = q.Has("confirm") && mayExist && !c.readOnly
	if !d.Confirming {
		p.Live = jobsRefreshSeconds
	}
	if d.Confirming {
		d.Question, err = c.jobQuestion(r, at.ID)
		if err != nil {
			return err
		}
	}

	err = c.withJobRecord(ctx, at.ID, lookup.job, func(rec *recordbatch.Record) {
		d.Record = newRecordData(&topic{Name: at.ID.Topic}, at.ID.Partition, c.newRecordReader().read(ctx, at.ID.Topic, rec), q.Get("view"))
		d.Record.job = &d.jobAddress
	})
	switch {
	case err != nil && !mayExist: // there is nothing to show
		return err
	case err != nil:
		failure := asPageError(err)
		d.RecordErr = fmt.Sprint(failure.text, " ", failure.reason())
	}
	return c.render(w, r, "job", http.StatusOK, p)
}

// withJobRecord calls use with the record of a job. listed is nil if the job was not found.
//
// The queue's copy comes first, because it outlives the topic's retention. The topic has the record of a
// finished job, and of a dead letter that was stored without a copy.
func (c *Console) withJobRecord(ctx context.Context, id queueapi.JobID, listed *adminclient.FoundJob, use func(*recordbatch.Record)) error {
	hasCopy := listed != nil && (listed.Key != nil || listed.Value != nil || len(listed.Headers) > 0)
	if hasCopy {
		use(recordOfJob(&listed.Job))
		return nil
	}
	place := url.Values{"topic": {id.Topic}, "partition": {strconv.Itoa(int(id.Partition))}, "offset": {strconv.FormatInt(int64(id.Offset), 10)}}
	return c.withRecord(ctx, place, func(_ *topic, _ int32, rec *recordbatch.Record) { use(rec) })
}

// recordOfJob returns a job's record in the form that a batch has.
func recordOfJob(j *queueapi.Job) *recordbatch.Record {
	r := &recordbatch.Record{Offset: j.Offset, Timestamp: j.Timestamp, Key: j.Key, Value: j.Value}
	r.SetHeaders(j.Headers)
	return r
}
