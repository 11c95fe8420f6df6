package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// bufferBytes and pinnedBytes are db.TapOptions.BufferBytes and ValueBytes.
	bufferBytes, pinnedBytes = 64 << 20, 1 << 30
	// objectBytes is the size at which a log object takes no further commit.
	objectBytes = 16 << 20
	// A memory budget does not lower bufferBytes and objectBytes below these. Objects are uploaded one at a time, so their
	// size limits the rate of the backup.
	bufferBytesMin, objectBytesMin = 16 << 20, 4 << 20
	// snapshotLogBytes is the size of the log after which a snapshot is due.
	snapshotLogBytes = 1 << 30
	// openTimeout bounds how long Open waits for the bucket. The attempts continue afterwards, without a deadline.
	openTimeout = 10 * time.Second
	// pauseMin and pauseMax bound the pause after a failure, which doubles.
	pauseMin, pauseMax = 100 * time.Millisecond, 15 * time.Second
	// logPauseMax bounds it for a log object whose attempts fail quickly. It is below observedMin, or a successor would take
	// the pause for silence. Slower attempts may be filling a thin link, and pause for pausePerAttempt times as long.
	logPauseMax, pausePerAttempt = 2 * idleDelay, 4
)

// Source is the Log that a Backup copies.
type Source struct {
	// Checkpoint is engine.Engine.Checkpoint.
	Checkpoint func(dir string) error
	// Needs returns the segments that the current state needs.
	Needs func(ctx context.Context) (segments.Needs, error)
	// OnFailure is called after each failed attempt and each gap, on one of the Backup's goroutines.
	OnFailure func(err error, lag time.Duration)
	// Label is called at the start of each goroutine.
	Label func()
}

// Backup continuously copies a store to a bucket. One goroutine uploads the log, and one takes snapshots, verifies
// and collects. A third collects while uploads fail. Intervals and pauses are real time, like the network's; the retention and the snapshot period follow
// Options.Clock. It is safe for concurrent use.
type Backup struct {
	Options
	store  *store.Store
	dir    string
	tap    *db.Tap
	source Source
	faults *statelog.Log

	ctx    context.Context // ends at Close, or with the error that ends the backup
	cancel context.CancelCauseFunc
	meter  bucket.Meter // of the requests with ctx
	work   sync.WaitGroup
	// Signals, with a capacity of 1; never closed.
	urgent  chan struct{} // a caller waits for the pending commits
	changed chan struct{} // a snapshot may be due
	failed  chan struct{} // an attempt has failed

	// w is set once the bucket is acquired. Its mu guards state, run, buf and size.
	w     atomic.Pointer[writer]
	state state
	run   run
	buf   []byte
	size  objectSize
	// gaveUp is set from errCommitTooLarge until the next snapshot begins. It changes only with w.mu held.
	gaveUp atomic.Bool

	logged, uploaded  atomic.Int64 // bytes: of the commits since the last snapshot; of all objects
	progress          engine.Broadcast
	closing           chan struct{} // closed by Close, which shortens the pauses after failures
	collectionDue     atomic.Bool   // Close waits for the attempt, or short-lived programs would never collect
	collectionOverdue atomic.Bool   // earlier runs have not finished theirs

	mu        sync.Mutex
	confirmed db.CommitNumber // the commits up to this one are restorable
	status    Status
	failures  map[string]error // by activity
	// unrestorable is why no commit counts as restorable: errPending until the first verification, and then its result.
	unrestorable error
	intact       time.Time // of the last successful verification, or of Open
	collected    collection
}

// run is an unbroken sequence of commits in the log.
type run struct {
	shipped    db.CommitNumber
	time       time.Time // of shipped, or zero
	restorable bool      // a snapshot leads into it
}

// Status describes a Backup.
type Status struct {
	// Lag is the age of the oldest write that is not restorable yet.
	Lag time.Duration
	// Verified is when a verification last found the newest state restorable, or zero if none has since Open.
	Verified time.Time
	// VerifyErrors counts the verifications that have found damage or could not finish.
	VerifyErrors int64
	// Restorable is the newest time that can be restored, or zero if that is unknown.
	Restorable                             time.Time
	UploadedBytes, Snapshots, Gaps, Errors int64
	Fenced                                 bool
	Err                                    error // the current failure, or nil
}

