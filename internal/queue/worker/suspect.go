package worker

import (
	"maps"
	"sync"
	"time"
)

// suspectGate staggers a Log's suspects: jobs that may have crashed the process before. The next one starts
// once the last has finished or outlasted its probation, so that another crash is not blamed on it.
type suspectGate struct {
	mu      sync.Mutex // never held together with Worker.mu
	taken   bool
	waiting map[*source]struct{}
}

// suspect is the state of a job that holds the suspectGate.
type suspect struct {
	probation time.Duration
	timer     *time.Timer // set when the job is taken
}

// clearSuspectLocked releases the suspectGate if j holds it.
func (w *Worker) clearSuspectLocked(j *Job) {
	if j.suspect == nil {
		return
	}
	if j.suspect.timer != nil {
		j.suspect.timer.Stop()
	}
	j.suspect = nil
	w.wg.Go(w.set.suspects.release) // takes the locks of other workers
}

// startProbationLocked releases the suspectGate later, if j still holds it then.
func (w *Worker) startProbationLocked(j *Job) {
	j.suspect.timer = time.AfterFunc(j.suspect.probation, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.clearSuspectLocked(j)
	})
}

// probation returns how long, in real time, a suspect keeps the next one from starting. Two losses are weak
// evidence, because any crash takes all running jobs with it. The time grows as a further loss comes closer to
// making the job a dead letter.
func probation(losses int, lastAttempt bool) time.Duration {
	switch {
	case lastAttempt || losses > 3:
		return 10 * time.Minute
	case losses == 3:
		return 10 * time.Second
	}
	return 100 * time.Millisecond
}

// acquire takes the gate if it is free. Otherwise it wakes s when it is.
func (g *suspectGate) acquire(s *source) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.taken {
		g.taken = true
		return true
	}
	if g.waiting == nil {
		g.waiting = make(map[*source]struct{})
	}
	g.waiting[s] = struct{}{}
	return false
}

func (g *suspectGate) release() {
	g.mu.Lock()
	waiting := g.waiting
	g.taken, g.waiting = false, nil
	g.mu.Unlock()
	for s := range waiting {
		s.wake()
	}
}

func (g *suspectGate) forget(w *Worker) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.waiting, func(s *source, _ struct{}) bool { return s.w == w })
}
