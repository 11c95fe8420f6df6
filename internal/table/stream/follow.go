package stream

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// Server is the server of a dialed Log.
type Server interface {
	// CheckStreams returns an error unless the server protects streams.
	CheckStreams(ctx context.Context) error
	// FollowStream has the server run Signal, and calls read at each signal. It returns the first error.
	FollowStream(ctx context.Context, p engine.Partition, keys storetype.KeyRange, read func() error) error
}

// Follow is Read without an end. server is nil unless the Log is dialed.
func (s *Stream) Follow(ctx context.Context, server Server, after int64, yield Yield) error {
	r := s.newReader(after, yield)
	read := func() error { return r.readStored(ctx) }
	keys := s.from(after + 1)
	if server != nil {
		return unlessLoopEnded(server.FollowStream(ctx, s.partition.At, keys, read))
	}
	return unlessLoopEnded(watch(ctx, s.table, s.partition, keys, read, func(record engine.Record) error {
		version := streamkey.Version(record.Key)
		isAnnouncement := record.Value == nil
		switch {
		case version <= r.at:
			return nil
		case version == r.at+1, isAnnouncement:
			return r.emit(version, record)
		}
		return read() // which reports the gap
	}))
}

// Signal calls signal once it watches a range of a stream's keys, and then after each event or deletion there, until an error.
func Signal(ctx context.Context, t *table.Table, p *catalog.Partition, keys storetype.KeyRange, signal func()) error {
	start := func() error {
		signal()
		return nil
	}
	return watch(ctx, t, p, keys, start, func(engine.Record) error { return start() })
}

// watch calls changed with each new event or announcement in a range, until an error. It calls catchUp whenever it may have
// missed some: at its start, and after compaction has overtaken it.
func watch(ctx context.Context, t *table.Table, p *catalog.Partition, keys storetype.KeyRange, catchUp func() error, changed func(engine.Record) error) error {
	once := func() error {
		w, err := t.WatchPartition(ctx, p, keys)
		if err != nil {
			return err
		}
		defer w.Close()
		if err := catchUp(); err != nil {
			return err
		}
		for {
			r, err := w.Next(ctx)
			if err == nil && !isEventTombstone(&r) {
				err = changed(r)
			}
			if err != nil {
				return err
			}
		}
	}
	for {
		if err := once(); err != table.ErrBehind {
			return err
		}
	}
}

func isEventTombstone(r *engine.Record) bool {
	if r.Value != nil {
		return false
	}
	_, err := streamkey.DeletedAt(r.Headers)
	return err != nil
}