// Open returns the Backup of a store in which no write is in progress. It makes one attempt to acquire the bucket, and
// fails only if that is rejected. The caller must call Close, and Start unless it closes at once.
func Open(ctx context.Context, o Options, s *store.Store, dir string) (*Backup, error) {
	b := &Backup{Options: o, store: s, dir: dir, faults: statelog.New(o.Logger, o.Clock), failures: make(map[string]error),
		urgent: make(chan struct{}, 1), changed: make(chan struct{}, 1), failed: make(chan struct{}, 1), closing: make(chan struct{}),
		unrestorable: errPending, intact: o.Clock.Now()}
	err := NoteOpen(s, o.Clock.Now())
	if err != nil {
		return nil, err
	}
	b.state, err = loadState(s)
	if err != nil {
		return nil, err
	}
	b.tap = s.NewTap(db.TapOptions{BufferBytes: int64(max(s.Memory().Scale(bufferBytes), bufferBytesMin)), BufferBytesMax: bufferBytes,
		ValueBytes: pinnedBytes, FullBytes: int64(b.objectBytes())})
	trying, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(openTimeout, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	b.onWait = func(d time.Duration) { timeout.Reset(d + openTimeout) } // or the Log would open beside a running writer
	b.Opening = time.Now()
	err = b.acquire(trying)
	b.onWait, b.Opening = nil, (time.Time{})
	if errors.Is(err, context.Canceled) && ctx.Err() == nil {
		err = fmt.Errorf("no response within %v: %w", openTimeout, err)
	}
	// A directory that has used the bucket must open even if its credentials have expired.
	mistyped := !b.state.Bound && (errors.Is(err, fs.ErrPermission) || errors.Is(err, bucket.ErrNoBucket) || errors.Is(err, bucket.ErrEndpoint))
	if err != nil && (IsRejection(err) || mistyped || ctx.Err() != nil) {
		return nil, err
	}
	b.ctx, b.cancel = context.WithCancelCause(b.meter.Attach(context.Background()))
	b.note(acquiring, err)
	return b, nil
}

// Start starts the goroutines.
func (b *Backup) Start(source Source) {
	b.source = source
	b.work.Go(func() {
		source.Label()
		r := &reclaimer{Backup: b, next: time.Now().Add(reclaimDelay)}
		for pause := pauseMin; b.w.Load() == nil; pause = base.NextDelay(pause, pauseMin, pauseMax) {
			r.reclaimIfDue()
			if b.sleep(pause) != nil {
				return
			}
			b.report(acquiring, b.acquire(b.ctx))
		}
		r.handOver(b.w.Load())
		b.work.Go(b.takeSnapshots)
		b.work.Go(r.run)
		b.report(shipping, b.shipLog())
	})
}

// Acquired reports whether the bucket is known to be this directory's.
func (b *Backup) Acquired() bool { return b.w.Load() != nil && b.ctx.Err() == nil }

// The activities whose failures are reported separately.
const (
	acquiring    = "connecting to the backup bucket failed"
	shipping     = "uploading the backup log failed"
	snapshotting = "uploading a backup snapshot failed"
	verifying    = "verifying the backup failed"
	collecting   = "deleting expired backup objects failed"
)

// note records the outcome of an attempt.
func (b *Backup) note(activity string, err error) {
	b.mu.Lock()
	delete(b.failures, activity)
	if err != nil {
		b.failures[activity] = err
		b.status.Errors++
		if activity == verifying {
			b.status.VerifyErrors++
		}
	}
	b.mu.Unlock()
	if err == nil {
		b.faults.End(activity)
	} else {
		b.faults.Begin(slog.LevelError, activity, "", err, activity)
	}
}

// report is note for the goroutines. It ends the backup if the error is final.
func (b *Backup) report(activity string, err error) {
	if b.ctx.Err() != nil {
		return
	}
	b.note(activity, err)
	if errors.Is(err, ErrFenced) {
		b.stopStore(err)
	}
	if failure := b.store.Failure(); failure != nil {
		b.cancel(failure)
	}
	if err != nil {
		b.progress.Fire()
		base.Signal(b.failed)
		b.source.OnFailure(err, b.Status().Lag)
	}
}

// stopStore makes the store reject writes. That freezes its files, so the records that were acknowledged before their fsync
// must become durable first. The update keeps further ones out meanwhile.
func (b *Backup) stopStore(cause error) {
	_ = b.store.Update(func(*store.Tx) error { // the store reports its failure, which is cause unless the disk has failed
		defer b.store.Stop(cause)
		return b.store.SyncApplied()
	})
	b.store.Stop(cause) // if the update was rejected
}

// persist repeats the creation of a log object until its outcome is known.
func (b *Backup) persist(_ context.Context, request func() error) error {
	for first, pause := time.Now(), pauseMin; ; pause = base.NextDelay(pause, pauseMin, pauseMax) {
		began := time.Now()
		err := request()
		if errors.Is(err, errTaken) {
			return err
		}
		if err != nil && time.Since(first) > verifiedAgeMax-verifyPeriod {
			b.expireVerification(err)
		}
		b.report(shipping, err)
		if err == nil {
			return nil
		}
		if err := b.sleep(min(pause, max(logPauseMax, pausePerAttempt*time.Since(began)))); err != nil {
			return err
		}
	}
}

// expireVerification ends an old success during an outage. The next verification waits for the failing log object, so it
// reports nothing, while a lifecycle rule may delete objects.
func (b *Backup) expireVerification(cause error) {
	now := b.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.unrestorable == nil && now.Sub(b.status.Verified) > verifiedAgeMax {
		b.unrestorable = cause
	}
}

func (b *Backup) sleep(d time.Duration) error {
	began := time.Now()
	select {
	case <-time.After(d):
	case <-b.closing:
		time.Sleep(pauseMin - time.Since(began))
	case <-b.ctx.Done():
	}
	return context.Cause(b.ctx)
}

// shipLog uploads the commits an interval after the previous upload, or earlier if they fill an object or a caller waits.
// A successor relies on that: a writer whose last upload is older holds a commit for at most idleDelay.
func (b *Backup) shipLog() error {
	w := b.w.Load()
	var due <-chan time.Time
	for previous := time.Now(); ; {
		var heartbeat <-chan time.Time
		if b.awaitsSnapshot() {
			heartbeat = time.After(max(b.Interval, pauseMin) - time.Since(previous))
		}
		now := false
		select {
		case <-heartbeat:
			if b.awaitsSnapshot() {
				if err := b.sendHeartbeat(w); err != nil {
					return err
				}
				previous = time.Now() // afterwards, which leaves a slow link to the snapshot
			}
		case <-b.tap.News():
		case <-b.urgent:
			now = true
		case <-due:
			now = true
		case <-b.ctx.Done():
			return nil
		}
		for s := b.tap.State(); s.Commits > 0 && (now || s.Full); s = b.tap.State() {
			due, now, previous = time.After(b.Interval), false, time.Now() // commits that arrive during the upload wait no longer
			w.mu.Lock()
			err := b.shipLocked(s.End)
			w.mu.Unlock()
			if err != nil {
				return err
			}
		}
		if s := b.tap.State(); s.Commits == 0 {
			due = nil
		} else if due == nil {
			due = time.After(max(b.Interval-time.Since(previous), min(b.Interval, idleDelay)))
		}
		base.Signal(b.changed)
	}
}

// awaitsSnapshot reports whether some writes are not restorable, although the log has nothing to upload.
func (b *Backup) awaitsSnapshot() bool {
	s := b.tap.State()
	return s.Commits == 0 && !s.BehindSince.IsZero()
}

// sendHeartbeat appends an empty log object, or a successor would take the wait for a snapshot for silence.
func (b *Backup) sendHeartbeat(w *writer) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !b.awaitsSnapshot() { // it was being published
		return nil
	}
	// For Close, it is progress only if it may have held up a snapshot that had advanced.
	began := time.Now()
	err := w.appendLocked(new(bucket.Meter).Attach(b.ctx), make([]byte, headerBytesMax), func(*header) {})
	if b.meter.Idle() <= time.Since(began) {
		b.meter.Advance()
	}
	return err
}

