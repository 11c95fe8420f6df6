package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/audit"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

const (
	// verifyPeriod is the longest time between verifications, and the shortest between those that download objects.
	verifyPeriod = time.Hour
	// headersMax bounds the log objects whose headers a verification reads.
	headersMax = 8
	// listedBytesMax bounds header.Listed, so that a header fits whatever the bucket lists. A segment's name is shorter.
	listedBytesMax = 80
	// A sample of old objects takes one byte for each uploadsPerSample, and at least sampleBytesMin: a segment within a day.
	uploadsPerSample, sampleBytesMin = 8, 256 << 10
	// While a snapshot is postponed, one in listingCycle verifications lists all of the log, and the others its newest listedNewest
	// objects. A week of names can be far larger than an hour of commits.
	listingCycle, listedNewest = 24, 100
	// listedSpare allows for the log objects that are created before a listing begins.
	listedSpare = 8
)

var (
	// errDamaged means that a restore needs an unreadable object, which a new snapshot replaces.
	errDamaged = errors.New("the newest backup cannot be restored")
	// errSegmentLost means that it needs an unreadable segment, of which the writer has no copy.
	errSegmentLost = errors.New("tiered records cannot be restored")
)

// segmentSource yields the segments that the newest state references, like store.Store.EachSegment.
type segmentSource func(yield func(base.PartitionID, store.Segment) bool) error

func (f *file) object() audit.Object {
	return audit.Object{Name: f.name(), Size: f.Size, Sum: uint64(f.Sum), Hash: func() hash.Hash { return crc32.New(castagnoli) }}
}

// allowance returns the size of a sample after a period with some uploads, so that the traffic follows the amount of change.
func allowance(uploadedBytes int64) int64 {
	return min(max(uploadedBytes/uploadsPerSample, sampleBytesMin), audit.DownloadBytesMax)
}

// auditError converts an error of the Auditor, which may be nil.
func auditError(err error) error {
	switch {
	case err == nil, errors.Is(err, storetype.ErrRemote), errors.Is(err, ErrFenced):
		return err
	case audit.IsUnreadable(err):
		return fmt.Errorf("%w: %w: %w", storetype.ErrRemote, errDamaged, err)
	}
	return fmt.Errorf("%w: %w", storetype.ErrRemote, err)
}

// verify checks the objects that a restore of the newest state needs, after the writer's first snapshot. It returns
// errDamaged, errSegmentLost, ErrFenced, or another error if it cannot tell. download is as for audit.Auditor.Pass.
func (w *writer) verify(ctx context.Context, tiered segmentSource, download bool) (err error) {
	defer func() {
		if err = auditError(err); errors.Is(err, errDamaged) {
			w.readable, w.readBack.listings = nil, 0 // the cause may have affected objects outside the sample
		}
	}()
	identityErr := w.keepIdentity(ctx) // first, because it is the Auditor's control object
	if errors.Is(identityErr, ErrFenced) {
		return identityErr
	}
	head := w.lastHeader()
	if err := w.verifyLog(ctx, &head); err != nil {
		return err
	}
	if isUnreadable(identityErr) || errors.Is(identityErr, errReused) {
		return fmt.Errorf("%w: %w; if the bucket is still this Log's, delete %q, which is then created again", errDamaged, identityErr, identityName)
	} else if identityErr != nil {
		return identityErr
	}
	if err := w.verifyCommits(ctx, &head); err != nil {
		return err
	}
	m := &manifest{at: head.Snapshot}
	if err := w.verifyOwn(ctx, m.at.snapshotName(), bucket.ToEnd, m, &m.Nonce, head.Nonce); err != nil {
		return err
	}
	found, err := w.unreadableObjects(ctx, m, tiered, download)
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.head.Listed = w.auditor.Listed[:min(len(w.auditor.Listed), listedBytesMax)] // for the next object
	w.mu.Unlock()
	suspect := ""
	if len(found) > 0 {
		suspect = found[len(found)-1].Name
	}
	if suspect != head.Suspect {
		err = w.append(ctx, func(h *header) { h.Suspect = suspect })
	}
	switch {
	case err != nil || len(found) == 0:
		return err
	case strings.HasPrefix(found[0].Name, filesPrefix): // files sort before segments
		return found[0]
	}
	advice := "delete the partition's records below the offset in its name, which also discards the intact ones before it"
	if head.Writer == "" {
		advice = "delete the staging directory and back up again"
	}
	return fmt.Errorf("%w: %w: %w (unreadable segments found: %d); put the object or its key back, or %s",
		storetype.ErrRemote, errSegmentLost, found[len(found)-1], len(found), advice)
}

