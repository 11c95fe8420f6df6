package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/store/db"
)

// formatVersion is the version of the bucket's layout. JSON fields may be added without raising it.
const formatVersion = 1

// The names and prefixes of objects.
const (
	identityName    = "identity"
	claimName       = "cluster"
	absentName      = "absent" // never created, so no lifecycle rule can make it unreadable
	logPrefix       = "log/"
	snapshotsPrefix = "snapshots/"
	filesPrefix     = "files/"
)

const (
	// epochMax and seqMax are the largest numbers in names. The names of log objects count down from them.
	epochMax, seqMax = 9_999_999_999, 999_999_999_999
	// headerBytesMax bounds the encoded header of a log object.
	headerBytesMax = 4 << 10
	// NameBytesMax bounds Options.Name, so that a header fits.
	NameBytesMax = 512
)

// identity marks a bucket as leat's.
type identity struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
	// Source is the id of the cluster whose backups an Uploader stores here.
	Source string `json:"source,omitempty"`

	lost       bool // the object is missing or unreadable, and this is its copy from the head or the claim
	unreadable bool // the object exists
}

// claim reserves a bucket for the segments of a cluster.
type claim struct {
	Cluster  string   `json:"cluster"`
	Identity identity `json:"identity,omitzero"`
}

// position identifies a log object, or a snapshot. Epochs start at 1.
type position struct {
	Epoch uint64 `json:"epoch"`
	Seq   uint64 `json:"seq"`
}

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.Epoch, o.Epoch), cmp.Compare(p.Seq, o.Seq))
}

func (p position) next() position { return position{p.Epoch, p.Seq + 1} }

func epochPrefix(epoch uint64) string { return fmt.Sprintf("%s%010d/", logPrefix, epochMax-epoch) }

func (p position) logName() string { return fmt.Sprintf("%s%012d", epochPrefix(p.Epoch), seqMax-p.Seq) }

func (p position) snapshotName() string {
	return fmt.Sprintf("%s%010d-%012d", snapshotsPrefix, p.Epoch, p.Seq)
}

func parseLogName(name string) (p position, ok bool) {
	rest, ok := strings.CutPrefix(name, logPrefix)
	epochDigits, seqDigits, _ := strings.Cut(rest, "/") // not Sscanf: a verification parses the names of days
	epoch, epochErr := strconv.ParseUint(epochDigits, 10, 64)
	seq, seqErr := strconv.ParseUint(seqDigits, 10, 64)
	return position{epochMax - epoch, seqMax - seq}, ok && len(epochDigits) == 10 && len(seqDigits) == 12 && epochErr == nil && seqErr == nil
}

func parseSnapshotName(name string) (p position, ok bool) {
	_, err := fmt.Sscanf(name, snapshotsPrefix+"%d-%d", &p.Epoch, &p.Seq)
	return p, err == nil && name == p.snapshotName()
}

// The reasons for a seal, which is the last object of an epoch.
const (
	sealClosed    = "closed"    // by the writer itself
	sealRestarted = "restarted" // by the same directory on the same machine, after a crash
	sealFenced    = "fenced"    // by another writer
)

// header starts a log object. A seal repeats the header before it, apart from Seal, Nonce and the commits.
type header struct {
	Seal  string `json:"seal,omitempty"`
	Nonce string `json:"nonce"` // distinguishes the objects of two processes
	// Identity is a copy of the bucket's.
	Identity identity `json:"identity,omitzero"`
	// Writer is the id of the directory, and is empty for an Uploader. Name is Options.Name.
	Writer string `json:"writer,omitempty"`
	Name   string `json:"name"`
	// Interval is Options.Interval. Earlier releases store none.
	Interval time.Duration `json:"interval,omitempty"`
	// Staging is the id of an Uploader's directory.
	Staging string `json:"staging,omitempty"`
	// Access is Staged.Access of an Uploader's newest snapshot. It is nil if that is unknown, as after an earlier release.
	Access []string `json:"access,omitzero"`
	// Mark is a number that the directory has stored. A copy of the directory with a lower one lacks commits.
	Mark uint64    `json:"mark,omitempty"`
	Time time.Time `json:"time"`

	// Snapshot is the newest snapshot, and Restorable the newest time that can be restored. Both are zero before
	// the first snapshot.
	Snapshot   position  `json:"snapshot,omitzero"`
	Restorable time.Time `json:"restorable,omitzero"`
	// ClosedUntil is manifest.ClosedUntil of the next snapshot.
	ClosedUntil time.Time `json:"closed_until,omitzero"`
	// Through is manifest.Through of that snapshot, and Step is how far the wall clock has stepped between it and Restorable.
	Through db.CommitNumber `json:"through,omitempty"`
	Step    time.Duration   `json:"step,omitempty"`
	// Suspect is an object that the last verification could not read. The sample of the next writer might miss it.
	Suspect string `json:"suspect,omitempty"`
	// Listed is audit.Auditor.Listed.
	Listed string `json:"listed,omitempty"`
	// Retention is the bucket's, or unknownRetention. Earlier releases store none.
	Retention time.Duration `json:"retention,omitempty"`
	// Collected is when expired objects were last deleted.
	Collected time.Time `json:"collected,omitzero"`

	// The commits that follow: the number before the first, their size and their CRC-32C.
	After db.CommitNumber `json:"after,omitempty"`
	Size  int             `json:"size,omitempty"`
	Sum   uint32          `json:"sum,omitempty"`

	at position
}

