package db

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

// ErrBadCommit means that the input of a Replayer is not the output of Tap.Take.
var ErrBadCommit = errors.New("commit cannot be decoded")

// Replayer applies the commits that a Tap has captured to a checkpoint of the Tap's store. It is not safe for
// concurrent use.
type Replayer struct {
	db     *DB
	file   vfs.File // the value log file that was written last, or nil
	number uint64
	// syncs has the fsyncs of earlier files, which overlap the next writes.
	syncs errgroup.Group
}

// NewReplayer returns the replayer of a checkpoint, which has no other use until Finish.
func (db *DB) NewReplayer() (*Replayer, error) {
	if err := diskfs.MakeDir(db.fs, db.fs.PathJoin(db.opts.Dir, vlog.Dir)); err != nil {
		return nil, err
	}
	db.DistrustGarbage() // the counts would not cover the files that Apply writes
	r := &Replayer{db: db}
	r.syncs.SetLimit(2)
	return r, nil
}

// CommitTime returns the time of the first commit in the output of Tap.Take.
func CommitTime(commits []byte) (time.Time, error) {
	if len(commits) < commitHeaderLen {
		return time.Time{}, ErrBadCommit
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(commits))), nil
}

// Apply applies the first commit in the output of Tap.Take, and returns the others.
func (r *Replayer) Apply(commits []byte) (rest []byte, err error) {
	if len(commits) < commitHeaderLen || int64(binary.BigEndian.Uint32(commits[8:])) > int64(len(commits)-commitHeaderLen) {
		return nil, ErrBadCommit
	}
	end := commitHeaderLen + int(binary.BigEndian.Uint32(commits[8:]))
	repr, err := checkedCopy(commits[commitHeaderLen:end])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadCommit, err)
	}
	rest = commits[end:]
	var failed error
	err = eachValueRef(repr, func(ref vlog.Ref) error {
		if int64(ref.Size) > int64(len(rest)) {
			return errors.New("a batch is truncated")
		}
		failed, rest = r.writeValue(ref, rest[:ref.Size]), rest[ref.Size:]
		return failed
	})
	if failed != nil {
		return nil, failed
	}
	b := r.db.kv.NewBatch()
	if err == nil {
		err = b.SetRepr(repr)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadCommit, err)
	}
	// Not ApplyBatch, which would count garbage for the files that it knows.
	return rest, r.db.writing("replaying a commit", func() error {
		_, _, ranges, err := inspectBatch(b)
		return errors.Join(err, r.db.limitRangeDeletions(ranges), r.db.kv.ApplyUncaptured(b, false), b.Close())
	})
}

// checkedCopy returns a copy of a Pebble batch, or an error if the batch is malformed. Pebble trusts a batch: its
// reader panics at a truncated length, and a wrong count of operations is fatal at the commit.
func checkedCopy(repr []byte) ([]byte, error) {
	header, ok := batchrepr.ReadHeader(repr)
	if !ok {
		return nil, errors.New("the header is truncated")
	}
	// The padding keeps the reader within the slice. A key or value that reaches into it is truncated.
	const padding = binary.MaxVarintLen32
	padded := make([]byte, len(repr)+padding)
	copy(padded, repr)
	var count uint32
	for r := batchrepr.Read(padded); len(r) > padding; {
		if afterKey, _, _ := batchrepr.DecodeStr(r[1:]); len(afterKey) < padding {
			return nil, errors.New("a key is truncated")
		}
		kind, key, _, _, err := r.Next()
		switch {
		case err != nil:
			return nil, err
		case len(r) < padding:
			return nil, errors.New("a value is truncated")
		case kind == pebble.InternalKeyKindLogData: // it is not counted, and may be empty
		case len(key) == 0:
			return nil, errors.New("a key is empty")
		default:
			count++
		}
	}
	if count != header.Count {
		return nil, fmt.Errorf("the header counts %d operations, but there are %d", header.Count, count)
	}
	return padded[:len(repr)], nil
}

func (r *Replayer) writeValue(ref vlog.Ref, batch []byte) (err error) {
	if r.file == nil || r.number != ref.File {
		r.closeFile()
		r.file, err = r.db.fs.OpenReadWrite(r.db.values.Path(ref.File), vlog.Category)
		if err != nil {
			return err
		}
		r.number = ref.File
	}
	_, err = r.file.WriteAt(batch, int64(ref.Offset))
	return err
}

func (r *Replayer) closeFile() {
	if f := r.file; f != nil {
		r.file = nil
		r.syncs.Go(func() error { return errors.Join(f.Sync(), f.Close()) })
	}
}

// Finish makes the value log durable. The rest becomes durable when the DB closes.
func (r *Replayer) Finish() error {
	r.closeFile()
	return errors.Join(r.syncs.Wait(), diskfs.SyncDir(r.db.fs, r.db.fs.PathJoin(r.db.opts.Dir, vlog.Dir)))
}
