package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/audit"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
)

// reclaimDelay is the time from a failed upload to the first attempt of a reclaimer.
const reclaimDelay = 5 * time.Minute

// pendingSnapshot is what the last snapshot that a writer has begun needs. Its manifest may not count yet, and the next
// attempt reuses its files.
type pendingSnapshot struct {
	needs *segments.Needs
	files map[string]bool // file.suffix without the checksum, which is unknown before the upload
}

func (w *writer) keepSegments(needs segments.Needs) {
	w.reclaiming.Lock()
	defer w.reclaiming.Unlock()
	w.pending.needs = &needs
}

func (w *writer) keepFiles(files []file) {
	w.reclaiming.Lock()
	defer w.reclaiming.Unlock()
	w.pending.files = make(map[string]bool, len(files))
	for _, f := range files {
		w.pending.files[withoutSum(f.suffix())] = true
	}
}

// unscheduledDamage returns w.damage, or nil.
func (w *writer) unscheduledDamage() error {
	if err := w.damage.Load(); err != nil {
		return *err
	}
	return nil
}

func (p *pendingSnapshot) has(name string) bool {
	_, suffix, _ := parseFileName(name)
	return p.files[withoutSum(suffix)]
}

func withoutSum(suffix string) string { return suffix[:strings.LastIndexByte(suffix, '-')+1] }

// reclaimer collects without an upload, so that space returns to a full bucket. Stores report a quota in many ways, so it
// runs while uploads fail for any reason. Until the bucket is acquired, only the goroutine that acquires it may call it.
type reclaimer struct {
	*Backup
	// Each attempt verifies, and collects too from nextCollection on.
	next, nextCollection time.Time
	// reader never appends: the Backup's writer may be missing, or hold its lock for the whole outage. The two share an
	// auditor, or the samples of one would miss an object that the other has found corrupt.
	reader *writer
}

// handOver passes what the reader has found to the writer that has just acquired the bucket.
func (r *reclaimer) handOver(w *writer) {
	if r.reader == nil {
		return
	}
	for _, u := range r.reader.auditor.Found() {
		w.auditor.Suspect(u.Name)
	}
	r.reader.auditor = w.auditor
}

func (r *reclaimer) run() {
	r.source.Label()
	for {
		select {
		case <-r.failed:
		case <-r.ctx.Done():
			return
		}
		if base.Sleep(r.ctx, base.SystemClock{}, max(reclaimDelay, time.Until(r.next))) != nil {
			return
		}
		r.reclaimIfDue()
	}
}

func (r *reclaimer) reclaimIfDue() {
	r.mu.Lock()
	failing := cmp.Or(r.failures[acquiring], r.failures[shipping], r.failures[snapshotting]) != nil
	r.mu.Unlock()
	if !failing || time.Until(r.next) > 0 {
		return
	}
	if err := r.reclaim(r.ctx); err != nil && r.ctx.Err() == nil {
		r.Logger.Warn(collecting, "err", err)
	}
	pause := verifyPeriod
	if left := time.Until(r.nextCollection); left > 0 {
		pause = min(pause, left)
	}
	r.next = time.Now().Add(pause)
}

func (r *reclaimer) reclaim(ctx context.Context) error {
	w, pending := r.w.Load(), new(pendingSnapshot)
	if w != nil {
		w.reclaiming.Lock()
		defer w.reclaiming.Unlock()
		pending = &w.pending
	}
	head, err := r.verifiedHead(ctx, w)
	if !isUnrestorable(err) && (isLost(err) || errors.Is(err, errUnusable)) {
		err = fmt.Errorf("%w: %w", errDamaged, err)
	}
	if w != nil && isUnrestorable(err) { // the writer may be blocked in an upload, and then verifies nothing
		damage := err
		w.damage.Store(&damage)
		r.reportVerification(damage)
		base.Signal(r.changed)
	}
	if err != nil || head == nil || head.Retention <= 0 || time.Until(r.nextCollection) > 0 {
		return err
	}
	needs, err := r.source.Needs(ctx)
	if err != nil {
		return err
	}
	floors, err := r.reader.segments.Pending(ctx, r.Bucket, needs)
	if err != nil {
		return err
	}
	if pending.needs != nil {
		floors.Lower(*pending.needs)
	}
	if err := r.checkNoSuccessor(ctx, head); err != nil {
		return err
	}
	c, g, err := r.reader.expire(ctx, head, r.Clock.Now(), floors)
	if err != nil || g == nil {
		return err
	}
	if err := r.checkNoSuccessor(ctx, head); err != nil {
		return err
	}
	unused := g.unused
	g.unused = func(epoch uint64, name string) bool { return unused(epoch, name) && !pending.has(name) }
	err = r.reader.deleteGarbage(ctx, g)
	if err == nil && !c.deferred { // a run may be shorter than the period, and the next one confirms the clock again
		r.nextCollection = time.Now().Add(r.reader.collectionPeriod())
	}
	return err
}

