package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/audit"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
)

// pauseChecked is the pause between two log objects from which the writer checks that it still owns the newest epoch.
const pauseChecked = 30 * time.Second

// writer owns the newest epoch of a bucket.
type writer struct {
	*Options
	// retry repeats the creation of a log object. After it has given up, the writer must not be used, because the
	// object may exist.
	retry    func(ctx context.Context, request func() error) error
	uploaded *atomic.Int64 // bytes
	// beforeAppend is called with mu held. It may be nil.
	beforeAppend func(*writer)

	mu   base.WaitMutex // held while a log object is in flight
	head header         // the last object that the writer has created
	sent time.Time      // when the request for head began
	// created is head.at.Seq, for a caller that must not wait for mu.
	created atomic.Uint64

	// reclaiming is held throughout reclaimer.reclaim, and guards pending. Its holder never waits for mu.
	reclaiming base.WaitMutex
	pending    pendingSnapshot
	// damage is the reclaimer's finding, until takeSnapshots schedules its repair. It overrules a verification that is in
	// progress, which may have waited for mu throughout the outage.
	damage atomic.Pointer[error]

	parts  bucket.PartSize
	intact sync.Map // the names from upload.noteIntact since the last manifest

	// Set by begin.
	retention time.Duration // the bucket's, or unknownRetention
	clock     bucketClock

	// Owned by the goroutine that takes the snapshots, which changes newest only with mu held.
	snapshots uint64 // begun in this epoch
	newest    struct {
		from uint64        // manifest.From
		skew time.Duration // of the clock at manifest.Time
	}
	readBack readBack
	segments segments.Collector
	auditor  *audit.Auditor
	readable map[string]bool // the files that this writer has probed since it last found damage
}

// begin starts the epoch after a seal, which is nil in an empty log. h has the fields that identify the directory, the last
// retention that it has known, and state.Opened as ClosedUntil.
func (w *writer) begin(ctx context.Context, last *header, h header) error {
	if err := w.inherit(ctx, h.Identity.ID, last, h.Retention); err != nil {
		return err
	}
	h.Nonce, h.Name, h.Time, h.at = rand.Text(), w.Name, w.Clock.Now().UTC(), position{Epoch: 1}
	if last != nil {
		h.Snapshot, h.Restorable, h.Collected, h.at.Epoch = last.Snapshot, last.Restorable, last.Collected, last.at.Epoch+1
		h.Step, h.Suspect, h.Listed = last.Step, last.Suspect, last.Listed
		h.Access = last.Access
		if last.Seal != sealClosed { // the writer may have crashed before its first snapshot
			h.ClosedUntil = last.ClosedUntil
		}
	}
	h.Retention, w.auditor = w.retention, audit.New(w.Bucket, identityName, h.Nonce)
	w.auditor.Listed = h.Listed
	if h.Suspect != "" {
		w.auditor.Suspect(h.Suspect)
	}
	w.sent = time.Now()
	err := write(ctx, w.Bucket, h.at.logName(), h)
	at := h.at
	if err == nil {
		at, err = newest(ctx, w.Bucket, logPrefix)
	}
	if errors.Is(err, errTaken) || err == nil && at != h.at {
		return w.fencedError(ctx)
	}
	w.head = h
	return err
}

// fencedError returns ErrFenced, with the name of the successor if the bucket tells it.
func (w *writer) fencedError(ctx context.Context) error {
	who := "another process"
	if head, err := readHead(ctx, w.Bucket); err == nil && head != nil && head.Seal == "" {
		who = fmt.Sprintf("%q", head.Name)
	}
	return fmt.Errorf("%w: %s has taken it over. Writes that were not uploaded are only in this directory. %s", ErrFenced, who, keptAdvice+staleAdvice)
}

// checkEpoch returns errTaken if the Log with an id has begun a later epoch.
func (w *writer) checkEpoch(ctx context.Context, id string, epoch uint64) error {
	at, err := newest(ctx, w.Bucket, logPrefix)
	if err != nil || at.Epoch <= epoch {
		return err
	}
	switch head, err := readHeader(ctx, w.Bucket, at); {
	case isLost(err), err == nil && differ(head.Identity.ID, id):
		return nil // a stray object, which the verification reports
	case err != nil:
		return err
	}
	return errTaken
}

