package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// uploadAllowanceMax bounds the part of a silence that allows for a slow upload.
	uploadAllowanceMax = time.Minute
	// idleDelay is how long a writer that has been idle for its interval holds a commit.
	idleDelay = time.Second
	// observedMin is the part of a silence that no timestamp replaces. It is the whole silence of the default interval, and of
	// shorter ones, whose uploads are no faster.
	observedMin = 3 * idleDelay
	// skewMax is how far two machines' clocks may differ if the bucket has no timestamps.
	skewMax = time.Hour
	// handoverTimeout is how long a successor waits for a running writer to close. It covers the 30 s that most platforms
	// give a process to stop.
	handoverTimeout = 45 * time.Second
	// recoveryMax is how long a writer may take to notice the end of an outage: a request that hangs, and a pause.
	recoveryMax = 30*time.Second + pauseMax
	// watchInterval is the time between a successor's reads of the head.
	watchInterval = time.Second / 2
	// restoreAttempts bounds the downloads of a successor whose predecessor keeps outdating them.
	restoreAttempts = 3
)

// errOutdated means that the head has changed so that a download cannot lead to it.
var errOutdated = errors.New("the bucket has changed during the restore")

// silence returns how much longer head must stay the newest log object before its writer counts as stopped. The caller
// measures that on its monotonic clock.
func (o *Options) silence(ctx context.Context, head *header) (time.Duration, error) {
	interval := cmp.Or(head.Interval, o.Interval)
	whole := interval + min(2*interval, uploadAllowanceMax)
	if whole <= observedMin {
		return observedMin, nil
	}
	var age time.Duration
	var known bool
	err := bucket.Retry(ctx, func() (err error) {
		age, known, err = bucket.Age(ctx, o.Bucket, head.at.logName())
		return err
	})
	if !known {
		age = max(o.Clock.Now().Sub(head.Time), skewMax) - skewMax
	}
	return max(whole-age, observedMin), objectError(head.at.logName(), err)
}

// awaitSilence gives the writer of head the time to upload, for a directory that has a store.
func (o *Options) awaitSilence(ctx context.Context, head *header) error {
	s := &successor{Options: o, head: head}
	wait := func() error {
		left := s.silenceLeft()
		o.logWait(head, left)
		if o.onWait != nil {
			o.onWait(left)
		}
		if err := base.Sleep(ctx, base.SystemClock{}, left); err != nil {
			return interrupted(head, left, err)
		}
		return nil
	}
	if err := s.probe(ctx); err != nil {
		return err
	}
	silence, err := o.silence(ctx, head)
	if err != nil {
		return err
	}
	s.requireSilence(silence)
	s.delayed(time.Since(o.Opening))
	if err := wait(); err != nil {
		return err
	}
	if err := s.probe(ctx); err != nil || s.silenceLeft() == 0 {
		return err
	}
	return wait()
}

// Prepare precedes the opening of a store with a bucket. If the directory has no store, it restores the newest state,
// unless the bucket has never had one. Without readOnly, it fences the previous writer after the download, so a restore
// that fails disturbs nobody.
func Prepare(ctx context.Context, o Options, t Target, readOnly bool) error {
	if exists, err := t.hasStore(); exists || err != nil {
		return err
	}
	if _, err := t.FS.Stat(t.FS.PathJoin(t.Dir, unfinishedDir, chosenName)); err == nil {
		return &engine.DirectoryError{Dir: t.Dir, Rule: "the restore of an earlier time is running or was interrupted; repeat that restore, " +
			"or empty the directory to get the newest state"}
	}
	return t.locked(ctx, true, func() error {
		s := &successor{Options: &o}
		for range restoreAttempts {
			v, err := t.openView(ctx, o.Bucket)
			switch {
			case err != nil:
				return err
			case readOnly:
				return t.restore(ctx, v, time.Time{}, nil)
			case v.identity == nil:
				return nil
			}
			if err := s.restore(ctx, &t, v); !errors.Is(err, errOutdated) {
				return err
			}
		}
		return fenced(s.head, "it is running", runningAdvice)
	})
}

// successor watches a bucket's writer for a directory that is to replace it.
type successor struct {
	*Options
	head *header // the newest that it has seen
	// running is set once the head has changed. From then on, silence does not show that the writer has stopped.
	running bool

	mu     sync.Mutex
	silent time.Time // when the first head has been the newest for long enough
}

// requireSilence makes the silence last for at least d more.
func (s *successor) requireSilence(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if until := time.Now().Add(d); until.After(s.silent) {
		s.silent = until
	}
}

