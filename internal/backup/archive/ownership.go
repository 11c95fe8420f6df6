package archive

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// Options describe a bucket and its writer. All fields but TakeOver, NameIsDefault and Opening are required.
type Options struct {
	Bucket bucket.Bucket
	// Name, Interval, Retention and TakeOver are as in leat.RemoteConfig.
	Name      string
	Interval  time.Duration
	Retention time.Duration
	TakeOver  bool
	Clock     base.Clock
	Logger    *slog.Logger
	// NameIsDefault means that nobody has chosen Name, so that another deployment may have it too.
	NameIsDefault bool
	// Opening is when Open began to wait for the bucket. It is zero for the attempts of a Log that already accepts writes.
	Opening time.Time

	onWait func(time.Duration) // if set, precedes succeed's wait for a writer's silence
}

// state is a directory's relation to its bucket. It is stored as JSON in db.TapSetting.
type state struct {
	// Bucket is identity.ID. Until Bound is set, the identity may not exist.
	Bucket string `json:"bucket"`
	Bound  bool   `json:"bound,omitempty"`
	// Writer and Mark are as in header. Writer is empty in a copy that has not written yet.
	Writer string `json:"writer,omitempty"`
	Mark   uint64 `json:"mark,omitempty"`
	// Epoch is the last that the directory has tried to begin. A later one with the same Writer is a copy's.
	Epoch uint64 `json:"epoch,omitempty"`
	// Place is the result of placeOf when the directory last acquired the bucket. NodePlace is that of NodeCopied.
	Place     string `json:"place,omitempty"`
	NodePlace string `json:"node_place,omitempty"`
	// Ended is set by End, until the directory acquires a bucket again.
	Ended bool `json:"ended,omitempty"`
	// Opened is the time of the first Open that no epoch has followed yet, or zero; see NoteOpen.
	Opened time.Time `json:"opened,omitzero"`
	// Since is the epoch from which the bucket has had no other writer.
	Since uint64 `json:"since,omitempty"`
	// Follows is the log object whose state a restore has produced, until the directory begins an epoch.
	Follows position `json:"follows,omitzero"`
	// Snapshot is the snapshot whose files the directory had.
	Snapshot position `json:"snapshot,omitzero"`
	// Shipped is a log object that the directory has created. It is set only if the bucket has tiered records.
	Shipped position `json:"shipped,omitzero"`
	// Tail stands in for the head if that becomes unreadable.
	Tail tail `json:"tail,omitzero"`
}

func loadState(s *store.Store) (st state, err error) {
	v, ok, err := s.Get(db.TapSetting)
	if err != nil || !ok {
		return st, err
	}
	if err := json.Unmarshal(v, &st); err != nil {
		return st, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, db.TapSetting, err)
	}
	return st, nil
}

func (st *state) encode() []byte {
	v, _ := json.Marshal(st) // has only strings and numbers
	return v
}

func (st *state) save(s *store.Store) error {
	return s.Update(func(tx *store.Tx) error { return tx.Set(db.TapSetting, st.encode()) })
}

// copied reports whether the state was stored in other files than those at place.
func (st *state) copied(place string) bool { return st.Place != "" && st.Place != place }

// NoteOpen must precede the first write of a Log, even of one that has no bucket now. It records since when the directory may
// differ from the state in which its backup was closed. If an earlier release has written since, that time stays unknown.
func NoteOpen(s *store.Store, now time.Time) error {
	st, err := loadState(s)
	if err != nil || !s.WasBackedUp() || !st.Opened.IsZero() {
		return err
	}
	st.Opened = now.UTC()
	return s.SetUnsynced(db.TapSetting, st.encode())
}

// Expected reports whether the directory has had a continuous backup, which End has not ended. It is false for a checkpoint
// and for a restored directory, until they write to a bucket.
func Expected(s *store.Store) (bool, error) {
	st, err := loadState(s)
	return st.Writer != "" && !st.Ended, err
}

// End records that the directory is meant to run without its backup. It can still resume it.
func End(s *store.Store) error {
	st, err := loadState(s)
	if err != nil {
		return err
	}
	st.Ended = true
	return st.save(s)
}

