package stream

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
)

// Any is the expected version that matches every stream.
const Any = -1

// The root package documents these errors.
var (
	ErrGap      = errors.New("leat: the stream has lost events")
	ErrDeleting = errors.New("leat: the deletion of the stream is incomplete; wait for Delete, or call it again")
)

// VersionError mirrors the root package's error of the same name.
type VersionError struct {
	Topic            string
	Expected, Actual int64
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("leat: a stream of topic %q is at version %d, expected %d", e.Topic, e.Actual, e.Expected)
}

func (e *VersionError) Unwrap() error      { return update.ErrConflict }
func (e *VersionError) As(target any) bool { return base.AsPublic(e, target) }

// Stream is one stream of a table. It is safe for concurrent use.
type Stream struct {
	table     *table.Table
	partition *catalog.Partition
	keys      streamkey.Stream
	markerKey []byte
}

// New returns a stream of a table.
func New(t *table.Table, keys streamkey.Stream) (*Stream, error) {
	s := &Stream{table: t, keys: keys, markerKey: keys.MarkerKey()}
	var err error
	s.partition, err = t.PartitionOf(s.markerKey)
	return s, err
}

// usualEvents exceeds the length of most streams, so the store reads them with one iterator.
const usualEvents = 32

// from returns the keys of a version and all later ones.
func (s *Stream) from(version int64) storetype.KeyRange {
	from, to := s.keys.Bounds(version)
	return storetype.KeyRange{From: from, To: to, Wanted: usualEvents}
}

// scanFrom describes the read of a version and all later ones.
func (s *Stream) scanFrom(version int64) engine.Read {
	return engine.Read{Kind: engine.ReadRows, In: s.partition.At, Keys: s.from(version)}
}

func (s *Stream) lookUpMarker() engine.Read { return engine.RowRead(s.partition.At, s.markerKey) }

func (s *Stream) record(row storetype.Row) engine.Record {
	return s.table.Record(&txbuf.Row{Partition: s.partition.Number, Row: row})
}

// deletion is the latest deletion of a stream. The zero value means that there is none.
type deletion struct {
	version int64
	marker  engine.Record
}

func deletionOf(marker engine.Record) (deletion, error) {
	version, err := streamkey.DeletedAt(marker.Headers)
	if err != nil {
		return deletion{}, fmt.Errorf("%w: topic %q partition %d offset %d: %w", ErrGap, marker.Topic, marker.Partition, marker.Offset, err)
	}
	return deletion{version, marker}, nil
}

func (s *Stream) versionError(expected int64, actual State) error {
	return &VersionError{Topic: s.table.Topic.Name, Expected: expected, Actual: actual.Version}
}

// gapError reports that the event after a version is missing. It omits the key, which may be personal data.
func gapError(p *catalog.Partition, after int64) error {
	return fmt.Errorf("%w: version %d is missing in topic %q partition %d; restore a backup, or delete the stream", ErrGap, after+1, p.Topic.Name, p.Number)
}