func (s *successor) silenceLeft() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(time.Until(s.silent), 0)
}

// delayed is bucket.Outages.Delayed. An outage also silences a running writer, which then holds the most writes.
func (s *successor) delayed(outage time.Duration) {
	if outage >= idleDelay {
		s.requireSilence(min(outage, recoveryMax) + observedMin)
	}
}

// probe returns once the bucket accepts an upload, because reads do not show an outage of uploads alone.
// A silence counts only between two probes.
func (s *successor) probe(ctx context.Context) error {
	if s.TakeOver || s.head.Seal != "" {
		return nil
	}
	took, err := s.probeUploads(ctx)
	s.delayed(took)
	return err
}

func (s *successor) observe(head *header) {
	if s.head != nil && head.at != s.head.at {
		s.running = true
	}
	s.head = head
}

func (s *successor) restore(ctx context.Context, t *Target, v *view) (err error) {
	if err := s.ensureUnclaimed(ctx); err != nil || v.head == nil {
		return err
	}
	st := &state{Follows: v.head.at}
	if _, err := s.admit(st, "", v.head); err != nil || s.TakeOver && !v.hasBackup() {
		return err
	}
	if s.TakeOver && v.damaged == nil { // the writer may be running, and the restore must have all that it confirms
		v.head, _, err = s.sealAs(ctx, *v.identity, st, "")
		if err != nil {
			return err
		}
	}
	if s.head == nil && v.head.Seal == "" {
		silence, err := s.silence(ctx, v.head)
		if err != nil {
			return err
		}
		s.requireSilence(silence)
	}
	s.observe(v.head)
	if !v.hasBackup() { // the writer may be uploading its first snapshot
		return s.await(ctx, v)
	}
	return t.restore(ctx, v, time.Time{}, s)
}

// await returns once the writer has closed or been silent, and advances v to its last object. It follows the replay of the
// log that v had, which therefore overlaps the writer's shutdown.
func (s *successor) await(ctx context.Context, v *view) error {
	if s.TakeOver || s.head.Seal != "" && !s.running {
		return nil
	}
	silence := s.silenceLeft()
	s.logWait(s.head, silence)
	for began := time.Now(); ; {
		silent := s.silenceLeft() == 0 // before the request, which may be slow
		head, err := readHead(ctx, s.Bucket)
		if err != nil || head == nil {
			return cmp.Or(err, unusable("all objects below %s have disappeared during the restore; put them back", logPrefix))
		}
		s.observe(head)
		if head.Seal == sealClosed || silent && !s.running && s.silenceLeft() == 0 {
			break
		}
		err = base.Sleep(ctx, base.SystemClock{}, watchInterval)
		if s.running && (err != nil || time.Since(began) >= handoverTimeout) {
			return errors.Join(err, fenced(head, "it is running", runningAdvice))
		} else if err != nil {
			return interrupted(head, silence, err)
		}
	}
	if s.head.at.Epoch != v.head.at.Epoch || s.head.Snapshot != v.head.Snapshot {
		return errOutdated
	}
	v.head = s.head
	return nil
}

func (o *Options) logWait(head *header, silence time.Duration) {
	statelog.Waiting(o.Logger, slog.LevelInfo, "waiting for the bucket's writer to close or stay silent", "writer", head.Name, "silence", silence)
}

// interrupted returns the error for a wait whose context has ended.
func interrupted(head *header, silence time.Duration, cause error) error {
	return fmt.Errorf("%w: waiting for %v of silence from %q, which has not closed: %w. Allow that much time, or, if it has stopped, "+
		"set RemoteConfig.TakeOver (--bucket-take-over) once", storetype.ErrRemote, silence.Round(time.Second), head.Name, cause)
}

// fence seals the log, provided that the restore has all of it.
func (s *successor) fence(ctx context.Context, v *view) error {
	restored := s.head.at
	if err := s.probe(ctx); err != nil {
		return err
	}
	if s.silenceLeft() > 0 && s.head.Seal == "" { // after an outage
		if err := s.await(ctx, v); err != nil {
			return err
		}
	}
	_, err := seal(ctx, s.Bucket, func(head *header) (string, error) {
		if !head.endsAt(restored) {
			return "", errOutdated
		}
		return sealFenced, nil
	})
	return err
}

// endsAt reports whether h is the object at p, or the seal after it.
func (h *header) endsAt(p position) bool { return h.at == p || h.Seal != "" && h.at == p.next() }