// shipLocked uploads the captured commits up to a number.
func (b *Backup) shipLocked(upTo db.CommitNumber) error {
	if upTo <= b.run.shipped {
		return nil
	}
	if b.gaveUp.Load() {
		b.discardLocked(upTo)
		// shipLog counts this as an upload, and sends no heartbeat while commits keep arriving.
		return b.w.Load().appendLocked(b.ctx, make([]byte, headerBytesMax), func(*header) {})
	}
	b.state.Mark++
	if err := b.syncLocked(b.w.Load()); err != nil { // the bucket must have nothing that a crash could undo
		return err
	}
	var spans []span // taken, but not uploaded
	for total, failed := 0, 0; b.run.shipped < upTo; {
		limit := min(b.size.limit(), b.objectBytes())
		n := spansWithin(spans, limit)
		if n == 0 {
			spans = b.takeLocked(upTo, limit)
			n = len(spans)
			if n == 0 {
				break // the Tap has paused, and tells why
			}
		}
		first, last, began := spans[0], spans[n-1], time.Now()
		buf := b.buf[first.from-headerBytesMax : last.to] // the header may overwrite uploaded commits
		abandoned, err := b.w.Load().tryAppendLocked(b.ctx, buf, n > 1, func(h *header) {
			h.Mark, h.After = b.state.Mark, first.After
			if b.run.restorable {
				h.Restorable = last.Time.UTC()
			}
		})
		if err != nil {
			return err
		}
		if abandoned {
			b.size, total = objectSize{}, 0
			failed++
			if failed == abandonedMax {
				b.gaveUp.Store(true)
				break
			}
			continue
		}
		spans, total, failed = spans[n:], min(total+len(buf), objectBytes), 0
		b.size.observe(len(buf), total, time.Since(began))
		b.logged.Add(int64(len(buf) - headerBytesMax))
		b.run.shipped, b.run.time = last.Last, last.Time.UTC()
		if b.run.restorable {
			b.confirm(last.Last, b.run.time)
		}
	}
	if len(b.buf) < cap(b.buf)/4 || cap(b.buf) > 2*b.objectBytes() {
		b.buf = nil
	}
	return b.remember(b.w.Load())
}

