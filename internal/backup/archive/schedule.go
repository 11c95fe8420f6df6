package archive

import (
	"cmp"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket/audit"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// snapshotPauseMax bounds the pause after a failed snapshot, verification or collection, each of which costs several requests.
	snapshotPauseMax = time.Minute
	// repairPauseMax bounds the time between attempts while verifications keep finding an unreadable object.
	repairPauseMax = 10 * time.Minute
	// verifiedAgeMax is how long a successful verification counts while later ones have no result.
	verifiedAgeMax = verifyPeriod + 10*time.Minute
)

// schedule is what takeSnapshots knows of the last snapshot. Its times only trigger work, so they follow the wall clock.
type schedule struct {
	time, collected      time.Time
	verified, downloaded time.Time // of the last verification with a result, and the last with downloads
	uploaded             int64     // writer.uploaded at the time downloaded
	through              db.CommitNumber
	needs                segments.Needs
	files                map[string]int64 // sizes, by path
	// excess is by how much its new sstables exceeded its log. The compaction that a checkpoint causes may end up in that checkpoint.
	excess  int64
	weighed time.Time // when a periodic snapshot was last taken or postponed
	// uncollected and unverified are set after each snapshot, and expiring while older snapshots remain.
	uncollected, unverified, expiring bool
	// repairPause is positive while the verifications find an unreadable object, and damaged is set if a snapshot replaces it.
	repairPause time.Duration
	damaged     bool
	// failed is set until a failed snapshot has been repeated. Only that clears its alert, even if its reason has gone.
	failed bool
	// collectPause is positive after a failed collection. It counts from verified, since each attempt costs a verification.
	collectPause time.Duration
}

// takeSnapshots takes a snapshot at the start, after a gap or damage, after snapshotLogBytes, and one period after the last
// if there were writes, unless it is postponed.
// A verification follows each, and repeats after verifyPeriod. Only a successful one is followed by
// a collection: at most once per collectionPeriod, and a last time when all other snapshots have expired.
func (b *Backup) takeSnapshots() {
	b.source.Label()
	w := b.w.Load()
	period := w.snapshotPeriod()
	last := schedule{collected: w.lastHeader().Collected, downloaded: b.Clock.Now()}
	for pause := time.Duration(0); b.ctx.Err() == nil; {
		next := verifyPeriod // until there is work
		due := func(since time.Time, after time.Duration) bool {
			left := since.Round(0).Add(after).Sub(b.Clock.Now())
			if left <= 0 || left > after { // the clock may have been set back
				return true
			}
			next = min(next, left)
			return false
		}
		if w.damage.Swap(nil) != nil {
			w.readable, last.damaged, last.repairPause = nil, true, max(last.repairPause, time.Second)
		}
		var err error
		repair := last.repairPause == time.Second || last.repairPause > 0 && due(last.verified, last.repairPause)
		if tap := b.tapState(); w.newest.from == 0 || tap.Paused != nil || b.logged.Load() >= snapshotLogBytes ||
			repair && last.damaged || last.failed && last.repairPause == 0 ||
			tap.End > last.through && due(last.weighed, period) && !b.postpone(&last) {
			err = b.snapshot(&last)
			last.failed = err != nil
			b.report(snapshotting, err)
		}
		if !last.weighed.Equal(last.time) {
			next = min(next, period)
		}
		collect := last.uncollected && due(last.collected, w.collectionPeriod()) || last.expiring && due(last.time, w.retention)
		collect = collect && (last.unverified || due(last.verified, last.collectPause))
		switch {
		case w.newest.from == 0: // the first snapshot has failed
		case last.unverified, repair, collect && last.repairPause == 0, due(last.verified, verifyPeriod):
			failed := b.verify(&last)
			if collect && failed == nil && last.repairPause == 0 {
				last.collectPause = base.NextDelay(last.collectPause, time.Second, period)
				failed = b.collect(&last)
				if failed == nil {
					last.collectPause = 0
				}
			}
			err = cmp.Or(err, failed)
			b.collectionDue.Store(last.damaged && collect)
			b.progress.Fire()
		case err == nil:
			b.awaitChange(next)
		}
		if err == nil {
			pause = 0
			continue
		}
		pause = base.NextDelay(pause, time.Second, snapshotPauseMax)
		if b.sleep(pause) != nil {
			return
		}
	}
}

