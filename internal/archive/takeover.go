package archive

import (
	"context"
	"time"
)

// watchIntervals is the number of Options.Interval for which a writer of the same name must be silent before its bucket
// is taken over.
const watchIntervals = 3

// Prepare precedes the opening of a store with a bucket. If the directory has no store, it restores the newest state,
// unless the bucket has never had one. Without readOnly, it fences the previous writer after the download, so a restore
// that fails disturbs nobody.
func Prepare(ctx context.Context, o Options, t Target, readOnly bool) error {
	if exists, err := t.hasStore(); exists || err != nil {
		return err
	}
	return t.locked(true, func() error {
		v, err := openView(ctx, o.Bucket)
		switch {
		case err != nil:
			return err
		case readOnly:
			return t.restore(ctx, v, time.Time{}, func() error { return nil })
		case v.identity == nil:
			return nil
		}
		if err := checkUnclaimed(ctx, o.Bucket); err != nil || v.head == nil {
			return err
		}
		st := &state{Follows: v.head.at}
		if _, err := o.admit(st, v.head); err != nil || !v.hasBackup() {
			return err
		}
		if o.TakeOver && v.damaged == nil { // the writer may be running, and the restore must have all that it confirms
			if v.head, _, err = o.sealAs(ctx, st); err != nil {
				return err
			}
			st.Follows = v.head.at
		}
		silent := time.After(min(watchIntervals*o.Interval, watchIntervals*o.Interval-o.Clock.Now().Sub(v.head.Time)))
		return t.restore(ctx, v, time.Time{}, func() error {
			if v.head.Seal == "" {
				select {
				case <-silent:
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			}
			_, err := seal(ctx, o.Bucket, func(head *header) (string, error) {
				if head.at != v.head.at && (head.Seal == "" || head.at != v.head.at.next()) {
					return "", fenced(head, "it is running")
				}
				return sealFenced, nil
			})
			return err
		})
	})
}