// unreadableObjects is audit.Auditor.Pass for the files of a snapshot, and the segments.
func (w *writer) unreadableObjects(ctx context.Context, m *manifest, tiered segmentSource, download bool) ([]*audit.Unreadable, error) {
	found, err := w.auditor.Pass(ctx, []string{filesPrefix, "segments/"}, func(yield func(audit.Object)) error {
		for _, f := range m.objects() {
			if f.Size > 0 {
				yield(f.object())
			}
		}
		return tiered(func(id base.PartitionID, s store.Segment) bool {
			yield(audit.Object{Name: segments.Name(id, s), Size: int64(s.Size), Sum: s.Hash, Hash: func() hash.Hash { return xxhash.New() }})
			return ctx.Err() == nil
		})
	}, download)
	return found, cmp.Or(err, context.Cause(ctx))
}

// verifyOwn decodes the start of an object into v, whose nonce must then be the writer's.
func (w *writer) verifyOwn(ctx context.Context, name string, length int64, v any, nonce *string, want string) error {
	return w.auditor.Read(ctx, name, func() error {
		err := readOnce(ctx, w.Bucket, name, length, v)
		if err == nil && *nonce != want {
			return errForeign
		}
		return err
	})
}

// verifyLog checks that the log is listed from the newest snapshot to head, and reads some of its headers.
func (w *writer) verifyLog(ctx context.Context, head *header) error {
	var top position
	listed := head.at.Seq + 1 // from which all objects up to head are listed
	lowest := w.newest.from
	if w.readBack.listings%listingCycle != 0 && listed-lowest > listedNewest {
		lowest = listed - listedNewest
	}
	listing := bucket.LimitPages(ctx, int(min(listed-lowest+listedSpare, bucket.PageNames)))
	for name, err := range bucket.Names(bucket.AwaitOutages(listing, w.Bucket, identityName), w.Bucket, logPrefix, "") {
		if err != nil {
			return err
		}
		at, ok := parseLogName(name)
		if !ok {
			continue
		}
		top = cmp.Or(top, at)
		if at.compare(head.at) > 0 {
			continue
		}
		if at != (position{head.at.Epoch, listed - 1}) {
			break
		}
		listed--
		if listed <= lowest {
			listed = w.newest.from
			break
		}
	}
	if top.compare(w.lastHeader().at) > 0 { // only the failure of a create proves that there is a successor
		if err := w.append(ctx, func(*header) {}); err != nil {
			return err
		}
		return &audit.Unreadable{Name: top.logName(), Err: fmt.Errorf("%w, and hides the newest log object; delete it", errForeign)}
	}
	first := max(listed-1, w.newest.from) // an unlisted one, if any
	for i, n := uint64(0), min(head.at.Seq-first+1, headersMax); i < n; i++ {
		h := header{at: position{head.at.Epoch, first + (head.at.Seq-first)*i/max(n-1, 1)}}
		if err := w.verifyOwn(ctx, h.at.logName(), headerBytesMax, &h, &h.Nonce, head.Nonce); err != nil {
			return err
		}
	}
	if w.readBack.needed {
		w.readBack.listings++
	}
	return nil
}

