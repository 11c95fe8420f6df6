package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// copyName is the object that marks an unfinished copy. It holds the source's identity, because all buckets use the
	// same names for different contents.
	copyName = "copy"
	// copiesAtOnce is the number of objects that Copy transfers concurrently, each through a temporary file.
	copiesAtOnce = 8
)

// ErrSourceChanged means that a bucket was written while it was copied.
var ErrSourceChanged = errors.New("the source has changed during the copy")

// Copied is the result of Copy.
type Copied struct {
	// Objects and Bytes were copied, and Resumed objects were left by an earlier attempt.
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"`
	Resumed int64 `json:"resumed"`
	// OpenWriter names the source's last writer if that has not closed. It has crashed, or is running but idle.
	OpenWriter string `json:"open_writer,omitempty"`
	// Damage has what Check reports for the copy, and the corrupt objects of the source that have caused it.
	Damage []string `json:"damage,omitempty"`
	// HasBackup is false for the tiered storage of a cluster, and before the first snapshot.
	HasBackup bool `json:"-"`
}

// Copy copies a bucket to one that is empty or has an unfinished copy of it. The destination is not a usable bucket until
// Copy succeeds. scratch is the directory for temporary files, or "" for the system's. progress is called with the size of
// each object, by one goroutine at a time.
//
// Copy omits an object that fails its checksum, so that a resumed Copy and Check notice the loss too.
func Copy(ctx context.Context, from, to bucket.Bucket, scratch string, progress func(bytes int64)) (Copied, error) {
	c := &copier{from: from, to: to, scratch: scratch, progress: progress, corrupt: make(map[string]bool)}
	v, err := openView(ctx, from)
	if err == nil && v.identity == nil {
		err = v.noBackup(ctx)
	}
	var before position
	if err == nil {
		before, err = newest(ctx, from, logPrefix)
	}
	var snapshots []position
	if err == nil {
		snapshots, err = listSnapshots(ctx, from)
	}
	var cluster string
	if err == nil {
		cluster, err = readClaim(ctx, from)
	}
	if err != nil {
		return Copied{}, fmt.Errorf("source: %w", err)
	}
	c.result.HasBackup = v.hasBackup() && cluster == "" // a cluster deletes the segments of the backup that it has ended
	c.head = before
	if len(snapshots) > 0 {
		c.oldest = snapshots[0].Epoch
	}
	if v.head != nil && v.head.Seal == "" {
		c.result.OpenWriter = v.head.Name
	}
	if err := c.begin(ctx, v.identity); err != nil {
		return Copied{}, fmt.Errorf("destination: %w", err)
	}
	c.result.Resumed, _, err = c.pass(ctx)
	changed := false
	if err == nil { // the tiered storage of a cluster has no log that would show a writer
		_, changed, err = c.pass(ctx)
	}
	after, failed := newest(ctx, from, logPrefix)
	if changed || failed == nil && after != before {
		return c.result, ErrSourceChanged
	}
	if err == nil {
		err = failed
	}
	if err == nil {
		err = c.findDamage(ctx, v)
	}
	if err == nil && v.identity.lost {
		err = write(ctx, to, identityName, v.identity)
	} else if err == nil {
		err = c.object(ctx, identityName)
	}
	if err != nil {
		return c.result, err
	}
	_ = c.remove(ctx, copyName) // beside an identity, it has no meaning
	return c.result, nil
}

// copier is the state of one Copy.
type copier struct {
	from, to bucket.Bucket
	scratch  string
	// oldest is the epoch of the source's oldest snapshot. Earlier epochs keep their seals forever, even unreadable ones.
	oldest uint64
	head   position // the source's newest log object

	mu       sync.Mutex
	progress func(bytes int64)
	result   Copied
	corrupt  map[string]bool // the objects that are omitted
}

// findDamage sets Copied.Damage. A corrupt object that no snapshot needs, such as one that was replaced, is no damage.
func (c *copier) findDamage(ctx context.Context, source *view) (err error) {
	var damage []error
	if source.hasBackup() {
		copied := *source
		copied.b = c.to
		_, damage, err = copied.check(ctx)
	}
	incomplete := len(damage) > 0
	for _, name := range slices.Sorted(maps.Keys(c.corrupt)) {
		if incomplete || strings.HasPrefix(name, "segments/") { // manifests do not list the segments
			damage = append(damage, objectError(name, bucket.ErrCorrupt))
		}
	}
	for _, err := range damage {
		c.result.Damage = append(c.result.Damage, err.Error())
	}
	return err
}