// manifest describes a snapshot.
type manifest struct {
	// Log is identity.ID, and Nonce is that of the epoch's log objects. Earlier releases store neither.
	Log   string `json:"log,omitempty"`
	Nonce string `json:"nonce,omitempty"`

	Time     time.Time `json:"time"`
	Previous position  `json:"previous,omitzero"`
	// GapSince is set if the times between it and Time cannot be restored.
	GapSince time.Time `json:"gap_since,omitzero"`
	// ClosedUntil is set if the previous writer has closed at GapSince. The Log kept that state until it was opened at this time.
	ClosedUntil time.Time `json:"closed_until,omitzero"`
	// Step is how far the wall clock has stepped between the previous snapshot and GapSince, or else Time.
	Step time.Duration `json:"step,omitempty"`
	// Clock is the state of the bucketClock.
	Clock json.RawMessage `json:"clock,omitempty"`
	// From is the first log object of the epoch that the snapshot may need.
	From uint64 `json:"from"`
	// If HasLog is set, the checkpoint has the commits up to After, and perhaps those up to Through.
	HasLog  bool            `json:"has_log,omitempty"`
	After   db.CommitNumber `json:"after,omitempty"`
	Through db.CommitNumber `json:"through,omitempty"`

	// Encrypted is set if the directory was encrypted. A restore then requires a key for its own.
	Encrypted bool `json:"encrypted,omitempty"`

	Files []file `json:"files"`
	segments.Needs
	// Numbering is set in the backup of a cluster.
	Numbering segments.Numbering `json:"numbering,omitzero"`

	at position
}

// file is a file of a snapshot. An empty one has no object.
type file struct {
	fileKey
	Epoch uint64 `json:"epoch"` // in which it was uploaded
	Sum   uint32 `json:"sum"`   // CRC-32C
	// Copy counts the unreadable objects of that epoch which this one replaces.
	Copy int `json:"copy,omitempty"`
	// Parts, if there are any, have the objects.
	Parts []storedPart `json:"parts,omitempty"`

	at, of int64 // of a part: its offset, and the size of its file
}

// fileKey tells apart the files that one directory has ever had.
type fileKey struct {
	Path string `json:"path"` // with slashes
	Size int64  `json:"size"`
	// Sample is a hash of the file's first and last bytes.
	Sample uint64 `json:"sample"`
}

func (f *file) suffix() string {
	if f.of > 0 {
		return fmt.Sprintf("%s-%d-%d_%d_%08x", f.Path, f.of, f.at, f.Size, f.Sum)
	}
	return fmt.Sprintf("%s-%d-%08x", f.Path, f.Size, f.Sum)
}

func (f *file) name() string {
	name := fmt.Sprintf("%s%010d/%s", filesPrefix, f.Epoch, f.suffix())
	if f.Copy > 0 {
		name += fmt.Sprintf(".%d", f.Copy)
	}
	return name
}

