package streamkey

import (
	"errors"
	"strconv"

	"github.com/leatlog/leat/internal/recordbatch"
)

// DeletedHeader has the version of a deletion, as a decimal integer.
const DeletedHeader = "leat-deleted"

// RuleOnlyAppend explains why any other write is rejected.
const RuleOnlyAppend = "the topic has event streams, which only Streams.Append, Streams.Delete and a mirror may change"

// DeletionHeaders returns the headers of a marker or an announcement.
func DeletionHeaders(version int64) []recordbatch.RecordHeader {
	return []recordbatch.RecordHeader{{Key: DeletedHeader, Value: strconv.AppendInt(nil, version, 10)}}
}

var errNoVersion = errors.New("the deletion of a stream lacks a version in its header " + DeletedHeader)

// DeletedAt returns the version in the headers of a marker or an announcement.
func DeletedAt(headers []recordbatch.RecordHeader) (int64, error) {
	for _, h := range headers {
		if h.Key != DeletedHeader {
			continue
		}
		version, err := strconv.ParseInt(string(h.Value), 10, 64)
		if err == nil && version > 0 {
			return version, nil
		}
	}
	return 0, errNoVersion
}

// IsBookkeeping reports whether a record of a table with streams is a marker or the tombstone of an event. leat's consumers and
// queues skip those, so that a program gets the events, and one tombstone for each deletion.
func IsBookkeeping(r *recordbatch.Record) bool {
	if r.Value == nil {
		return !r.HasHeader(DeletedHeader)
	}
	return IsMarker(r.Key)
}