// Disown records that the store is a copy, which cannot continue the backup of its source as the same writer.
func Disown(s *store.Store) error {
	st, err := loadState(s)
	if err != nil || st.Writer == "" {
		return err
	}
	st.Writer = ""
	return st.save(s)
}

// readIdentity returns nil if the bucket is empty. If the object is lost, it returns a copy; see restoreIdentity.
func readIdentity(ctx context.Context, b bucket.Bucket) (*identity, error) {
	id := new(identity)
	err := read(ctx, b, identityName, bucket.ToEnd, id)
	if errors.Is(err, fs.ErrNotExist) {
		var name string
		name, err = first(ctx, b, "")
		if err != nil || name == "" {
			return nil, err
		}
		if err = read(ctx, b, identityName, bucket.ToEnd, id); errors.Is(err, fs.ErrNotExist) { // or else it was just created
			*id, err = readIdentityCopy(ctx, b)
			if err == nil && id.ID == "" {
				return nil, unusable("it has the object %q, but %w; use the exact prefix of a backup, or an unused prefix. If this is a cluster's "+
					"tiered storage and objects were deleted, start one node once with RemoteConfig.TakeOver (--bucket-take-over)", name, errNoIdentity)
			}
			id.lost = true
		}
	} else if isUnreadable(err) && !errors.Is(err, bucket.ErrKey) {
		if spare, failed := readIdentityCopy(ctx, b); failed == nil && spare.ID != "" {
			spare.lost, spare.unreadable = true, true
			id, err = &spare, nil
		}
	}
	if err == nil && id.Version > formatVersion {
		return nil, fmt.Errorf("%w: the bucket has format %d, this version reads up to %d", storetype.ErrNewerFormat, id.Version, formatVersion)
	}
	return id, err
}

// readIdentityCopy returns the identity in the claim or the head, or else the zero value.
func readIdentityCopy(ctx context.Context, b bucket.Bucket) (identity, error) {
	switch err := read(ctx, b, copyName, bucket.ToEnd, new(identity)); {
	case err == nil:
		return identity{}, unusable("it is an unfinished copy, with %w; repeat the copy", errNoIdentity)
	case !errors.Is(err, fs.ErrNotExist):
		return identity{}, err
	}
	var c claim
	if err := read(ctx, b, claimName, bucket.ToEnd, &c); !errors.Is(err, fs.ErrNotExist) {
		return c.Identity, err
	}
	head, err := readHead(ctx, b)
	if head == nil {
		return identity{}, err
	}
	return head.Identity, err
}

// restoreIdentity creates a lost identity again. The caller must have recognized it as its own.
func (o *Options) restoreIdentity(ctx context.Context, id identity) error {
	if !id.lost {
		return nil
	}
	if id.unreadable {
		o.Logger.Error("replacing an unreadable object; check the bucket's lifecycle rules", "object", identityName)
		if err := bucket.Retry(ctx, func() error { return o.Bucket.Delete(ctx, identityName) }); err != nil {
			return objectError(identityName, err)
		}
	} else {
		o.Logger.Error("an object of the bucket was deleted; check the bucket's lifecycle rules", "object", identityName)
	}
	now, err := createIdentity(ctx, o.Bucket, id)
	if err == nil && (now == nil || now.ID != id.ID) {
		return errReused
	}
	return err
}

// hasSegments reports whether a store has records in tiered storage.
func hasSegments(s *store.Store) (has bool, err error) {
	err = s.EachSegment(func(base.PartitionID, store.Segment) bool {
		has = true
		return false
	})
	return has, err
}

// createIdentity returns the identity that the bucket has afterwards, which may be another writer's.
func createIdentity(ctx context.Context, b bucket.Bucket, id identity) (*identity, error) {
	id.Version, id.lost, id.unreadable = formatVersion, false, false
	if err := write(ctx, b, identityName, id); errors.Is(err, errTaken) {
		return readIdentity(ctx, b)
	} else if err != nil {
		return nil, err
	}
	return &id, nil
}