func parseFileName(name string) (epoch uint64, suffix string, ok bool) {
	n, _ := fmt.Sscanf(name, filesPrefix+"%d/%s", &epoch, &suffix)
	return epoch, suffix, n == 2
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksumLine(name string, line []byte) []byte {
	return fmt.Appendf(nil, "%08x\n", crc32.Update(crc32.Checksum([]byte(name), castagnoli), castagnoli, line))
}

// encode returns two lines: v as JSON, and the CRC-32C of the object's name and that JSON.
func encode(name string, v any) ([]byte, error) {
	line, err := json.Marshal(v)
	return append(append(line, '\n'), checksumLine(name, line)...), err
}

// decode is the inverse of encode. It returns the bytes after the two lines.
func decode(name string, data []byte, v any) (rest []byte, err error) {
	if bytes.HasPrefix(data, []byte(bucket.EncryptedMagic)) {
		return nil, fmt.Errorf("%w: the object is encrypted; configure its key", bucket.ErrKey)
	}
	line, rest, _ := bytes.Cut(data, []byte{'\n'})
	rest, ok := bytes.CutPrefix(rest, checksumLine(name, line))
	if !ok {
		return nil, bucket.ErrCorrupt
	}
	if err := json.Unmarshal(line, v); err != nil {
		return nil, fmt.Errorf("%w: %w", bucket.ErrCorrupt, err)
	}
	return rest, nil
}

// read decodes the start of an object, up to length bytes, into v.
func read(ctx context.Context, b bucket.Bucket, name string, length int64, v any) error {
	return objectError(name, bucket.Retry(ctx, func() error { return readOnce(ctx, b, name, length, v) }))
}

func readOnce(ctx context.Context, b bucket.Bucket, name string, length int64, v any) error {
	data, err := bucket.Get(ctx, b, name, 0, length, nil)
	if err == nil {
		_, err = decode(name, data, v)
	}
	return err
}

// errForeign means that an intact object has the right name, but comes from another bucket.
var errForeign = fmt.Errorf("%w: another Log has written it", bucket.ErrCorrupt)

// differ reports whether two ids or nonces are both known, and not equal.
func differ(a, b string) bool { return a != "" && b != "" && a != b }

// readManifest reads a manifest of the Log with an id.
func readManifest(ctx context.Context, b bucket.Bucket, id string, at position) (*manifest, error) {
	m, name := &manifest{at: at}, at.snapshotName()
	switch err := read(ctx, b, name, bucket.ToEnd, m); {
	case err != nil:
		return nil, err
	case differ(m.Log, id):
		return nil, objectError(name, errForeign)
	case m.Previous.compare(at) >= 0:
		return nil, objectError(name, bucket.ErrCorrupt)
	}
	return m, nil
}

func readHeader(ctx context.Context, b bucket.Bucket, at position) (*header, error) {
	h := &header{at: at}
	return h, read(ctx, b, at.logName(), headerBytesMax, h)
}

// errTaken means that a name has an object with other contents.
var errTaken = fmt.Errorf("%w with other contents", fs.ErrExist)

// create makes one attempt to create an object. An equal object counts as success, because the response to an earlier
// attempt may have been lost.
func create(ctx context.Context, b bucket.Bucket, name string, data []byte) error {
	return createFrom(ctx, b, name, data, bytes.NewReader(data))
}

// createFrom is create with a reader of data.
func createFrom(ctx context.Context, b bucket.Bucket, name string, data []byte, r io.ReaderAt) error {
	err := b.Create(ctx, name, r, int64(len(data)))
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	return checkStored(ctx, b, name, data, len(data)+1)
}

// checkStored returns errTaken unless the start of an object, up to length bytes, equals data.
func checkStored(ctx context.Context, b bucket.Bucket, name string, data []byte, length int) error {
	stored, err := bucket.Get(ctx, b, name, 0, int64(length), nil)
	if err == nil && !bytes.Equal(stored, data) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, bucket.ErrKey) {
		return errTaken
	}
	return err
}

// write creates an object that holds v.
func write(ctx context.Context, b bucket.Bucket, name string, v any) error {
	data, err := encode(name, v)
	if err != nil {
		return err
	}
	return objectError(name, bucket.Retry(ctx, func() error { return create(ctx, b, name, data) }))
}

// first is bucket.First with retries.
func first(ctx context.Context, b bucket.Bucket, prefix string) (name string, err error) {
	err = bucket.Retry(ctx, func() error {
		name, err = bucket.First(ctx, b, prefix)
		return err
	})
	return name, objectError("listing", err)
}

// list returns the names with a prefix.
func list(ctx context.Context, b bucket.Bucket, prefix string) (names []string, err error) {
	for name, err := range bucket.Names(ctx, b, prefix, "") {
		if err != nil {
			return nil, objectError("listing", err)
		}
		names = append(names, name)
	}
	return names, nil
}

// newest returns the newest log object with a prefix. It is zero if there is none.
func newest(ctx context.Context, b bucket.Bucket, prefix string) (at position, err error) {
	err = bucket.Retry(ctx, func() error {
		for name, err := range b.List(bucket.LimitPages(ctx, bucket.FirstNames), prefix) {
			if p, ok := parseLogName(name); ok || err != nil { // a file manager may have left other files
				at = p
				return err
			}
		}
		return nil
	})
	if err != nil {
		return position{}, objectError("listing", err)
	}
	return at, nil
}

// readHead returns the header of the newest log object, or nil if there is none.
func readHead(ctx context.Context, b bucket.Bucket) (*header, error) {
	at, err := newest(ctx, b, logPrefix)
	if err != nil || at == (position{}) {
		return nil, err
	}
	return readHeader(ctx, b, at)
}
