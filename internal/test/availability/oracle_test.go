package availability

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// operation identifies a call, or the delivery of a record to one reader.
type operation struct{ workload, id string }

// oracle records when operations begin and first end. It is safe for concurrent use.
type oracle struct {
	mu           sync.Mutex
	began, ended map[operation]time.Time
	lastErr      map[string]error // by workload
	turns        int              // how many commits of the shared row an update may wait for
}

func newOracle() *oracle {
	return &oracle{began: make(map[operation]time.Time), ended: make(map[operation]time.Time), lastErr: make(map[string]error)}
}

func (o *oracle) begin(workload, id string) { o.note(o.began, operation{workload, id}) }
func (o *oracle) end(workload, id string)   { o.note(o.ended, operation{workload, id}) }

func (o *oracle) note(times map[operation]time.Time, op operation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if times[op].IsZero() {
		times[op] = time.Now()
	}
}

func (o *oracle) fail(workload string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastErr[workload] = err
}

// recovery returns, for each workload, how long after since its last operation ended that took longer than normal. An
// unfinished operation ends now.
func (o *oracle) recovery(since, now time.Time, normal time.Duration) map[string]time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	all := make(map[string]time.Duration)
	for op, began := range o.began {
		ended, ok := o.ended[op]
		if !ok {
			ended = now
		}
		if ended.Sub(o.turnLocked(op, began, ended)) <= normal {
			ended = since
		}
		all[op.workload] = max(all[op.workload], ended.Sub(since))
	}
	return all
}

// turnLocked returns when an operation was due. That is after the last of the commits that an update may wait for.
func (o *oracle) turnLocked(op operation, began, ended time.Time) time.Time {
	if o.turns == 0 || !op.isUpdate() {
		return began
	}
	times := []time.Time{began}
	for other, at := range o.ended {
		if other.isUpdate() && at.After(began) && at.Before(ended) {
			times = append(times, at)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[min(o.turns, len(times)-1)]
}

func (op operation) isUpdate() bool { return strings.HasPrefix(op.workload, "update-") }

// check lets a phase pass, and fails the test if a workload is not back to normal within bound. The nodes' workers
// may take until jobs instead.
func (o *oracle) check(t *testing.T, phase string, bound, normal, jobs time.Duration) {
	t.Helper()
	since := time.Now()
	time.Sleep(max(bound, jobs) + normal + time.Duration(1+2*o.turns)*10*time.Second)
	all, report := o.recovery(since, time.Now(), normal), ""
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, workload := range slices.Sorted(maps.Keys(all)) {
		if took := all[workload].Round(100 * time.Millisecond); took > bound && (workload != "work" || took > jobs) {
			t.Errorf("%s: %s was slow for %v, over %v; last error: %v", phase, workload, took, bound, o.lastErr[workload])
		} else if took > 0 {
			report += fmt.Sprintf(" %s=%v", workload, took)
		}
	}
	t.Logf("%s: %d workloads; slow for:%s", phase, len(all), report)
}

func TestOracleFindsSlowAndUnfinishedOperations(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	o := &oracle{
		began: map[operation]time.Time{{"fast", ""}: at(20), {"slow", ""}: at(12), {"stuck", ""}: at(5), {"earlier", ""}: at(1)},
		ended: map[operation]time.Time{{"fast", ""}: at(21), {"slow", ""}: at(15), {"earlier", ""}: at(9)},
	}
	require.Equal(t, map[string]time.Duration{"fast": 0, "slow": 5 * time.Second, "stuck": 20 * time.Second, "earlier": 0},
		o.recovery(at(10), at(30), time.Second))
}

func TestOracleLetsAnUpdateWaitOnlyForItsTurn(t *testing.T) {
	o := newOracle()
	o.turns = 1
	for workload, ended := range map[string]int64{"update-first": 1, "update-second": 2, "update-overtaken": 3, "get": 2} {
		o.began[operation{workload, ""}], o.ended[operation{workload, ""}] = time.Unix(0, 0), time.Unix(ended, 0)
	}
	require.Equal(t, map[string]time.Duration{"update-first": 0, "update-second": 0, "update-overtaken": 3 * time.Second, "get": 2 * time.Second},
		o.recovery(time.Unix(0, 0), time.Unix(9, 0), time.Second))
}
