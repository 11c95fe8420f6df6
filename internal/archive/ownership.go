package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/store"
)

// Options describe a bucket and its writer. All fields but TakeOver are required.
type Options struct {
	Bucket bucket.Bucket
	// Name, Interval, Retention and TakeOver are as in leat.RemoteConfig.
	Name      string
	Interval  time.Duration
	Retention time.Duration
	TakeOver  bool
	Clock     base.Clock
	Logger    *slog.Logger
}

// state is a directory's relation to its bucket. It is stored as JSON in store.TapSetting.
type state struct {
	// Bucket is identity.ID. Until Bound is set, the identity may not exist.
	Bucket string `json:"bucket"`
	Bound  bool   `json:"bound,omitempty"`
	// Writer and Mark are as in header. Writer is empty in a copy that has not written yet.
	Writer string `json:"writer,omitempty"`
	Mark   uint64 `json:"mark,omitempty"`
	// Since is the epoch from which the bucket has had no other writer.
	Since uint64 `json:"since,omitempty"`
	// Follows is the log object whose state a restore has produced, until the directory begins an epoch.
	Follows position `json:"follows,omitzero"`
	// Snapshot is the snapshot whose files the directory had.
	Snapshot position `json:"snapshot,omitzero"`
	// Shipped is a log object that the directory has created. It is set only if the bucket has tiered records.
	Shipped position `json:"shipped,omitzero"`
}

func loadState(s *store.Store) (st state, err error) {
	v, ok, err := s.Get(store.TapSetting)
	if err != nil || !ok {
		return st, err
	}
	if err := json.Unmarshal(v, &st); err != nil {
		return st, fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, store.TapSetting, err)
	}
	return st, nil
}

func (st *state) encode() []byte {
	v, _ := json.Marshal(st) // has only strings and numbers
	return v
}

// Disown records that the store is a copy, which cannot continue the backup of its source as the same writer.
func Disown(s *store.Store) error {
	st, err := loadState(s)
	if err != nil || st.Writer == "" {
		return err
	}
	st.Writer = ""
	return s.Update(func(tx *store.Tx) error { return tx.Set(store.TapSetting, st.encode()) })
}

