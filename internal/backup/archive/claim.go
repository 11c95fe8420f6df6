package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// ErrUnclaimed means that a node must wait until the node that was restored from a bucket has claimed it.
var ErrUnclaimed = errors.New("the bucket holds a backup; a cluster needs an unused prefix for its tiered storage, unless it was restored from that backup")

// ClusterBackupAdvice names the replacements of a continuous backup.
const ClusterBackupAdvice = `back up the cluster to a new prefix, with Log.UploadBackup or "leat cluster backup --bucket --every"`

// errOnlyBackup is for a cluster that would end a backup although it needs nothing in the bucket.
var errOnlyBackup = unusable("it holds a backup, which a cluster cannot continue. Remove Config.Remote (--bucket), or give it an unused "+
	"prefix for tiered storage; then %s", ClusterBackupAdvice)

// CheckConversion fails if a standalone directory must not become a cluster node with the bucket b.
func CheckConversion(ctx context.Context, b bucket.Bucket, s *store.Store) error {
	tiered, err := hasSegments(s)
	if err != nil || tiered {
		return err
	}
	at, err := newest(ctx, b, logPrefix)
	if err != nil || at == (position{}) {
		return err
	}
	return errOnlyBackup
}

// Claim reserves a bucket for the segments of a cluster, and returns the bucket's id. want is the id that the
// cluster has recorded, or "". s is the node's store, in dir: if the cluster began as a Log with tiered records in this bucket,
// or was restored from such a backup, that backup ends here.
func Claim(ctx context.Context, o Options, s *store.Store, dir, cluster, want string) (string, error) {
	tiered, err := hasSegments(s)
	if err != nil {
		return "", err
	}
	id, err := readIdentity(ctx, o.Bucket)
	create := err == nil && id == nil && !tiered && (want == "" || o.TakeOver)
	if errors.Is(err, errNoIdentity) && want != "" && o.TakeOver { // running nodes have kept uploading to an emptied bucket
		name, listErr := first(ctx, o.Bucket, "")
		create, err = strings.HasPrefix(name, "segments/") || strings.HasPrefix(name, segments.TokensPrefix), cmp.Or(listErr, err)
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
	if err == nil && owner != "" && owner != cluster {
		owner = ""
		err = o.ensureUnclaimed(ctx)
	}
	if err == nil && owner == "" {
		if err = o.claim(ctx, s, dir, tiered, want != "", id, cluster); errors.Is(err, errTaken) {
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

// claim creates the claim. tiered reports that the node has segments, and bound that its cluster has recorded the bucket.
func (o *Options) claim(ctx context.Context, s *store.Store, dir string, tiered, bound bool, id *identity, cluster string) error {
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
	place, err := placeOf(s.FS(), dir)
	if err != nil {
		return err
	}
	_, err = seal(ctx, o.Bucket, func(head *header) (string, error) {
		if st.Bucket != id.ID {
			return "", fmt.Errorf("%w: %w", storetype.ErrRemote, ErrUnclaimed)
		}
		_, _, err := o.succeed(ctx, &st, place, head)
		if err == nil && !tiered && !bound { // the bucket was unavailable for CheckConversion
			err = errOnlyBackup
		}
		return sealFenced, err
	})
	if err != nil {
		return err
	}
	return write(ctx, o.Bucket, claimName, claim{cluster, *id})
}

// CheckClaim fails if a bucket that a cluster has claimed has another owner by now. A lost claim is no error unless
// the bucket also has a backup, which may have been restored since.
func CheckClaim(ctx context.Context, b bucket.Bucket, cluster string) error {
	switch owner, err := readClaim(ctx, b); {
	case err != nil || owner == cluster:
		return err
	case owner != "":
		return claimed(owner)
	}
	head, err := readHead(ctx, b)
	if err == nil && head != nil {
		return unusable("the object %q was deleted, and %q may have taken the bucket over; if not, restart the node that began the cluster",
			claimName, head.Name)
	}
	return err
}

// NodeCopied reports whether a node's files were copied since it first had a bucket. The original may then use the same
// bucket under the same cluster id. With accept, the files count as the original from now on.
func NodeCopied(s *store.Store, dir string, accept bool) (bool, error) {
	st, err := loadState(s)
	if err != nil {
		return false, err
	}
	place, err := placeOf(s.FS(), dir)
	switch {
	case err != nil || st.NodePlace == place:
		return false, err
	case st.NodePlace != "" && !accept:
		return true, nil
	}
	st.NodePlace = place
	return false, st.save(s)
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

// ensureUnclaimed is checkUnclaimed, but TakeOver removes the claim on a bucket without segments. A cluster that still runs
// finds the new owner before its next upload; see CheckClaim.
func (o *Options) ensureUnclaimed(ctx context.Context) error {
	cluster, err := readClaim(ctx, o.Bucket)
	if err != nil || cluster == "" {
		return err
	}
	if !o.TakeOver {
		return claimed(cluster)
	}
	segment, err := first(ctx, o.Bucket, "segments/")
	if err != nil {
		return err
	}
	if segment != "" { // a cluster cannot be fenced, and may still read it
		return unusable("it is the tiered storage of cluster %s, and has its records; use another prefix. Only if that cluster will never "+
			"start again, delete the object %q: the next writer may delete those records", cluster, claimName)
	}
	o.Logger.Info("taking over the bucket", "from", "cluster "+cluster)
	return objectError(claimName, bucket.Retry(ctx, func() error { return o.Bucket.Delete(ctx, claimName) }))
}

// claimed is the error for the bucket of a cluster.
func claimed(cluster string) error {
	return unusable("it is the tiered storage of cluster %s; use another prefix. If that cluster no longer uses the bucket, "+
		"start a Log once with RemoteConfig.TakeOver (--bucket-take-over)", cluster)
}
