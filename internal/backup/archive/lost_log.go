package archive

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// lostLog returns a stand-in for the seal of a log that ends before its newest snapshot begins, or else nil. head is nil if the
// log is empty. A lifecycle rule may delete the whole log while its writer is stopped, and an interrupted deletion has removed
// the newest objects, which are listed first. A writer that continued after head would reuse the names of the later manifests,
// and collect them as those of a fenced writer.
//
// The stand-in has no time if the manifest is unreadable.
func lostLog(ctx context.Context, b bucket.Bucket, id identity, head *header) (*header, error) {
	listed, err := listSnapshots(ctx, b)
	if err != nil || len(listed) == 0 {
		return nil, err
	}
	at := listed[len(listed)-1]
	if head != nil && (at.Epoch < head.at.Epoch || at.compare(head.Snapshot) <= 0) {
		return nil, nil
	}
	lost := &header{Seal: sealFenced, Identity: id, Snapshot: at, Retention: unknownRetention, at: position{Epoch: at.Epoch}}
	if id.Source == "" {
		lost.Writer = "unknown"
	}
	m, err := readManifest(ctx, b, id.ID, at)
	switch {
	case err == nil:
		lost.at.Seq, lost.Time, lost.Restorable = m.From-1, m.Time, m.Time
	case !isUnreadable(err):
		return nil, err
	case head != nil:
		return nil, nil
	}
	end, err := newest(ctx, b, logPrefix) // a writer may have continued since head was read
	if err != nil || end.compare(lost.at) >= 0 {
		return nil, err
	}
	if head == nil {
		return lost, nil
	}
	// A copy that was made beside a running writer may have a later manifest without its files, and is consistent up to head.
	files, err := list(ctx, b, filesPrefix)
	if err != nil || slices.ContainsFunc(m.objects(), func(f file) bool {
		_, found := slices.BinarySearch(files, f.name())
		return !found && f.Size > 0
	}) {
		return nil, err
	}
	return lost, nil
}

var errLostLog = errors.New("the end of the log is lost")

// sealUnlessLost is seal, but returns the result of lostLog if there is one. A seal would take the name of a lost object, and
// make the rest of the epoch look complete.
func (o *Options) sealUnlessLost(ctx context.Context, id identity, reason func(*header) (string, error)) (last *header, lost bool, err error) {
	var standIn *header
	checked := false // once, because a seal races with a running writer
	check := func(head *header) (err error) {
		if !checked {
			checked = true
			standIn, err = lostLog(ctx, o.Bucket, id, head)
		}
		if standIn != nil {
			return errLostLog
		}
		return err
	}
	last, err = seal(ctx, o.Bucket, func(head *header) (string, error) {
		why, err := reason(head)
		if err != nil {
			return "", err
		}
		return why, check(head)
	})
	if err == nil && last == nil {
		err = check(nil)
	}
	if standIn == nil {
		return last, false, err
	}
	o.Logger.Error("objects of the bucket were deleted; check the bucket's lifecycle rules", "prefix", logPrefix)
	return standIn, true, nil
}

// recall admits the directory to a lost log, and completes the stand-in. Only the snapshots can show that the directory is stale.
func (o *Options) recall(st *state, lost *header) (known bool, err error) {
	if lost.Snapshot.compare(st.Snapshot) <= 0 {
		known, lost.Restorable, lost.Retention = st.Writer != "", cmp.Or(st.Tail.Restorable, lost.Restorable), cmp.Or(st.Tail.Retention, lost.Retention)
	} else if !o.TakeOver {
		return false, unusable("the newest objects below %s are missing, and %s may have writes that this directory lacks; put them back. "+
			"To discard those writes, set RemoteConfig.TakeOver (--bucket-take-over) once", logPrefix, lost.Snapshot.snapshotName())
	}
	lost.at.Epoch = max(lost.at.Epoch, st.Epoch)
	return known, nil
}
