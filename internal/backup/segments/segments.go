// Package segments stores the segments of tiered partitions in a bucket, caches them for readers, and deletes
// those that are no longer needed.
//
// A segment is a concatenation of record batches, in the object
//
//	segments/PARTITION/END-HASH
//
// PARTITION is the store's id and END the offset after the last batch, both as 20 decimal digits. HASH is the
// XXH64 of the contents, as 16 hexadecimal digits. The name determines the contents, so any number of nodes may
// create the same segment.
//
// Before leat deletes tiered records from the local disk, it reads the uploaded copy back, and checks that no other Log
// owns the bucket.
package segments

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	prefix = "segments/"
	// TokensPrefix starts the names of the objects by which a cluster announces deletions; see tier.CloneDetector.
	TokensPrefix = "tokens/"
)

func partitionPrefix(id base.PartitionID) string { return fmt.Sprintf("%s%020d/", prefix, id) }

// Name returns the name of a segment's object.
func Name(id base.PartitionID, s layout.Segment) string {
	return fmt.Sprintf("%s%020d-%016x", partitionPrefix(id), s.End, s.Hash)
}

func parseName(name string) (id base.PartitionID, end base.Offset, ok bool) {
	var s layout.Segment
	_, err := fmt.Sscanf(strings.TrimPrefix(name, prefix), "%d/%d-%x", &id, &s.End, &s.Hash)
	return id, s.End, err == nil && name == Name(id, s)
}

// IsIntact compares an object with the hash in its name. It is true for an object that is not a segment.
func IsIntact(name string, contents io.Reader) (bool, error) {
	id, end, ok := parseName(name)
	if !ok {
		return true, nil
	}
	hash := xxhash.New()
	_, err := io.Copy(hash, contents)
	return name == Name(id, layout.Segment{End: end, Hash: hash.Sum64()}), err
}

// Get downloads and verifies a segment for a Log. Its errors match storetype.ErrRemote. With an error it may return the
// unverified start of the segment, after which a call with that as partial continues.
func Get(ctx context.Context, b bucket.Bucket, id base.PartitionID, s layout.Segment, partial []byte) ([]byte, error) {
	return get(ctx, b, id, s, partial, fmt.Sprintf("check the bucket's name and prefix, and put the object back. "+
		"Only if it is lost, delete the partition's records below offset %d, which also discards the intact ones before it", s.End))
}

// backupAdvice is the remedy for a backup's lost segment. The backup's source may still have the records.
const backupAdvice = "put the object back, or for a cluster's backup, delete the staging directory and back up again"

// Verify is Get for a backup.
func Verify(ctx context.Context, b bucket.Bucket, id base.PartitionID, s layout.Segment) error {
	_, err := get(ctx, b, id, s, nil, backupAdvice)
	return err
}

// download returns an object's contents if they are those of s. The hash in s is from the Log's own store and covers the
// batches' offsets, so it rejects the segment of another Log or position.
// With an error it returns the unverified bytes that have arrived, which a later call can take as data.
func download(ctx context.Context, b bucket.Bucket, name string, s layout.Segment, data []byte) ([]byte, error) {
	if data == nil {
		data = make([]byte, 0, int(s.Size)+bytes.MinRead)
	}
	ctx = bucket.AwaitOutages(ctx, b, name)
	err := bucket.Retry(ctx, func() error {
		more, err := bucket.Get(ctx, b, name, int64(len(data)), int64(s.Size)-int64(len(data)), data)
		if err == nil && (len(more) != int(s.Size) || xxhash.Sum64(more) != s.Hash) {
			err = bucket.ErrCorrupt
			if bytes.HasPrefix(more, []byte(bucket.EncryptedMagic)) {
				err = fmt.Errorf("%w: the object is encrypted; configure its key", bucket.ErrKey)
			}
		}
		if errors.Is(err, bucket.ErrCorrupt) || err != nil && len(more) >= int(s.Size) {
			data = data[:0]
		} else if more != nil {
			data = more
		}
		return err
	})
	return data, err
}

func get(ctx context.Context, b bucket.Bucket, id base.PartitionID, s layout.Segment, partial []byte, lostAdvice string) ([]byte, error) {
	name := Name(id, s)
	data, err := download(ctx, b, name, s, partial)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, bucket.ErrCorrupt):
		return nil, fmt.Errorf("%w: %s: %w; %s", storetype.ErrRemote, name, err, lostAdvice)
	case err != nil:
		return data, fmt.Errorf("%w: %s: %w", storetype.ErrRemote, name, err)
	}
	return data, nil
}
