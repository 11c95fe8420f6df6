package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	trialTimeout = 4 * time.Minute
	pollInterval = 200 * time.Millisecond
)

// trial is one run of a scenario that the driver implements itself. As with testing.T, a failure
// ends the goroutine, so helpers return no errors. Its methods are safe for concurrent use.
type trial struct {
	ctx    context.Context // ends with the first failure
	cancel context.CancelFunc
	w      *workspace
	target *target
	dir    string // temporary

	background sync.WaitGroup

	mu       sync.Mutex
	failure  error
	cleanups []func() error
}

// stage holds scenarios that run concurrently, by name. Each returns a note for the table.
type stage map[string]func(*trial) string

func scenariosOf(stages []stage) (names []string) {
	for _, stage := range stages {
		names = append(names, slices.Sorted(maps.Keys(stage))...)
	}
	return names
}

// runTrials runs the selected scenarios of a client's stages.
func runTrials(ctx context.Context, w *workspace, c *client, t *target) (results []result) {
	if len(c.trials) == 0 {
		return nil
	}
	began := time.Now()
	for _, stage := range c.stages {
		names := slices.DeleteFunc(slices.Clone(c.trials), func(name string) bool { return stage[name] == nil })
		of := make([]result, len(names))
		inParallel(len(names), len(names), func(i int) {
			began := time.Now()
			note, err := runTrial(ctx, w, t, stage[names[i]])
			of[i] = result{client: c.name, scenario: names[i], outcome: passed, took: time.Since(began).Round(time.Millisecond), note: note}
			if err != nil {
				fmt.Fprintf(w.out, "[%s] %s: %v\n", c.name, names[i], err)
				of[i].outcome = failed
				of[i].note, _, _ = strings.Cut(err.Error(), "\n")
			}
		})
		results = append(results, of...)
	}
	fmt.Fprintf(w.out, "== %s: %.1f s\n", c.name, time.Since(began).Seconds())
	return results
}

// runTrial runs a scenario, waits for its goroutines, and calls its cleanups. After a failure, the
// error has the ends of the logs in the trial's directory.
func runTrial(ctx context.Context, w *workspace, target *target, scenario func(*trial) string) (note string, err error) {
	t := &trial{w: w, target: target}
	t.ctx, t.cancel = context.WithTimeout(ctx, trialTimeout)
	defer t.cancel()
	t.dir, err = os.MkdirTemp("", "leat-trial-")
	if err != nil {
		return "", err
	}
	t.background.Go(func() {
		defer t.cancel()
		note = scenario(t)
	})
	t.background.Wait()
	if t.failure != nil {
		err = errors.Join(t.failure, t.logs())
	}
	for _, cleanup := range slices.Backward(t.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return note, errors.Join(err, os.RemoveAll(t.dir))
}

func (t *trial) logs() error {
	paths, err := filepath.Glob(filepath.Join(t.dir, "*.log"))
	for _, path := range paths {
		b, readErr := os.ReadFile(path)
		err = errors.Join(err, readErr, fmt.Errorf("%s ends with:\n%s", filepath.Base(path), b[max(0, len(b)-2000):]))
	}
	return err
}

// cleanup registers a function to call after the scenario, in reverse order.
func (t *trial) cleanup(fn func() error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, fn)
}

// failf fails the trial and ends the calling goroutine. Only the first failure is kept, because it
// causes the others.
func (t *trial) failf(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	t.mu.Lock()
	if t.failure == nil {
		t.failure = err
	}
	t.mu.Unlock()
	t.cancel()
	runtime.Goexit()
}

func (t *trial) must(err error) {
	if err != nil {
		_, file, line, _ := runtime.Caller(1)
		t.failf("%s:%d: %w", filepath.Base(file), line, err)
	}
}

// await polls until done returns true.
func (t *trial) await(what string, done func() bool) {
	for !done() {
		select {
		case <-time.After(pollInterval):
		case <-t.ctx.Done():
			t.failf("waiting for %s: %w", what, t.ctx.Err())
		}
	}
}

// together runs steps concurrently, and returns if all succeed.
func (t *trial) together(steps ...func()) {
	var all sync.WaitGroup
	for _, step := range steps {
		all.Go(step)
	}
	all.Wait()
	t.must(t.ctx.Err())
}

// repeat calls step at an interval in the background, until stop is called. stop waits for it.
func (t *trial) repeat(interval time.Duration, step func()) (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	t.background.Go(func() {
		defer close(stopped)
		for {
			step()
			select {
			case <-time.After(interval):
			case <-stopping:
				return
			case <-t.ctx.Done():
				return
			}
		}
	})
	return func() {
		close(stopping)
		<-stopped
		t.must(t.ctx.Err())
	}
}
