package adminclient

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// SelectedJobs are the jobs that a selection would change now.
type SelectedJobs struct {
	// Totals is uncertain if the queue may have further selected jobs.
	queueapi.Totals

	unread int64 // the scheduled jobs that lists and counts have as ready
	err    error // the first that has left out jobs
}

// CountSelected counts the jobs of a request for ChangeJobs by listing them, for up to timeout.
func CountSelected(ctx context.Context, client *kgo.Client, req *queueapi.Request, timeout time.Duration) (s SelectedJobs) {
	s.Changed = make(map[queue.State]int64)
	shapes := make(map[string]keyshape.Shape)
	hasKey := func(j *queueapi.Job) bool {
		if _, known := shapes[j.Topic]; !known {
			found, err := TopicShapes(ctx, client, j.Topic, timeout)
			shapes[j.Topic], s.err = found.Key, cmp.Or(s.err, err)
		}
		key, err := shapes[j.Topic].Key(string(req.Key))
		return err == nil && j.Key != nil && bytes.Equal(j.Key, key)
	}
	count := func(j *queueapi.Job) bool {
		state := j.State
		if state == queue.Ready && j.NextRun > time.Now().UnixMilli() { // no worker has read its delay yet
			state = queue.Scheduled
		}
		applies := req.Op == queueapi.CancelJobs || state == queue.Retrying || state == queue.Scheduled || state == queue.Dead
		if applies && state == cmp.Or(req.State, state) && (req.Key == nil || hasKey(j)) {
			s.Changed[state]++
			if state != j.State {
				s.unread++
			}
		}
		return false // the search keeps no job
	}
	lists := []queue.State{req.State}
	if req.State == queue.Scheduled {
		lists = append(lists, queue.Ready)
	}
	search := JobSearch{Group: req.Group, Match: count, Limit: 1, JobsMax: math.MaxInt, Until: time.Now().Add(timeout)}
	for _, search.State = range lists {
		found, err := SearchJobs(ctx, client, search)
		s.err = cmp.Or(s.err, err)
		s.Uncertain = s.Uncertain || found.Stopped || s.err != nil
	}
	return s
}

// Describe returns sentences with the count, and with the reasons why it differs from the queue's own counts.
func (s SelectedJobs) Describe() []string {
	text := []string{"This applies to " + s.String() + "."}
	if s.unread > 0 {
		text = append(text, fmt.Sprintf("The queue lists %d of the scheduled jobs as ready, because no worker has read them yet.", s.unread))
	}
	if s.err != nil {
		text = append(text, fmt.Sprintf("Some jobs could not be counted: %v.", s.err))
	}
	return text
}
