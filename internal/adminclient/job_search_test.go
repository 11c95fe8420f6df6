package adminclient

import (
	"io"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// listNumbers lists 2,500 jobs. A position is the offset of the next job.
func listNumbers(req *queueapi.Request) (page queueapi.Response, _ error) {
	const jobs = 2500
	from, _ := strconv.Atoi(req.Page) // "" is 0
	to := min(from+req.Limit, jobs)
	for i := from; i < to; i++ {
		page.Jobs = append(page.Jobs, queueapi.Job{JobID: queueapi.JobID{Offset: base.Offset(i)}})
	}
	if to < jobs {
		page.Next = strconv.Itoa(to)
	}
	return page, nil
}

func everyHundredth() JobSearch {
	return JobSearch{Match: func(j *queueapi.Job) bool { return j.Offset%100 == 0 }, Limit: 50, JobsMax: 10_000, Until: time.Now().Add(time.Hour)}
}

func TestJobSearchEnds(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*JobSearch)
		matches int
		next    string
		stopped bool
	}{
		"at the last job":       {func(*JobSearch) {}, 25, "", false},
		"at its last match":     {func(s *JobSearch) { s.Limit = 12 }, 12, "1101", false},
		"at the limit of jobs":  {func(s *JobSearch) { s.JobsMax = 1250 }, 13, "1250", true},
		"when the time is over": {func(s *JobSearch) { s.Until = time.Time{} }, 10, "1000", true},
	} {
		s := everyHundredth()
		c.change(&s)
		found, err := s.run(listNumbers)
		require.NoError(t, err, name)
		require.Len(t, found.Jobs, c.matches, name)
		require.Equal(t, c.next, found.Next, name)
		require.Equal(t, c.stopped, found.Stopped, name)
	}
}

func TestJobSearchAfterFailure(t *testing.T) {
	failSecondPage := func(page queueapi.Response, err error) (FoundJobs, error) {
		s := everyHundredth()
		return s.run(func(req *queueapi.Request) (queueapi.Response, error) {
			if req.Page == "1000" {
				return page, err
			}
			return listNumbers(req)
		})
	}
	found, err := failSecondPage(queueapi.Response{ErrorCode: kerr.LeaderNotAvailable.Code, Next: "2000"}, kerr.LeaderNotAvailable)
	require.ErrorIs(t, err, kerr.LeaderNotAvailable)
	require.Len(t, found.Jobs, 15, "the search skips the partition")

	found, err = failSecondPage(queueapi.Response{}, io.EOF)
	require.ErrorIs(t, err, io.EOF)
	require.True(t, found.Stopped)
	require.Equal(t, "1000", found.Next, "the next search repeats the lost page")
}
