package adminclient

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// JobSearch filters a listing of jobs in the client, because the brokers can filter only by state.
type JobSearch struct {
	Group string
	State queue.State // "" for all
	Page  string      // where to start; "" for the first job
	Match func(*queueapi.Job) bool
	// Limit is the number of matches at which the search ends.
	Limit int
	// The search stops early after JobsMax jobs, or at Until. It always sends its first request.
	JobsMax int
	Until   time.Time
}

// FoundJob is a match of a JobSearch.
type FoundJob struct {
	queueapi.Job
	Page string // a search that starts here finds the job quickly, until its state changes
}

// FoundJobs is the result of a JobSearch.
type FoundJobs struct {
	Jobs     []FoundJob
	Examined int
	Next     string // the Page of a search that continues; "" after the last job
	// Stopped reports that the search ended before the last job, although it had room for more matches.
	Stopped bool
}

// SearchJobs returns the jobs that match. It skips a partition that fails, and returns the first error with what it has found.
func SearchJobs(ctx context.Context, client *kgo.Client, s JobSearch) (FoundJobs, error) {
	return s.run(func(req *queueapi.Request) (queueapi.Response, error) { return Operate(ctx, client, req) })
}

func (s *JobSearch) run(list func(*queueapi.Request) (queueapi.Response, error)) (found FoundJobs, first error) {
	found.Next = s.Page
	matchedBytes := 0
	for range pagesMax {
		req := queueapi.Request{Op: queueapi.ListJobs, Group: s.Group, State: s.State, Page: found.Next, Limit: min(queueapi.LimitMax, s.JobsMax-found.Examined)}
		page, err := list(&req)
		matches := s.matches(page.Jobs)
		room := s.Limit - len(found.Jobs)
		if len(matches) > room {
			// The page has 80 matches, but only 50 fit. Its Next would skip the other 30, and only a broker can
			// make a position. So ask again, for a page that ends with the 50th match.
			req.Limit = matches[room-1] + 1
			page, err = list(&req)
			matches = s.matches(page.Jobs)
		}
		first = cmp.Or(first, err)
		responseLost := err != nil && page.ErrorCode == 0
		if responseLost { // Next stays, so that the caller can try this page again
			break
		}
		for _, i := range matches {
			job := page.Jobs[i]
			found.Jobs = append(found.Jobs, FoundJob{job, req.Page})
			matchedBytes += recordbatch.RecordSizeMax(job.Key, job.Value, job.Headers)
		}
		found.Examined += len(page.Jobs)
		found.Next = page.Next
		full := len(found.Jobs) >= s.Limit || matchedBytes >= queue.PageBytes
		if full || found.Next == "" {
			return found, first
		}
		if found.Examined >= s.JobsMax || !time.Now().Before(s.Until) {
			break
		}
	}
	found.Stopped = true
	return found, first
}

// matches returns the indexes of the jobs that match.
func (s *JobSearch) matches(jobs []queueapi.Job) (indexes []int) {
	for i := range jobs {
		if s.Match(&jobs[i]) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