// checkConditionalWrites creates the identity again, which must fail. It first restores a lost one.
func (o *Options) checkConditionalWrites(ctx context.Context, id identity) error {
	if err := o.restoreIdentity(ctx, id); err != nil {
		return err
	}
	b := o.Bucket
	err := bucket.Retry(ctx, func() error {
		data, err := bucket.Get(ctx, b, identityName, 0, bucket.ToEnd, nil)
		if err != nil {
			return err
		}
		return bucket.Put(ctx, b, identityName, data)
	})
	switch {
	case err == nil:
		return unusable("the store overwrote %q despite If-None-Match, so it cannot keep two writers apart; use a store with conditional writes", identityName)
	case errors.Is(err, fs.ErrExist):
		return nil
	}
	return objectError(identityName, err)
}

// Each advice names the remedy that loses nothing first, and says what any other loses.
const (
	copyAdvice = "For a copy, set ReadOnly (--bucket-read-only) or use another prefix"
	keptAdvice = "This directory keeps its records, so do not delete it: open it with ReadOnly (--bucket-read-only) to copy any that the bucket lacks. "
	// lateAdvice is for a Log that runs without having acquired its bucket.
	lateAdvice = "If that writer runs, stop this Log. If it has crashed, keep its directory, which may have later writes, and restart this Log. " +
		"If that does not help, set RemoteConfig.TakeOver (--bucket-take-over) once"
	// runningAdvice and unclosedAdvice are for a directory that has all of the bucket's writes, or is empty.
	runningAdvice  = "Stop that writer, and start again. " + copyAdvice
	unclosedAdvice = "If it runs, stop it and start again. If it has crashed, start it with its own directory, which may have later writes. " +
		"If that directory is lost or has moved here, set RemoteConfig.TakeOver (--bucket-take-over) once. " + copyAdvice
	staleAdvice = "To continue with the bucket's state, stop that writer, move this directory aside, and start with an empty one, which restores it. " +
		copyAdvice + ". Only to roll back to this directory, and discard the writes that it lacks, set RemoteConfig.TakeOver (--bucket-take-over) once"
	forkedAdvice  = "Use that copy. Only to replace this bucket's state with this directory's, set RemoteConfig.TakeOver (--bucket-take-over) once"
	clusterAdvice = copyAdvice + ". To replace that cluster, and end its backups to this prefix, set RemoteConfig.TakeOver (--bucket-take-over) once"
	movedAdvice   = "the directory has records in the tiered storage of another bucket; correct the bucket, or copy all objects of the other one here. " +
		lostAdvice
	lostAdvice = "If that bucket is lost, start without a bucket, delete the tiered records or their topics, " +
		"and then set RemoteConfig.TakeOver (--bucket-take-over) once"
)

// admit returns ErrFenced unless the directory at place may continue the log after head. known reports that it wrote head,
// or is an up-to-date copy of the directory that did.
func (o *Options) admit(st *state, place string, head *header) (known bool, err error) {
	known = head.Writer != "" && head.Writer == st.Writer
	current := known && head.Mark <= st.Mark && (st.Epoch == 0 || head.at.Epoch <= st.Epoch)
	kept := keptAdvice
	if place == "" { // an empty directory
		kept = ""
	}
	switch {
	case known && head.at.compare(st.Shipped) < 0 && !o.TakeOver:
		return false, unusable("it lacks %s, which this directory has uploaded, so it is an outdated copy and may lack tiered records. "+
			"Use the current bucket, or copy that to an unused prefix. To accept the loss, set RemoteConfig.TakeOver (--bucket-take-over) once",
			st.Shipped.logName())
	case current && head.Name != o.Name && head.at.next().compare(st.Tail.Next) < 0 && !o.TakeOver: // head may be a clone's
		return false, fenced(head, "this directory has continued in another copy of the bucket", forkedAdvice)
	case current && !st.copied(place), o.TakeOver:
	case known && !current:
		return false, fenced(head, "this directory is an older copy of that writer's, and lacks writes that the bucket has", kept+staleAdvice)
	case head.Writer == "":
		return false, fenced(head, "the bucket holds the backups of a cluster", kept+clusterAdvice)
	case !known && !head.endsAt(st.Follows):
		return false, fenced(head, "this directory lacks its newest writes", kept+staleAdvice)
	case head.Seal == "" && head.Name != o.Name:
		return false, fenced(head, fmt.Sprintf("it has not closed, so it may still be running, and this is %q", o.Name), kept+unclosedAdvice)
	case head.Seal == "" && o.NameIsDefault:
		return false, fenced(head, "it has not closed, so it may still be running, and only a chosen RemoteConfig.Name (--bucket-name) takes over from such a writer",
			kept+unclosedAdvice)
	}
	return current, nil
}

