package queueapi

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/queue"
)

// errorsMax limits the errors that ChangeAll returns, apart from those that make the totals uncertain, and the last.
const errorsMax = 8

// Totals corresponds to leat.JobTotals.
type Totals struct {
	Changed  map[queue.State]int64 `json:"changed,omitempty"`
	Examined int64                 `json:"examined,omitempty"`
	// Uncertain reports that further jobs may have been changed.
	Uncertain bool `json:"uncertain,omitempty"`
}

// Add adds other to t.
func (t *Totals) Add(other Totals) {
	for state, n := range other.Changed {
		if t.Changed == nil {
			t.Changed = make(map[queue.State]int64)
		}
		t.Changed[state] += n
	}
	t.Examined, t.Uncertain = t.Examined+other.Examined, t.Uncertain || other.Uncertain
}

// Sum returns the number of changed jobs.
func (t Totals) Sum() (sum int64) {
	for _, n := range t.Changed {
		sum += n
	}
	return sum
}

// String returns a text such as "3 jobs (1 in flight, 2 ready)".
func (t Totals) String() string {
	var parts []string
	for _, state := range States {
		if n := t.Changed[state]; n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", strings.ReplaceAll(string(state), "_", " ")))
		}
	}
	text := fmt.Sprint(t.Sum(), " jobs")
	if t.Sum() == 1 {
		text = "1 job"
	}
	if t.Uncertain {
		text = "at least " + text
	}
	if len(parts) > 0 {
		text += " (" + strings.Join(parts, ", ") + ")"
	}
	return text
}

// ChangeAll passes the pages of CancelJobs or RunJobs to serve, from req.Page on, and calls more with the totals after each.
// It continues after an error that comes with a Next. If more returns false, req.Page is where to resume; otherwise it is "".
func ChangeAll(req *Request, serve func(*Request) (Response, error), more func(Totals) bool) (totals Totals, _ error) {
	var errs []error
	for {
		resp, err := serve(req)
		totals.Add(resp.Totals)
		req.Page = resp.Next
		if err != nil && (len(errs) < errorsMax || resp.Totals.Uncertain || req.Page == "") &&
			!slices.ContainsFunc(errs, func(e error) bool { return e.Error() == err.Error() }) {
			errs = append(errs, err)
		}
		if !more(totals) || req.Page == "" {
			return totals, errors.Join(errs...)
		}
	}
}
