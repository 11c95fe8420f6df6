// Package streamcopy compares the copy of a record, which a mirror brings or a queue keeps, with the rows of its event stream.
package streamcopy

import (
	"bytes"
	"errors"
	"fmt"
	"time"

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
	marker, deleted, err := readMarker(target, s.MarkerKey())
	if err != nil {
		return false, err
	}
	stored, exists, err := target.Row(r.Key)
	if err != nil {
		return false, err
	}
	isAnnouncement := r.Value == nil
	var isRepeated bool
	switch {
	case isAnnouncement && (!exists || version < deleted): // it leaves no trace, so only a later event shows that it has been here
		next, hasContinued, err := target.Row(s.Key(max(version, deleted) + 1))
		if !hasContinued {
			return version < deleted, err
		}
		isRepeated = precedes(r, next)
	case version < deleted:
		isRepeated = precedes(r, marker)
	case !exists && version > deleted:
		return false, nil
	default:
		isRepeated = exists && !isAnnouncement && bytes.Equal(stored.Value, r.Value)
	}
	if !isRepeated {
		return false, fmt.Errorf("%w at version %d", ErrDiverged, version)
	}
	return true, nil
}

// clockSkewMax is by how much the clocks of the nodes that write one stream may differ.
const clockSkewMax = 5 * time.Second

// precedes reports whether a copy can have been written before a row with a higher version. A newer copy is from a source that has
// been restored from a backup, and so uses the version again.
func precedes(r *recordbatch.Record, later storetype.Row) bool {
	return r.Timestamp <= later.Timestamp+clockSkewMax.Milliseconds()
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
	_, deleted, err := readMarker(rows, markerKey)
	return deleted, err
}

func readMarker(rows Rows, key []byte) (marker storetype.Row, deleted int64, err error) {
	marker, exists, err := rows.Row(key)
	if exists {
		deleted, err = streamkey.DeletedAt(marker.Headers)
	}
	return marker, deleted, err
}