// succeed is admit for a caller that seals head next, and returns the reason for that seal. If the writer may be running,
// succeed first waits for its silence: the seal fails if the writer has used its name meanwhile. Only Open may do that.
// Afterwards, both Logs may have served through an outage, and the bucket stays with its writer however long that is silent.
func (o *Options) succeed(ctx context.Context, st *state, place string, head *header) (reason string, known bool, err error) {
	known, err = o.admit(st, place, head)
	switch own := known && !st.copied(place); {
	case own && head.Name == o.Name:
		return sealRestarted, true, nil
	case err != nil, own, o.TakeOver:
	case o.Opening.IsZero() && (head.Seal == "" || head.Seal == sealRestarted):
		err = fmt.Errorf("%w: this Log opened without the bucket, whose writer %q has not closed and may still be running. %s",
			storetype.ErrRemote, head.Name, keptAdvice+lateAdvice)
	case head.Seal == "":
		err = o.awaitSilence(ctx, head)
	}
	return sealFenced, known, err
}

func fenced(head *header, why, advice string) error {
	return fmt.Errorf("%w: %q wrote to it at %s, and %s. %s", ErrFenced, head.Name, formatTime(head.Time), why, advice)
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// sealAttempts bounds how often a successor races with a writer that keeps appending.
const sealAttempts = 100

// seal ends the newest epoch, and returns its seal, or nil if the log is empty. reason returns header.Seal for a
// head, or an error if the caller must not succeed it.
func seal(ctx context.Context, b bucket.Bucket, reason func(head *header) (string, error)) (*header, error) {
	for range sealAttempts {
		head, err := readHead(ctx, b)
		if err != nil || head == nil {
			return nil, err
		}
		why, err := reason(head)
		if err != nil || head.Seal != "" {
			return head, err
		}
		s := *head
		s.Seal, s.Nonce, s.After, s.Size, s.Sum = why, rand.Text(), 0, 0, 0
		if err := write(ctx, b, head.at.next().logName(), s); err != nil && !errors.Is(err, errTaken) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("%w: it keeps writing and cannot be fenced; stop it first", ErrFenced)
}

// sealAs is seal for a directory. known is as for admit.
func (o *Options) sealAs(ctx context.Context, id identity, st *state, place string) (last *header, known bool, err error) {
	last, lost, err := o.sealUnlessLost(ctx, id, func(head *header) (reason string, err error) {
		reason, known, err = o.succeed(ctx, st, place, head)
		return reason, err
	})
	if lost {
		known, err = o.recall(st, last)
	}
	return last, known, err
}

// LastWrite describes the newest object of a backup.
type LastWrite struct {
	Writer  string    `json:"writer"`
	Written time.Time `json:"written"`
	Closed  bool      `json:"closed"`
	// EndedBy is the id of the cluster that has claimed the bucket since, so that the backup cannot continue, or "".
	EndedBy string `json:"ended_by,omitempty"`
}

// ReadLastWrite returns the zero value for a bucket without a backup.
func ReadLastWrite(ctx context.Context, b bucket.Bucket) (LastWrite, error) {
	v, err := openView(ctx, b)
	if err != nil || v.head == nil {
		return LastWrite{}, err
	}
	cluster, err := readClaim(ctx, b)
	return LastWrite{v.head.Name, v.head.Time, v.head.Seal != "", cluster}, err
}