// appendLocked is tryAppendLocked for an object without commits, which is never abandoned.
func (w *writer) appendLocked(ctx context.Context, buf []byte, edit func(h *header)) error {
	_, err := w.tryAppendLocked(ctx, buf, false, edit)
	return err
}

// tryAppendLocked creates the next log object. edit changes a copy of the last header. The object's commits are those
// in buf after headerBytesMax; buf is nil for an object that marks a step, such as a snapshot or a collection.
// It may abandon an object that is divisible or large. The log then has an empty, unedited one instead.
func (w *writer) tryAppendLocked(ctx context.Context, buf []byte, divisible bool, edit func(h *header)) (abandoned bool, err error) {
	if err := context.Cause(ctx); err != nil {
		return false, err
	}
	if w.beforeAppend != nil {
		w.beforeAppend(w)
	}
	step := buf == nil
	if step {
		buf = make([]byte, headerBytesMax)
	}
	commits, h := buf[headerBytesMax:], w.head
	h.at, h.Time = h.at.next(), w.Clock.Now().UTC()
	h.After, h.Size, h.Sum = 0, 0, 0
	unedited := h
	h.Size, h.Sum = len(commits), crc32.Checksum(commits, castagnoli)
	edit(&h)
	if h.Snapshot != w.head.Snapshot || !h.Restorable.Equal(w.head.Restorable) {
		h.Step = stepBetween(w.newest.skew, w.clock.skew())
	}
	name := h.at.logName()
	encoded, err := encode(name, h)
	var empty []byte
	if err == nil && (divisible || len(commits) > 2*thinObjectBytes) {
		empty, err = encode(name, unedited)
	}
	if err != nil {
		return false, err
	}
	buf = buf[headerBytesMax-len(encoded):]
	copy(buf, encoded)
	sent := time.Now()
	abandoned, err = w.createOrAbandon(ctx, name, buf, empty, divisible)
	if abandoned {
		h, buf = unedited, empty
	}
	// The name may have held a seal, which a lifecycle rule has deleted, or a clone that took this writer for its own crashed
	// process. A step precedes deletions. The monotonic clock stands still while a machine sleeps.
	paused := max(time.Since(w.sent), time.Since(w.sent.Round(0))) >= pauseChecked
	if err == nil && h.Seal == "" && (paused || step) {
		err = w.retry(ctx, func() error { return w.checkEpoch(ctx, h.Identity.ID, h.at.Epoch) })
	}
	if errors.Is(err, errTaken) {
		return false, w.fencedError(ctx)
	}
	if err == nil {
		w.head, w.sent = h, sent
		w.created.Store(h.at.Seq)
		w.uploaded.Add(int64(len(buf)))
	}
	return abandoned, err
}

// append is appendLocked for an object without commits.
func (w *writer) append(ctx context.Context, edit func(h *header)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.appendLocked(ctx, nil, edit)
}

func (w *writer) lastHeader() header {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.head
}

// writeManifest stores m as the epoch's next snapshot. It counts once a header names it.
func (w *writer) writeManifest(ctx context.Context, m *manifest) error {
	head := w.lastHeader()
	w.snapshots++
	m.at, m.Previous = position{head.at.Epoch, w.snapshots}, head.Snapshot
	m.ClosedUntil = head.ClosedUntil
	w.clock.Save()
	m.Log, m.Nonce, m.Clock = head.Identity.ID, head.Nonce, w.clock.state
	err := write(ctx, w.Bucket, m.at.snapshotName(), m)
	if err == nil {
		w.intact.Clear()
	}
	return err
}

// remove deletes an object.
func (w *writer) remove(ctx context.Context, name string) error {
	return objectError(name, bucket.Retry(ctx, func() error { return w.Bucket.Delete(ctx, name) }))
}
