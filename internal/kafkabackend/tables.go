package kafkabackend

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// ReadTable is the optional part of kafka.Backend for tables.
func (b *backend) ReadTable(ctx context.Context, req *tableapi.Request, page *tableapi.Builder) error {
	err := b.readPage(ctx, req, page)
	if _, ok := errors.AsType[*engine.LeaderError](err); ok {
		return &kafkatype.Error{Code: kafkatype.LeaderNotAvailable, Text: err.Error()}
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return &kafkatype.Error{Code: kafkatype.UnsupportedVersion, Text: err.Error()}
	}
	if errors.Is(err, stream.ErrGap) {
		return &kafkatype.Error{Code: kafkatype.InvalidRecord, Text: err.Error()}
	}
	return err
}

func (b *backend) readPage(ctx context.Context, req *tableapi.Request, page *tableapi.Builder) error {
	topic, err := b.o.Admin.Lookup(ctx, req.Topic)
	if err != nil {
		return err
	}
	if req.Op == tableapi.Check {
		cfg := topic.Given()
		// A topic that grew before it became a table still has the earlier records of a key in another partition.
		placed := topic.Config().Table && cfg.Placed && !cfg.KeysMoved
		page.SetLayout(tableapi.Layout{KeyShape: cfg.BareKeyShape(), ValueShape: cfg.ValueShape(), Placed: placed,
			Aggregate: cfg.Aggregate, Notice: b.o.Tables.Of(topic).Notice(ctx)})
	}
	t, err := b.o.Tables.Open(ctx, topic)
	if err != nil {
		return err
	}
	if req.Op.IsOnStream() {
		return b.serveStream(ctx, t, req, page)
	}
	switch req.Op {
	case tableapi.Get:
		r, ok, err := t.Get(ctx, req.Key, table.Unchecked)
		if ok {
			_, err = addRecord(page, r)
		}
		return err
	case tableapi.Scan:
		for r, err := range t.Scan(ctx, storetype.KeyRange{From: req.From, To: req.To, Reverse: req.Reverse}, table.Unchecked) {
			if err != nil {
				return err
			}
			if added, err := addRecord(page, r); !added {
				return err
			}
		}
	}
	return nil
}

func addRecord(page *tableapi.Builder, r engine.Record) (added bool, _ error) {
	return page.Add(r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value, r.Headers)
}
