package kafkabackend

import (
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

var errNoStream = kafkatype.Errorf(kafkatype.ResourceNotFound, "the stream has never had an event")

// serveStream serves an operation on one event stream of a table.
func (b *backend) serveStream(ctx context.Context, t *table.Table, req *tableapi.Request, page *tableapi.Builder) error {
	if !t.Topic.HasStreams() {
		return kafkatype.Errorf(kafkatype.InvalidConfig, "the topic has no event streams")
	}
	if err := b.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer b.o.Calls.End()
	s, err := stream.New(t, t.Topic.Streams().Stream(req.Key))
	if err != nil {
		return err
	}
	if req.Op == tableapi.ReadStream {
		return readStream(ctx, s, req.After, page)
	}
	state, err := describeStream(ctx, s)
	if err != nil {
		return err
	}
	hasRestarted := state.Deleted > req.After && state.Events() > 0
	if req.Op == tableapi.DeleteStream && !hasRestarted {
		state.Unfinished, err = b.deleteStream(ctx, s)
	}
	page.SetStreamState(state)
	return err
}

func readStream(ctx context.Context, s *stream.Stream, after int64, page *tableapi.Builder) error {
	var addErr error
	isEmpty := true
	err := s.Read(ctx, after, func(_ int64, r engine.Record) (added bool) {
		isEmpty = false
		added, addErr = addRecord(page, r)
		return added
	})
	beyond, isBeyondEnd := errors.AsType[*stream.VersionError](err)
	switch {
	case isBeyondEnd && beyond.Actual == 0, err == nil && isEmpty && after == 0:
		return errNoStream
	case isBeyondEnd:
		return kafkatype.Errorf(kafkatype.OffsetOutOfRange, "the stream is at version %d, and has not reached version %d", beyond.Actual, after)
	case errors.Is(err, stream.ErrGap) && !isEmpty: // the next page reports the gap
		page.Interrupt()
		return nil
	}
	return cmp.Or(err, addErr)
}

func describeStream(ctx context.Context, s *stream.Stream) (tableapi.StreamState, error) {
	state, err := s.State(ctx)
	if err == nil && state.Version == 0 {
		err = errNoStream
	}
	return tableapi.StreamState{Version: state.Version, Deleted: state.Deleted}, err
}

// deleteStream reports an expired ctx as an unfinished deletion, unless the cluster is the cause.
func (b *backend) deleteStream(ctx context.Context, s *stream.Stream) (unfinished bool, _ error) {
	err := s.Delete(ctx, b.o.Updates)
	_, lacksLeader := errors.AsType[*engine.LeaderError](err)
	isOutage := lacksLeader || errors.Is(err, engine.ErrNotEnoughReplicas) || errors.Is(err, engine.ErrNoQuorum)
	if errors.Is(err, context.DeadlineExceeded) && !isOutage {
		return true, nil
	}
	return false, err
}
