// Package streamcopy compares the copy of a record, which a mirror brings or a queue keeps, with the rows of its event stream.
package streamcopy

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// Rows are the stored rows of one partition.
type Rows interface {
	Row(key []byte) (row storetype.Row, exists bool, err error)
}

// ErrNoCopy is returned for a record that no mirror has copied from a topic with streams.
var ErrNoCopy = errors.New(streamkey.RuleOnlyAppend)

// ErrDiverged is matched by the error for a copy whose version means something else in the target.
var ErrDiverged = errors.New("the stream has another event or deletion")

// IsRepeated reports whether the target of a mirror has already stored a copy. A mirror repeats records after a crash or a reset.
// Storing them again would show events to the topic's readers twice, and a deletion after the events that follow it.
func IsRepeated(f *streamkey.Format, r *recordbatch.Record, target Rows) (bool, error) {
	switch {
	case !r.HasHeader(recordbatch.OriginHeader):
		return false, ErrNoCopy
	case streamkey.IsMarker(r.Key):
		return isRepeatedMarker(r, target)
	case streamkey.IsBookkeeping(r): // its marker may be missing, because compaction keeps only the last one
		return false, nil
	}
	key, version, err := f.Split(r.Key)
	if err != nil {
		return false, ErrNoCopy
	}
	s := f.Stream(key)
	deleted, err := LastDeletion(target, s.MarkerKey())
	if err != nil || version < deleted {
		return true, err
	}
	stored, exists, err := target.Row(r.Key)
	isAnnouncement := r.Value == nil
	switch {
	case err != nil:
		return false, err
	case isAnnouncement && !exists: // it leaves no trace, so only a later event shows that it has been here
		_, hasContinued, err := target.Row(s.Key(version + 1))
		return hasContinued, err
	case !exists && version > deleted:
		return false, nil
	case exists && !isAnnouncement && bytes.Equal(stored.Value, r.Value):
		return true, nil
	}
	return false, fmt.Errorf("%w at version %d", ErrDiverged, version)
}

func isRepeatedMarker(r *recordbatch.Record, target Rows) (bool, error) {
	headers, err := r.Headers(nil)
	if err != nil {
		return false, err
	}
	version, err := streamkey.DeletedAt(headers)
	if err != nil || r.Value == nil {
		return false, ErrNoCopy
	}
	deleted, err := LastDeletion(target, r.Key)
	return version <= deleted, err
}

// LastDeletion returns the version in a stream's marker, or 0 if it has none.
func LastDeletion(rows Rows, markerKey []byte) (int64, error) {
	marker, exists, err := rows.Row(markerKey)
	if !exists {
		return 0, err
	}
	return streamkey.DeletedAt(marker.Headers)
}
