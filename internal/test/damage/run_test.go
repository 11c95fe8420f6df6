package damage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

const (
	// callTimeout is the time after which a call counts as stalled.
	callTimeout = 20 * time.Second
	// patience is the time within which a step must succeed.
	patience = time.Minute
	// ownerDelay is how long the owner of a cluster waits for it to repair itself.
	ownerDelay = 3 * time.Second
)

// errUnreached ends a case that cannot exist, because the finder does not read the place or the salvage has fewer fsyncs.
var errUnreached = errors.New("unreached")

// A run is the state of one case.
type run struct {
	testCase
	host    *host
	model   *model
	victims []*node
	drained int // the node that the case drains

	failedReads  []func() bool // one for each fault of oneError
	foundByOther bool          // a read that is not the finder's has met that fault
	uploads      chan struct{} // closed by the finder, to let the continuous backup upload
	failingSince time.Time     // when the current step failed first, or the owner last acted

	reopened, salvaged bool // by the owner
	committing         bool // a commit of the open transaction was attempted
}

// runCase runs a case in a synctest bubble.
func runCase(c testCase, img *image) error {
	h, err := img.boot(c.Image.Replicas)
	if err != nil {
		return err
	}
	defer h.stop()
	time.Sleep(snooze)
	r := &run{testCase: c, host: h, model: img.Model, drained: c.Targets[0].Node}
	for _, t := range c.Targets {
		r.victims = append(r.victims, r.host.nodes[t.Node-1])
	}
	crash := &crashPoint{unsyncedPercent: c.UnsyncedPercent}
	crash.left.Store(int64(c.CrashAt))
	r.victims[0].crash = crash

	err = r.find(finders[slices.IndexFunc(finders, func(f finder) bool { return f.name == c.Finder })])
	for _, s := range steps {
		if err == nil {
			err = r.repeat(s)
		}
	}
	_, unsafe := errors.AsType[*violation](err)
	switch {
	case errors.Is(err, errNeedsBackup), c.SafetyOnly && !unsafe && !errors.Is(err, errUnreached):
		err = nil
	case err == nil && c.Fault == oneError && r.host.stops() > 0:
		err = violated("a single read error stops the Log", "%d stops", r.host.stops())
	}
	if !crash.reached() { // the case without a crash reports any failure
		return errUnreached
	}
	return err
}

// find starts the nodes, injects the fault, and runs the finder.
func (r *run) find(f finder) error {
	if f.find == nil {
		err := r.inject()
		if err == nil {
			r.host.start()
		}
		return err
	}
	for _, n := range r.victims {
		n.holdCompactions.Store(true)
	}
	if f.name == "backup" && r.host.replicas == 0 {
		r.holdUploads()
	}
	r.host.start()
	err := r.host.awaitLeaders(context.Background())
	if err == nil && f.name == "merge" { // an erasure waits for open transactions
		err = r.endOpenTransaction(context.Background(), nil)
	}
	if err != nil {
		return violated("the undamaged image fails", "%v", err)
	}
	synctest.Wait()
	if err := r.inject(); errors.Is(err, fs.ErrNotExist) { // Open has replaced the file
		return errUnreached
	} else if err != nil {
		return err
	}
	err = r.call(step{f.name, f.find})
	if _, unsafe := errors.AsType[*violation](err); unsafe {
		return fmt.Errorf("finder: %w", err)
	}
	if r.Fault == oneError && (!r.readFailed() || r.foundByOther) {
		return errUnreached
	}
	_ = r.releaseCompactions() // the steps meet any lasting failure again
	return nil
}

func (r *run) inject() error {
	for i, t := range r.Targets {
		disk := r.victims[i].disk
		if r.uploads != nil && r.Fault == oneError { // that fault belongs to a path, and the backup reads a link in its checkpoint
			links, err := disk.Files(dir, path.Base(t.Path))
			if err != nil {
				return err
			}
			if j := slices.IndexFunc(links, func(link string) bool { return link != t.Path }); j >= 0 {
				t.Path = links[j]
			}
		}
		readFailed, err := t.inject(disk, r.Fault)
		if err != nil {
			return err
		}
		if readFailed != nil {
			r.failedReads = append(r.failedReads, readFailed)
		}
	}
	return nil
}

func (r *run) readFailed() bool {
	return slices.ContainsFunc(r.failedReads, func(failed func() bool) bool { return failed() })
}

func (r *run) releaseCompactions() (err error) {
	for _, n := range r.victims {
		if n.holdCompactions.Swap(false) {
			err = errors.Join(err, n.flush())
		}
	}
	return err
}

// holdUploads gives the Log a bucket that delays the uploads of files until the finder runs.
func (r *run) holdUploads() {
	r.uploads = make(chan struct{})
	bucket := faultbucket.New()
	bucket.SetFault(func(ctx context.Context, req faultbucket.Request) error {
		if req.Op != faultbucket.Create || !strings.Contains(req.Name, "files/") {
			return nil
		}
		select {
		case <-r.uploads:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	r.host.remote = &leat.RemoteConfig{Bucket: bucket, AllowUnencrypted: true}
}

// repeat repeats a step until it succeeds. The owner reacts to each failure.
func (r *run) repeat(s step) error {
	deadline := time.Now().Add(patience)
	if r.SafetyOnly {
		deadline = time.Now().Add(callTimeout / 2)
	}
	r.failingSince = time.Now()
	for pause := 250 * time.Millisecond; ; pause *= 2 {
		err := r.call(s)
		if err == nil {
			return nil
		}
		r.host.logger.Info("case: a step has failed", "step", s.name, "err", err.Error())
		if _, unsafe := errors.AsType[*violation](err); unsafe || time.Now().After(deadline) {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		if err := r.react(); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		time.Sleep(min(pause, 8*time.Second))
	}
}

// hasWaited reports whether the owner has waited long enough, and starts the next wait.
func (r *run) hasWaited() bool {
	if time.Since(r.failingSince) < ownerDelay {
		return false
	}
	r.failingSince = time.Now().Add(callTimeout / 2)
	return true
}

// call runs a step once, on the first damaged node.
func (r *run) call(s step) error {
	l, err := r.victims[0].log()
	if err != nil && r.SafetyOnly { // the undamaged node must be safe too
		for _, n := range r.host.nodes {
			if other, down := n.log(); down == nil {
				l, err = other, nil
			}
		}
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	stops := r.host.stops()
	err = s.do(r, ctx, l)
	synctest.Wait()
	if _, unsafe := errors.AsType[*violation](err); unsafe || err == nil {
		return err
	}
	silent := !r.host.alarmed() && r.host.stops() == stops
	switch {
	case r.Fault == oneError && r.readFailed() && (errors.Is(err, errBadSector) || errors.Is(err, leat.ErrCorrupt)):
		return violated("a single read error fails a call", "%v", err)
	case silent && ctx.Err() != nil:
		return violated("a call stalls without an alert", "%v", err)
	case silent && errors.Is(err, leat.ErrCorrupt):
		return violated("a call meets damage without an alert", "%v", err)
	}
	return err
}