// begin marks the destination as an unfinished copy of id.
func (c *copier) begin(ctx context.Context, id *identity) error {
	var of identity
	err := read(ctx, c.to, identityName, bucket.ToEnd, &of)
	if err == nil {
		return unusable("it is in use, or is a finished copy; use an unused prefix")
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	name, err := first(ctx, c.to, "")
	if err != nil {
		return err
	}
	if name == "" {
		err = write(ctx, c.to, copyName, id)
	} else if err = read(ctx, c.to, copyName, bucket.ToEnd, &of); err == nil && of.ID != id.ID {
		err = errTaken
	}
	switch {
	case errors.Is(err, errTaken):
		return unusable("it has an unfinished copy of another bucket; use an unused prefix")
	case errors.Is(err, fs.ErrNotExist):
		return unusable("it has the object %q; use an unused prefix", name)
	}
	return err
}

// pass makes the objects of the destination equal to the source's, apart from the identity. It returns the number that
// both had, and whether there were others.
func (c *copier) pass(ctx context.Context) (same int64, changed bool, err error) {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(copiesAtOnce)
	next, stop := iter.Pull2(copiedNames(ctx, c.to))
	defer stop()
	have, err, more := next()
	// removeBefore deletes what the source has collected since an earlier attempt. An empty name means all.
	removeBefore := func(name string) {
		for ; more && err == nil && (have < name || name == ""); have, err, more = next() {
			stale := have
			changed = true
			all.Go(func() error { return c.remove(ctx, stale) })
		}
	}
	for name, failed := range copiedNames(ctx, c.from) {
		if failed != nil {
			err = failed
		}
		removeBefore(name)
		if err != nil {
			break
		}
		if at, ok := parseLogName(name); ok && at.Epoch < c.oldest {
			continue
		}
		if more && have == name {
			same++
			have, err, more = next()
			continue
		}
		c.mu.Lock()
		omitted := c.corrupt[name]
		c.mu.Unlock()
		if omitted {
			continue
		}
		changed = true
		all.Go(func() error { return c.object(ctx, name) })
	}
	removeBefore("")
	if failed := all.Wait(); failed != nil {
		return same, false, failed // the cause of a canceled listing
	}
	return same, changed && err == nil, err
}

// copiedNames yields the names of leat's objects in order, except the identity.
func copiedNames(ctx context.Context, b bucket.Bucket) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		if cluster, err := readClaim(ctx, b); (cluster != "" || err != nil) && (!yield(claimName, err) || err != nil) {
			return
		}
		for _, prefix := range []string{filesPrefix, logPrefix, "segments/", snapshotsPrefix} {
			for name, err := range bucket.Names(ctx, b, prefix, "") {
				if err == nil {
					err = ctx.Err()
				}
				if !yield(name, objectError("listing", err)) || err != nil {
					return
				}
			}
		}
	}
}

// object copies one object. Bucket.Create needs its size in advance, and may read it twice.
func (c *copier) object(ctx context.Context, name string) (err error) {
	dir, err := os.MkdirTemp(c.scratch, "leat-copy-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	temp, err := openLocal(cryptfs.Temporary(db.Disk()), filepath.Join(dir, "object")) // the object is decrypted in between
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, temp.Close()) }()
	var size int64
	err = bucket.Retry(ctx, func() error {
		body, err := bucket.ReadResuming(ctx, c.from, name, 0, bucket.ToEnd)
		if err != nil {
			return err
		}
		size, err = io.Copy(io.NewOffsetWriter(temp, 0), body)
		return errors.Join(err, body.Close())
	})
	if err != nil {
		return objectError(name, err)
	}
	intact, err := isIntact(name, io.NewSectionReader(temp, 0, size))
	if err != nil {
		return err
	}
	if !intact && name != c.head.logName() { // without its head, the copy would pass for an earlier state
		c.mu.Lock()
		defer c.mu.Unlock()
		c.corrupt[name] = true
		return nil
	}
	attempts := 0
	err = bucket.Retry(ctx, func() error {
		attempts++
		return c.to.Create(ctx, name, temp, size)
	})
	if errors.Is(err, fs.ErrExist) && attempts == 1 { // otherwise a response was lost
		return fmt.Errorf("%w: %s appeared in the destination, which another process is writing", storetype.ErrRemote, name)
	} else if err != nil && !errors.Is(err, fs.ErrExist) {
		return objectError(name, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.result.Objects, c.result.Bytes = c.result.Objects+1, c.result.Bytes+size
	c.progress(size)
	return nil
}

// isIntact compares a log object with the checksum in its header, and a file or a segment with the checksum in its name.
// Copy decodes the other objects anyway.
func isIntact(name string, r *io.SectionReader) (bool, error) {
	if _, _, ok := parseFileName(name); ok {
		sum, err := checksum(r)
		return strings.Contains(name, fmt.Sprintf("%08x", sum)), err
	}
	if _, ok := parseLogName(name); !ok {
		return segments.IsIntact(name, r)
	}
	start, err := io.ReadAll(io.LimitReader(r, headerBytesMax))
	var h header
	rest, invalid := decode(name, start, &h)
	if err != nil || invalid != nil {
		return false, err
	}
	headerBytes := int64(len(start) - len(rest))
	commits := io.NewSectionReader(r, headerBytes, r.Size()-headerBytes)
	sum, err := checksum(commits)
	return commits.Size() == int64(h.Size) && sum == h.Sum, err
}

func (c *copier) remove(ctx context.Context, name string) error {
	return objectError(name, bucket.Retry(ctx, func() error { return c.to.Delete(ctx, name) }))
}
