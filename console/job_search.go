package console

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// A search of jobs stops after searchedJobsMax jobs, or after jobSearchTime.
const (
	searchedJobsMax = 20_000
	jobSearchTime   = 5 * time.Second
)

// lookupOrder follows the way that a job moves, so that findJob rarely misses a job whose state changes meanwhile.
var lookupOrder = []queue.State{queue.Blocked, queue.Scheduled, queue.Retrying, queue.Ready, queue.InFlight, queue.Retrying, queue.Dead}

var errLookupStopped = errors.New("the queue has too many jobs to search them all; open the job from the job list")

func (c *Console) newJobSearch(group string, limit int, match func(*queueapi.Job) bool) adminclient.JobSearch {
	return adminclient.JobSearch{Group: group, Match: match, Limit: limit, JobsMax: cmp.Or(c.searchedJobsMax, searchedJobsMax), Until: time.Now().Add(jobSearchTime)}
}

// listJobs returns one page of a job list.
func (c *Console) listJobs(ctx context.Context, client *kgo.Client, l jobList) (found adminclient.FoundJobs, err error) {
	if l.Search == "" {
		listed, err := adminclient.Jobs(ctx, client, queueapi.Request{Group: l.Queue, State: l.State, Page: l.Page, Limit: rowsMax})
		for _, job := range listed.Jobs {
			found.Jobs = append(found.Jobs, adminclient.FoundJob{Job: job, Page: l.Page})
		}
		found.Examined, found.Next = len(listed.Jobs), listed.Next
		return found, err
	}
	release, err := c.acquireReader(ctx)
	if err != nil {
		return found, err
	}
	defer release()
	text, reader := []byte(l.Search), c.newRecordReader()
	var unknown error // why a key could be searched only as bytes
	search := c.newJobSearch(l.Queue, rowsMax, func(j *queueapi.Job) bool {
		key := reader.key(ctx, j.Topic, j.Key)
		unknown = cmp.Or(unknown, reader.shapes[j.Topic].err)
		if l.Exact != "" {
			return key.isKey(l.Search)
		}
		return key.contains(text)
	})
	search.State, search.Page = l.State, l.Page
	found, err = adminclient.SearchJobs(ctx, client, search)
	return found, cmp.Or(err, unknown)
}

// mayListJobs reports whether the user may list a queue's jobs, apart from its dead letters.
func mayListJobs(ctx context.Context, client *kgo.Client, group string) bool {
	_, err := adminclient.Operate(ctx, client, &queueapi.Request{Op: queueapi.ListJobs, Group: group, State: queue.InFlight, Limit: 1})
	return !isJobListRejected(err)
}

// jobLookup is the result of findJob.
type jobLookup struct {
	job *adminclient.FoundJob // nil if it was not found
	gap error                 // why the queue may have the job, although it was not found
}

// findJob searches a queue for one job, because the brokers cannot describe a job by its id.
func (c *Console) findJob(ctx context.Context, client *kgo.Client, at jobAddress) (lookup jobLookup, _ error) {
	release, err := c.acquireReader(ctx)
	if err != nil {
		return lookup, err
	}
	defer release()
	search := c.newJobSearch(at.List.Queue, 1, func(j *queueapi.Job) bool {
		return j.Topic == at.ID.Topic && j.Partition == at.ID.Partition && j.Offset == at.ID.Offset
	})
	// A link from the list says where the job was. Starting there finds it even behind a million other jobs.
	if at.SeenState != "" {
		search.State, search.Page = at.SeenState, at.SeenPage
		found, err := adminclient.SearchJobs(ctx, client, search)
		if len(found.Jobs) > 0 {
			return jobLookup{job: &found.Jobs[0]}, nil
		}
		if isJobListRejected(err) {
			return lookup, jobListError(at.List.Queue, err)
		}
	}
	// Each state has its own search, so that a long backlog does not hide the jobs in other states.
	for _, state := range lookupOrder {
		search.State, search.Page = state, ""
		found, err := adminclient.SearchJobs(ctx, client, search)
		onlyLettersDenied := state == queue.Dead && isDenied(err) // the other states were allowed
		switch {
		case len(found.Jobs) > 0:
			return jobLookup{job: &found.Jobs[0]}, nil
		case isJobListRejected(err) && !onlyLettersDenied:
			return lookup, jobListError(at.List.Queue, err)
		case err != nil:
			lookup.gap = cmp.Or(lookup.gap, err)
		case found.Stopped:
			lookup.gap = cmp.Or(lookup.gap, errLookupStopped)
		}
	}
	return lookup, nil
}

// isJobListRejected reports whether a listing failed as a whole, and would fail again.
func isJobListRejected(err error) bool {
	return isDenied(err) || errors.Is(err, kerr.GroupIDNotFound) || errors.Is(err, kerr.InvalidGroupID) || errors.Is(err, kerr.InvalidConfig) ||
		errors.Is(err, adminclient.ErrInvalidPage) || errors.Is(err, adminclient.ErrNoQueueOperations)
}
