package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"
)

// acquire makes the directory the bucket's writer.
func (b *Backup) acquire(ctx context.Context) error {
	place, err := placeOf(b.store.FS(), b.dir)
	if err != nil {
		return err
	}
	if err = b.beginEpoch(ctx, place); err == nil {
		return nil
	}
	if err := b.sealUnreadableHead(ctx, place, err); err != nil {
		return err
	}
	return b.beginEpoch(ctx, place)
}

func (b *Backup) beginEpoch(ctx context.Context, place string) error {
	st := &b.state
	id, err := b.bind(ctx)
	if err != nil {
		return err
	}
	if err := cmp.Or(b.ensureUnclaimed(ctx), b.checkConditionalWrites(ctx, *id)); err != nil {
		return err
	}
	last, known, err := b.sealAs(ctx, *id, st, place)
	if err != nil {
		return err
	}
	if !known || st.copied(place) { // under one id, a copy's marks could overtake its original's in a copy of the bucket
		st.Writer, st.Since = rand.Text(), 1
		if last != nil {
			st.Follows, st.Since = last.at, last.at.Epoch+1
			b.Logger.Info("taking over the bucket", "from", last.Name, "written", last.Time)
		}
	}
	st.Mark, st.Shipped, st.Place, st.Ended = st.Mark+1, position{}, place, false
	st.Epoch = 1
	if last != nil {
		st.Epoch += last.at.Epoch
	}
	w := &writer{Options: &b.Options, retry: b.persist, uploaded: &b.uploaded, beforeAppend: b.recordNextLocked}
	if err := b.tap.Sync(st.encode()); err != nil {
		return err
	}
	h := header{Identity: *id, Writer: st.Writer, Mark: st.Mark, Interval: b.Interval, Retention: st.Tail.Retention, ClosedUntil: st.Opened}
	if err := w.begin(ctx, last, h); err != nil {
		return err
	}
	st.Follows = (position{})
	st.Opened = time.Time{}
	if b.store.HasRemote() {
		st.Shipped = w.head.at
	}
	if err := b.syncTail(w, w.head.at); err != nil {
		return err
	}
	b.mu.Lock()
	b.status.Restorable = w.head.Restorable
	b.mu.Unlock()
	b.w.Store(w)
	return nil
}

// CheckOwner asks the bucket whether the directory is still its writer. If not, it stops the store and returns ErrFenced.
// Acquired must have returned true.
func (b *Backup) CheckOwner(ctx context.Context) error {
	w := b.w.Load()
	err := w.checkEpoch(ctx, b.state.Bucket, b.state.Epoch) // both are constant once w is set
	if errors.Is(err, errTaken) {
		err = w.fencedError(ctx)
		b.report(shipping, err)
	}
	return err
}

// remember stores the end of the log, by which the directory recognizes an outdated copy of its tiered storage.
func (b *Backup) remember(w *writer) error {
	if !b.store.HasRemote() {
		return nil
	}
	b.state.Shipped = w.head.at
	return b.tap.Sync(b.state.encode())
}

// bind checks that the bucket belongs to the directory's Log, and marks an unused one as such.
func (b *Backup) bind(ctx context.Context) (*identity, error) {
	st := &b.state
	id, err := readIdentity(ctx, b.Bucket)
	if err != nil {
		return nil, err
	}
	if id == nil || id.ID != st.Bucket {
		id, err = b.adopt(ctx, id)
		if err != nil {
			return nil, err
		}
	}
	if id.ID != st.Bucket {
		return nil, unusable("it holds the backup of another Log. To restore that backup, open an empty directory; to back up this directory, use another prefix")
	}
	st.Bound = true
	return id, nil
}

// adopt starts a new backup, if the bucket has none. id is nil if the bucket is empty.
func (b *Backup) adopt(ctx context.Context, id *identity) (*identity, error) {
	st := &b.state
	tiered, err := hasSegments(b.store)
	if err != nil {
		return nil, err
	}
	if id != nil {
		// A Log that lost its directory before its first snapshot has left nothing but the identity and the log. A cluster
		// that has only claimed the bucket has left no log, so TakeOver may begin a new backup as in an empty bucket.
		head, err := readHead(ctx, b.Bucket)
		if err != nil || id.Source != "" || head != nil && head.Snapshot != (position{}) {
			return id, err
		}
		moves := b.TakeOver && head == nil && !tiered
		if st.Bound && !moves {
			return id, nil
		}
		*st = state{Bucket: id.ID, Tail: tail{Retention: st.Tail.Retention}}
		if head != nil {
			st.Follows = head.at
		}
		return id, nil
	}
	switch {
	case tiered:
		return nil, unusable("it is empty, but " + movedAdvice)
	case st.Bound && !st.Ended && !b.TakeOver:
		return nil, unusable("it is empty, but this directory has been backed up before; check the bucket's name and prefix. " +
			"To start a new backup here, set RemoteConfig.TakeOver (--bucket-take-over) once")
	case st.Bound || st.Bucket == "":
		*st = state{Bucket: rand.Text(), Tail: tail{Retention: st.Tail.Retention}}
	}
	if err := b.tap.Sync(st.encode()); err != nil {
		return nil, err
	}
	b.Logger.Info("the bucket is empty; starting a new backup")
	return createIdentity(ctx, b.Bucket, identity{ID: st.Bucket})
}
