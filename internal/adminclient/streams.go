package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

var (
	// ErrNoStreams is returned for a topic of another kind.
	ErrNoStreams = errors.New("the topic has no event streams")
	// ErrStreamsUnsupported is returned if no broker knows the operations on streams.
	ErrStreamsUnsupported = errors.New("the brokers do not support event streams: they are not leat, or an earlier version of leat")
	// ErrUnknownStream is returned for a stream that has never had an event.
	ErrUnknownStream = errors.New("no stream")
	// ErrStreamGap is matched by the error of a read that has reached a lost event.
	ErrStreamGap = kerr.InvalidRecord
	// ErrBeyondStream is matched by the error of a read after a version that the stream has not reached.
	ErrBeyondStream = kerr.OffsetOutOfRange
	// ErrDeletionUnfinished is matched by the error of a deletion that may have begun. Another deletion completes it.
	ErrDeletionUnfinished = errors.New("the deletion may be incomplete")
)

// deleteRequestsMax bounds the requests of one deletion. With the default timeout, they take ten minutes.
const deleteRequestsMax = 120

// Streams reads and deletes the event streams of a topic. It is not safe for concurrent use.
type Streams struct {
	// Shapes has the shape of the streams' keys, without a version.
	Shapes Shapes
	table  *Table
}

// Event is an event, or a deletion if its value is nil. Its key is that of its stream.
type Event struct {
	Version int64
	tableapi.Row
}

// OpenStreams returns the streams of a topic. The timeout is that of NewTable.
func OpenStreams(ctx context.Context, client *kgo.Client, topic string, timeout time.Duration) (*Streams, error) {
	table := NewTable(client, topic, timeout)
	shapes, err := table.Shapes(ctx)
	if err != nil {
		return nil, streamError(err)
	}
	if !shapes.HasStreams() {
		return nil, ErrNoStreams
	}
	_, shapes.Key = streamkey.FormatOf(shapes.Key.String())
	return &Streams{shapes, table}, nil
}

// Read calls each with the pages of a stream that follow a version, up to limit events in all, or without a limit for 0. A
// deletion after that version comes first. each gets the events before a gap, and then Read returns ErrStreamGap.
func (s *Streams) Read(ctx context.Context, key []byte, after, limit int64, each func([]Event) error) error {
	for left := cmp.Or(limit, math.MaxInt64); ; {
		page, err := s.table.read(ctx, tableapi.Request{Op: tableapi.ReadStream, Key: key, After: after, Limit: left})
		if err != nil {
			return streamError(err)
		}
		events := make([]Event, min(int64(len(page.Rows)), left))
		for i := range events {
			after = streamkey.Version(page.Rows[i].Key)
			events[i] = Event{after, page.Rows[i]}
			events[i].Key = key
		}
		left -= int64(len(events))
		err = each(events)
		if err != nil || left == 0 || !page.More {
			return err
		}
	}
}

// Describe returns where a stream stands.
func (s *Streams) Describe(ctx context.Context, key []byte) (tableapi.StreamState, error) {
	page, err := s.table.read(ctx, tableapi.Request{Op: tableapi.DescribeStream, Key: key})
	return page.Stream, streamError(err)
}

// Delete deletes the events of a stream for which Describe has returned seen, including those appended since. A long history
// takes several requests, between which Delete calls waiting.
func (s *Streams) Delete(ctx context.Context, key []byte, seen tableapi.StreamState, waiting func()) error {
	for sent := range deleteRequestsMax {
		page, err := s.table.read(ctx, tableapi.Request{Op: tableapi.DeleteStream, Key: key, After: seen.Version})
		isRejected := errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.PolicyViolation)
		switch {
		case isRejected && sent == 0:
			return err
		case err != nil:
			return fmt.Errorf("%w: %w", ErrDeletionUnfinished, streamError(err))
		case !page.Stream.Unfinished:
			return nil
		}
		waiting()
	}
	return fmt.Errorf("%w: %d requests have timed out", ErrDeletionUnfinished, deleteRequestsMax)
}

// DeletionEffect says what deleting a stream does.
func DeletionEffect(s tableapi.StreamState) string {
	switch s.Events() {
	case 0:
		return "The stream is already deleted. Deleting it again only completes a deletion that was interrupted."
	case 1:
		return fmt.Sprintf("This deletes 1 event, version %d. It cannot be undone.", s.Version)
	}
	return fmt.Sprintf("This deletes %d events, versions %d to %d. It cannot be undone.", s.Events(), s.Deleted+1, s.Version)
}

// streamError converts an error of a Table, which may be nil.
func streamError(err error) error {
	switch {
	case errors.Is(err, ErrNotTable):
		return ErrNoStreams
	case errors.Is(err, ErrNoTables):
		return ErrStreamsUnsupported
	case errors.Is(err, kerr.ResourceNotFound):
		return ErrUnknownStream
	}
	return err
}