// readIdentity returns nil if the bucket is empty. If the object is lost, it returns a copy; see restoreIdentity.
func readIdentity(ctx context.Context, b bucket.Bucket) (*identity, error) {
	id := new(identity)
	err := read(ctx, b, identityName, bucket.ToEnd, id)
	if errors.Is(err, fs.ErrNotExist) {
		var name string
		if name, err = first(ctx, b, ""); err != nil || name == "" {
			return nil, err
		}
		if err = read(ctx, b, identityName, bucket.ToEnd, id); errors.Is(err, fs.ErrNotExist) { // or else it was just created
			if *id, err = readIdentityCopy(ctx, b); err == nil && id.ID == "" {
				return nil, unusable("it has the object %q, but %w; use the exact prefix of a backup, or an unused prefix. If this is a cluster's "+
					"tiered storage and objects were deleted, start one node once with RemoteConfig.TakeOver (--bucket-take-over)", name, errNoIdentity)
			}
			id.lost = true
		}
	}
	if err == nil && id.Version > formatVersion {
		return nil, fmt.Errorf("%w: the bucket has format %d, this version reads up to %d", store.ErrNewerFormat, id.Version, formatVersion)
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
	o.Logger.Error("an object of the bucket was deleted; check the bucket's lifecycle rules", "object", identityName)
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
	id.Version, id.lost = formatVersion, false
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

// readClaim returns the id of the cluster whose segments the bucket holds, or "".
func readClaim(ctx context.Context, b bucket.Bucket) (string, error) {
	var c claim
	if err := read(ctx, b, claimName, bucket.ToEnd, &c); !errors.Is(err, fs.ErrNotExist) {
		return c.Cluster, err
	}
	return "", nil
}

func checkUnclaimed(ctx context.Context, b bucket.Bucket) error {
	cluster, err := readClaim(ctx, b)
	if cluster != "" {
		return claimed(cluster)
	}
	return err
}

// claimed is the error for the bucket of a cluster. TakeOver does not override it, because a cluster cannot be fenced.
func claimed(cluster string) error {
	return unusable("it is the tiered storage of cluster %s; use another prefix. If that cluster has stopped permanently, delete the object %q",
		cluster, claimName)
}

const (
	takeOverAdvice = "If that writer has stopped permanently, set RemoteConfig.TakeOver (--bucket-take-over) once. " +
		"For a copy, set ReadOnly (--bucket-read-only) or use another prefix"
	movedAdvice = "the directory has records in the tiered storage of another bucket; correct the bucket, or copy all objects of the other one here. " +
		lostAdvice
	lostAdvice = "If that bucket is lost, start without a bucket, delete the tiered records or their topics, " +
		"and then set RemoteConfig.TakeOver (--bucket-take-over) once"
)

// admit returns ErrFenced unless a directory may continue the log after head. known reports that it wrote head.
func (o *Options) admit(st *state, head *header) (known bool, err error) {
	known = head.Writer != "" && head.Writer == st.Writer
	follows := head.at == st.Follows || head.Seal != "" && head.at == st.Follows.next()
	var why string
	switch {
	case known && head.at.compare(st.Shipped) < 0 && !o.TakeOver:
		return false, unusable("it lacks %s, which this directory has uploaded, so it is an outdated copy and may lack tiered records. "+
			"Use the current bucket, or copy that to an unused prefix. To accept the loss, set RemoteConfig.TakeOver (--bucket-take-over) once",
			st.Shipped.logName())
	case known && head.Mark <= st.Mark:
		return true, nil
	case o.TakeOver:
		return false, nil
	case known:
		why = "this directory is an older copy of that writer's, and lacks writes that the bucket has"
	case head.Writer == "":
		why = "the bucket holds the backups of a cluster"
	case !follows:
		why = "this directory lacks its newest writes"
	case head.Seal == "" && head.Name != o.Name:
		why = fmt.Sprintf("it has not closed, so it may still be running, and this is %q", o.Name)
	default:
		return false, nil
	}
	return false, fenced(head, why)
}

func fenced(head *header, why string) error {
	return fmt.Errorf("%w: %q wrote to it at %s, and %s. %s", ErrFenced, head.Name, formatTime(head.Time), why, takeOverAdvice)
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
func (o *Options) sealAs(ctx context.Context, st *state) (last *header, known bool, err error) {
	last, err = seal(ctx, o.Bucket, func(head *header) (_ string, err error) {
		if known, err = o.admit(st, head); known && head.Name == o.Name {
			return sealRestarted, nil
		}
		return sealFenced, err
	})
	return last, known, err
}

// ErrUnclaimed means that a node must wait until the node that was restored from a bucket has claimed it.
var ErrUnclaimed = errors.New("the bucket holds a backup; a cluster needs an unused prefix for its tiered storage, unless it was restored from that backup")

// Claim reserves a bucket for the segments of a cluster, and returns the bucket's id. want is the id that the
// cluster has recorded, or "". s is the node's store: if the cluster began as a Log with this bucket, or was restored
// from it, that backup ends here.
func Claim(ctx context.Context, o Options, s *store.Store, cluster, want string) (string, error) {
	tiered, err := hasSegments(s)
	if err != nil {
		return "", err
	}
	id, err := readIdentity(ctx, o.Bucket)
	create := err == nil && id == nil && !tiered && (want == "" || o.TakeOver)
	if errors.Is(err, errNoIdentity) && want != "" && o.TakeOver { // running nodes have kept uploading to an emptied bucket
		name, listErr := first(ctx, o.Bucket, "")
		create, err = strings.HasPrefix(name, "segments/"), cmp.Or(listErr, err)
	}
	if create { // the replacement of a lost bucket gets its id, so that the other nodes accept it
		id, err = createIdentity(ctx, o.Bucket, identity{ID: cmp.Or(want, rand.Text())})
	}
	if err != nil {
		return "", err
	}
	if id == nil || want != "" && id.ID != want {
		return "", unusable("it is not the bucket that has the cluster's tiered records; all nodes need the same bucket and prefix. " + lostAdvice)
	}
	owner, err := readClaim(ctx, o.Bucket)
	if err == nil && owner == "" {
		if err = o.claim(ctx, s, tiered, id, cluster); errors.Is(err, errTaken) {
			err = nil
		}
		if err == nil {
			owner, err = readClaim(ctx, o.Bucket)
		}
	}
	if err == nil && owner != cluster {
		err = claimed(owner)
	}
	if err == nil {
		err = o.restoreIdentity(ctx, *id)
	}
	return id.ID, err
}

func (o *Options) claim(ctx context.Context, s *store.Store, tiered bool, id *identity, cluster string) error {
	st, err := loadState(s)
	if err != nil {
		return err
	}
	if tiered && st.Bound && st.Bucket != id.ID {
		return unusable(movedAdvice)
	}
	if err := o.checkConditionalWrites(ctx, *id); err != nil {
		return err
	}
	_, err = seal(ctx, o.Bucket, func(head *header) (string, error) {
		if st.Bucket != id.ID {
			return "", fmt.Errorf("%w: %w", store.ErrRemote, ErrUnclaimed)
		}
		_, err := o.admit(&st, head)
		return sealFenced, err
	})
	if err != nil {
		return err
	}
	return write(ctx, o.Bucket, claimName, claim{cluster, *id})
}