// verifiedHead verifies the newest uploaded state. It returns nil if the bucket has none, or another writer.
func (r *reclaimer) verifiedHead(ctx context.Context, w *writer) (*header, error) {
	var created position
	if w != nil {
		created = position{r.state.Epoch, w.created.Load()} // before the listing
	}
	v, err := openView(ctx, r.Bucket)
	switch {
	case err != nil:
		return nil, err
	case v.damaged != nil:
		return nil, v.damaged
	case w != nil && (v.head == nil || v.head.at.compare(created) < 0):
		return nil, objectError(created.logName(), fs.ErrNotExist)
	case !v.hasBackup():
		return nil, nil
	}
	if own, err := r.owns(v, w != nil); !own {
		return nil, err
	}
	m, err := readManifest(ctx, r.Bucket, v.identity.ID, v.head.Snapshot)
	if err == nil {
		err = r.prepareReader(w, v.head, m)
	}
	if err == nil {
		err = r.verifyStored(ctx, v, m)
	}
	return v.head, err
}

// owns reports whether this directory has written the head. TakeOver does not count before it has succeeded.
func (r *reclaimer) owns(v *view, acquired bool) (bool, error) {
	st, head := &r.state, v.head
	if v.identity.ID != st.Bucket || head.Seal == sealFenced || head.Name != r.Name {
		return false, nil
	}
	if acquired {
		return head.at.Epoch == st.Epoch && head.Seal == "", nil // like Bucket, Epoch is constant by now
	}
	place, err := placeOf(r.store.FS(), r.dir)
	if err != nil || st.copied(place) {
		return false, err
	}
	o := r.Options
	o.TakeOver = false
	return o.admit(st, place, head)
}

// prepareReader gives the reader the bucket's retention and confirmed time. w is nil until the bucket is acquired.
func (r *reclaimer) prepareReader(w *writer, head *header, newest *manifest) error {
	if r.reader == nil {
		reader := &writer{Options: &r.Options, auditor: audit.New(r.Bucket, identityName, rand.Text()), clock: bucketClock{state: newest.Clock}}
		if w != nil {
			reader.auditor, reader.clock.Guard = w.auditor, w.clock.Guard
		} else if err := reader.clock.load(r.Clock); err != nil {
			return err
		}
		r.reader = reader
	}
	r.reader.retention = max(head.Retention, r.Retention) // a shorter setting counts once it is stored
	if w == nil && head.Suspect != "" {                   // a writer has inherited or found it
		r.reader.auditor.Suspect(head.Suspect)
	}
	return nil
}

// verifyStored is writer.verify for the newest snapshot m, which may be of an earlier epoch. It repairs nothing.
func (r *reclaimer) verifyStored(ctx context.Context, v *view, m *manifest) error {
	var last, lowest uint64 // of the log objects that are listed without a gap
	for name, err := range bucket.Names(ctx, r.Bucket, epochPrefix(m.at.Epoch), "") {
		if err != nil {
			return objectError("listing", err)
		}
		if at, ok := parseLogName(name); ok {
			if at.Seq < m.From || last != 0 && at.Seq != lowest-1 {
				break
			}
			last, lowest = max(last, at.Seq), at.Seq
		}
	}
	if lowest != m.From {
		return fmt.Errorf("%w: %w", errDamaged, objectError(position{m.at.Epoch, max(lowest, m.From+1) - 1}.logName(), fs.ErrNotExist))
	}
	for i, n := uint64(0), min(last-m.From+1, headersMax); i < n; i++ {
		if _, err := v.readHeader(ctx, position{m.at.Epoch, m.From + (last-m.From)*i/max(n-1, 1)}); err != nil {
			return err
		}
	}
	found, err := r.reader.unreadableObjects(ctx, m, r.eachSegment, true)
	if err == nil && len(found) > 0 {
		err = found[0]
	}
	return auditError(err)
}

// checkNoSuccessor fails if the epoch of head has been sealed or succeeded since head was read, or a cluster has claimed the bucket.
func (r *reclaimer) checkNoSuccessor(ctx context.Context, head *header) error {
	now, err := readHead(ctx, r.Bucket)
	if err == nil && (now == nil || now.Nonce != head.Nonce || now.Seal != head.Seal) {
		err = unusable("its writer has changed")
	}
	return cmp.Or(err, checkUnclaimed(ctx, r.Bucket))
}