func (b *Backup) objectBytes() int { return max(b.store.Memory().Scale(objectBytes), objectBytesMin) }

// confirm records that the commits up to n, and the times up to t, are restorable.
func (b *Backup) confirm(n db.CommitNumber, t time.Time) {
	b.tap.Confirm(n, t)
	b.mu.Lock()
	b.confirmed, b.status.Restorable = max(b.confirmed, n), t
	b.mu.Unlock()
	b.progress.Fire()
}

// errPending is why Wait has not returned if no request has failed. The bucket may be slow, or a request may hang.
var errPending = fmt.Errorf("%w: the upload has not completed yet", storetype.ErrRemote)

// Wait returns once every write that was acknowledged before the call is restorable. It keeps waiting while the
// bucket is unavailable or being repaired, but fails for a lost segment. If ctx ends first, the error also has the current failure.
func (b *Backup) Wait(ctx context.Context) error {
	for end := b.tap.State().End; ; {
		progress := b.progress.Next()
		b.mu.Lock()
		confirmed, unrestorable, acquireErr := b.confirmed, b.unrestorable, b.failures[acquiring]
		b.mu.Unlock()
		switch {
		case confirmed >= end && (unrestorable == nil || errors.Is(unrestorable, errSegmentLost)):
			return unrestorable
		case IsRejection(acquireErr):
			return acquireErr
		}
		base.Signal(b.urgent)
		select {
		case <-progress:
		case <-b.ctx.Done():
			return context.Cause(b.ctx)
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), cmp.Or(b.Status().Err, errPending))
		}
	}
}

// Status returns the current state. It does not block.
func (b *Backup) Status() Status {
	behind, now := b.tap.State().BehindSince, b.Clock.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.status
	s.UploadedBytes = b.uploaded.Load()
	s.Err = cmp.Or(b.failures[acquiring], b.failures[shipping], b.failures[snapshotting], b.failures[verifying], b.failures[collecting])
	if b.unrestorable != nil && (behind.IsZero() || b.intact.Before(behind)) {
		behind = b.intact
	}
	if isUnrestorable(b.unrestorable) {
		s.Restorable = (time.Time{})
		if s.Err == nil || isUnrestorable(s.Err) {
			s.Err = b.unrestorable
		} else {
			s.Err = fmt.Errorf("%w; %w", b.unrestorable, s.Err)
		}
	}
	s.Fenced = errors.Is(context.Cause(b.ctx), ErrFenced)
	if !behind.IsZero() {
		s.Lag = max(now.Sub(behind), time.Nanosecond)
	} else if !s.Fenced {
		s.Restorable = now
	}
	return s
}

// Alerts describes the conditions that need an operator, apart from Status.Err. It does not block.
func (b *Backup) Alerts() []string {
	w := b.w.Load()
	if w == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return w.alerts(b.collected)
}