// readBack is the state of the log's verification. It counts log objects from the newest snapshot.
type readBack struct {
	needed       bool   // a snapshot was postponed, so none replaces the log within the hour
	intact, next uint64 // the objects that were read once, and where their sample continues
	credit       int64  // the bytes that the sample may download; negative after a large object
	listings     int    // that have succeeded since needed was set, or since damage
}

// verifyCommits downloads a rotating sample of the log objects that it has read before, and all others.
func (w *writer) verifyCommits(ctx context.Context, head *header) error {
	r := &w.readBack
	if !r.needed {
		return nil
	}
	check := func(ctx context.Context, i uint64) (size int, err error) {
		h := header{at: position{head.at.Epoch, w.newest.from + i}}
		err = w.auditor.Read(ctx, h.at.logName(), func() error { return w.checkLogObject(ctx, &h, head.Nonce) })
		return h.Size, err
	}
	r.credit = min(r.credit, 0) + w.auditor.Allowance/2
	for n := min(r.intact, audit.ProbesMax); n > 0 && r.credit > 0; n-- {
		size, err := check(ctx, r.next)
		if err != nil {
			return err
		}
		r.next, r.credit = (r.next+1)%r.intact, r.credit-int64(size)
	}
	for total := head.at.Seq + 1 - w.newest.from; r.intact < total; {
		all, ctx := errgroup.WithContext(ctx)
		end := min(r.intact+downloadsAtOnce, total)
		for i := r.intact; i < end; i++ {
			all.Go(func() error {
				_, err := check(ctx, i)
				return err
			})
		}
		if err := all.Wait(); err != nil {
			return err
		}
		r.intact = end
	}
	return nil
}

// checkLogObject reads the header h, and verifies the commits without keeping them in memory.
func (w *writer) checkLogObject(ctx context.Context, h *header, nonce string) (err error) {
	name := h.at.logName()
	body, err := bucket.ReadResuming(ctx, w.Bucket, name, 0, bucket.ToEnd)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, body.Close()) }()
	start, err := io.ReadAll(io.LimitReader(body, headerBytesMax))
	if err == nil {
		start, err = decode(name, start, h)
	}
	if err != nil {
		return err
	}
	sum := crc32.New(castagnoli)
	switch n, err := io.Copy(sum, io.LimitReader(io.MultiReader(bytes.NewReader(start), body), int64(h.Size)+1)); {
	case err != nil:
		return err
	case n != int64(h.Size) || sum.Sum32() != h.Sum:
		return bucket.ErrCorrupt
	case h.Nonce != nonce:
		return errForeign
	}
	return nil
}

// keepIdentity creates the identity again if it is missing or unreadable. A snapshot replaces all other objects that it needs.
func (w *writer) keepIdentity(ctx context.Context) error {
	var stored identity
	own, err := w.lastHeader().Identity, read(ctx, w.Bucket, identityName, bucket.ToEnd, &stored)
	switch own.lost = errors.Is(err, fs.ErrNotExist); {
	case own.lost:
		return w.restoreIdentity(ctx, own)
	case err == nil && stored.ID != own.ID:
		return errReused
	case err == nil, errors.Is(err, bucket.ErrKey), checkUnclaimed(ctx, w.Bucket) != nil: // the last shows an outage without a write
		return err
	}
	// All old objects may be archived. A new header proves ownership, and keeps a copy while the identity is replaced.
	if err := w.append(ctx, func(*header) {}); err != nil {
		return err
	}
	if _, err := readHeader(ctx, w.Bucket, w.lastHeader().at); err != nil {
		return err
	}
	if read(ctx, w.Bucket, identityName, bucket.ToEnd, &stored) == nil { // an outage has just ended
		return fmt.Errorf("%w: reading %q failed temporarily", storetype.ErrRemote, identityName)
	}
	own.lost, own.unreadable = true, true
	return w.restoreIdentity(ctx, own)
}
