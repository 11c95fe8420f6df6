package maintenance

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
)

// Job is a kind of background work. Its name is stored, and appears in alerts.
type Job string

// The jobs that every run of a program is expected to finish once.
const (
	Retention    Job = "retention"
	Compaction   Job = "compaction"
	RowExpiry    Job = "row expiry"
	Reclamation  Job = "space reclamation"
	Scrub        Job = "the scrub"
	OffsetExpiry Job = "offset expiry"
	Erasure      Job = "erasure"
)

const (
	// backlogSetting holds the unfinished jobs as JSON. Earlier releases ignore it.
	backlogSetting = "unfinished"
	// runsMin is the number of runs that must leave a job unfinished before that counts as more than a restart.
	runsMin = 2
	// overdueAfter is how long a job may stay unfinished beyond its interval. A pass of the scrub may take a week.
	overdueAfter, scrubOverdueAfter = 24 * time.Hour, 14 * 24 * time.Hour
)

// backlog tracks the jobs that are unfinished, across the runs of a program. It is safe for concurrent use.
type backlog struct {
	o       *Options
	changed chan struct{} // capacity 1; never closed
	// idle is set by load if no pass of retention has run for an hour. The first pass of this run may precede an expect.
	idle bool

	mu         sync.Mutex
	earlier    map[Job]unfinished // as earlier runs have left them
	unfinished map[Job]unfinished
	limits     map[Job]time.Duration // the age at which a job is overdue
}

// unfinished is a job that has not reached its end since some time.
type unfinished struct {
	Since time.Time `json:"since"`
	// Runs counts the runs since then, and Attempts those that started the job at Open. Both include the current run.
	Runs     int `json:"runs"`
	Attempts int `json:"attempts,omitempty"`

	failed int       // the Attempts of earlier runs
	seen   time.Time // Since, or the start of this run; in real time, because a test's clock can leap by days
}

func newBacklog(o *Options) *backlog {
	return &backlog{o: o, changed: make(chan struct{}, 1), unfinished: make(map[Job]unfinished), limits: make(map[Job]time.Duration)}
}

// load reads what earlier runs have left unfinished. Without that, all jobs count from now.
func (b *backlog) load() {
	b.idle = b.o.Guard.Overdue(clockguard.Grace)
	b.mu.Lock()
	defer b.mu.Unlock()
	v, ok, err := b.o.Store.Get(backlogSetting)
	if ok {
		err = json.Unmarshal(v, &b.earlier)
	}
	if err != nil { // the store reports its own faults
		b.o.Logger.Debug("reading the unfinished background work failed", "err", err)
	}
}

// expect records that this run has yet to finish a job that repeats at an interval. It reports whether the job must
// start at once, because earlier runs may all have been too short for it.
func (b *backlog) expect(job Job, interval time.Duration) (atOnce bool) {
	now, patience := b.o.Clock.Now(), max(interval, clockguard.Grace)
	idle := b.idle && (patience == clockguard.Grace || b.o.Guard.Overdue(patience))
	b.mu.Lock()
	u, known := b.earlier[job]
	if !known || u.Since.After(now) { // the clock may have been set back
		u.Since = now
	}
	atOnce = idle || u.Runs >= runsMin && now.Sub(u.Since) >= patience
	u.Runs, u.failed, u.seen = u.Runs+1, u.Attempts, time.Now()
	if atOnce {
		u.Attempts++
	}
	b.unfinished[job], b.limits[job] = u, patience+overdueAfter
	if job == Scrub {
		b.limits[job] = scrubOverdueAfter
	}
	alert := b.alertLocked(job, now)
	b.mu.Unlock()
	base.Signal(b.changed)
	if alert != "" {
		b.o.Logger.Warn("background work is overdue", "alert", alert)
	}
	return atOnce
}

// report records whether an expected job has reached its end. A job that fails is unfinished again.
func (b *backlog) report(job Job, finished bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, expected := b.limits[job]
	_, wasUnfinished := b.unfinished[job]
	switch {
	case finished && wasUnfinished:
		delete(b.unfinished, job)
	case !finished && !wasUnfinished && expected:
		b.unfinished[job] = unfinished{Since: b.o.Clock.Now(), Runs: 1, seen: time.Now()}
	default:
		return
	}
	base.Signal(b.changed)
}

// run stores each change, until ctx ends. A program may exit without closing its Log.
func (b *backlog) run(ctx context.Context) {
	for ctx.Err() == nil {
		select {
		case <-b.changed:
			b.save()
		case <-ctx.Done():
		}
	}
	if len(b.changed) > 0 {
		b.save()
	}
}

func (b *backlog) save() {
	b.mu.Lock()
	v, err := json.Marshal(b.unfinished)
	b.mu.Unlock()
	if err == nil {
		err = b.o.Store.SetUnsynced(backlogSetting, v)
	}
	if err != nil { // the next change repeats it, and the store reports its own faults
		b.o.Logger.Debug("storing the unfinished background work failed", "err", err)
	}
}

func (b *backlog) alerts() (alerts []string) {
	now := b.o.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, job := range slices.Sorted(maps.Keys(b.unfinished)) {
		if alert := b.alertLocked(job, now); alert != "" {
			alerts = append(alerts, alert)
		}
	}
	return alerts
}

// alertLocked describes an unfinished job if it is overdue, and otherwise returns "". Downtime alone makes no job overdue.
func (b *backlog) alertLocked(job Job, now time.Time) string {
	u, limit := b.unfinished[job], b.limits[job]
	var advice string
	switch {
	case time.Since(u.seen) >= limit:
		advice = "look for its errors in the log"
	case u.failed >= runsMin && now.Sub(u.Since) >= limit:
		advice = fmt.Sprintf("%d earlier runs have begun it, so keep the Log open until this alert ends", u.failed)
	default:
		return ""
	}
	switch job {
	case Compaction, Erasure:
		advice += ", or raise CompactionBytesPerSecond (--compaction-bytes-per-second)"
	case Scrub:
		advice += ", or raise ScrubBytesPerSecond (--scrub-bytes-per-second)"
	}
	return fmt.Sprintf("%s is overdue: it has not finished since %s; %s", job, u.Since.UTC().Format(time.RFC3339), advice)
}