// awaitChange waits until the Tap has changed, or for d on the Log's clock.
func (b *Backup) awaitChange(d time.Duration) {
	timer := b.Clock.NewTimer(d)
	defer timer.Stop()
	select {
	case <-b.changed:
	case <-timer.C():
	case <-b.ctx.Done():
	}
}

// verify returns an error if the verification has no result.
func (b *Backup) verify(last *schedule) error {
	now := b.Clock.Now().Round(0)
	periods := now.Sub(last.downloaded).Truncate(verifyPeriod)
	last.downloaded = last.downloaded.Add(periods)
	download := periods != 0 || last.unverified && last.repairPause > 0 // a repair counts only once a further sample is intact
	w := b.w.Load()
	if uploaded := w.uploaded.Load(); periods != 0 {
		w.auditor.Allowance, last.uploaded = allowance(uploaded-last.uploaded), uploaded
	}
	if last.repairPause > 0 { // further damage is likely
		w.auditor.Allowance = audit.DownloadBytesMax
	}
	err := w.verify(b.ctx, b.eachSegment, download)
	if err == nil {
		err = w.unscheduledDamage()
	}
	switch b.reportVerification(err); {
	case err == nil:
		last.repairPause = 0
	case isUnrestorable(err):
		last.repairPause = base.NextDelay(last.repairPause, time.Second, repairPauseMax)
	default:
		last.unverified = true
		return err
	}
	last.verified, last.unverified, last.damaged = b.Clock.Now(), false, errors.Is(err, errDamaged)
	return nil
}

// eachSegment is a segmentSource. Reading millions of references is progress too.
func (b *Backup) eachSegment(yield func(base.PartitionID, store.Segment) bool) error {
	return b.store.EachSegment(func(id base.PartitionID, s store.Segment) bool {
		b.meter.Advance()
		return yield(id, s)
	})
}

func isUnrestorable(err error) bool {
	return errors.Is(err, errDamaged) || errors.Is(err, errSegmentLost)
}

// reportVerification is report for writer.verify. An error that says nothing about the objects leaves damage, or a
// recent success, in force.
func (b *Backup) reportVerification(err error) {
	now := b.Clock.Now()
	b.mu.Lock()
	if err == nil {
		b.unrestorable, b.intact, b.status.Verified = nil, now, now
		delete(b.failures, verifying) // before Wait returns
	} else if isUnrestorable(err) || !isUnrestorable(b.unrestorable) && now.Sub(b.status.Verified) > verifiedAgeMax {
		b.unrestorable = err
	}
	b.mu.Unlock()
	b.report(verifying, err)
	b.progress.Fire()
}

var errDirectoryDamaged = errors.New("no backup expires while the directory has corrupt data, because only an older backup may have that data")

func (b *Backup) collect(last *schedule) (err error) {
	defer func() { b.report(collecting, err) }()
	if b.store.HasDamage() { // the snapshots since the damage have its holes too
		return errDirectoryDamaged
	}
	w, began := b.w.Load(), b.Clock.Now()
	needs, err := b.source.Needs(b.ctx)
	if err != nil {
		return err
	}
	floors, err := w.segments.Pending(b.ctx, w.Bucket, needs)
	if err != nil {
		return err
	}
	for id, floor := range floors {
		if floor > last.needs.Floor(id) { // the snapshot overlapped a deletion, and would keep its segments
			last.through = 0
		}
	}
	c, err := w.collect(b.ctx, floors)
	if err != nil {
		return err
	}
	last.collected, last.uncollected = began, c.deferred
	last.expiring = c.more && !began.Before(last.time) && began.Before(last.time.Add(w.retention))
	if c.more && !c.deferred && !last.expiring { // the snapshot has a wrong time, so no older one would ever expire
		last.through = 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.collected = c
	return nil
}
