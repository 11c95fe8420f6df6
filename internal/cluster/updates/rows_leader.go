package updates

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/remoterows"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// The limits of a page of rows. A page ends with the row that reaches either, and a reply with the page that reaches the second.
const (
	rowsPage      = 1000
	rowsPageBytes = 256 << 10
)

// rowsRequest asks a partition leader for pages of rows, from one snapshot.
type rowsRequest struct {
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
	pageRequest
	// Decided makes the leader wait for the decided commits in the first range.
	Decided bool `json:"decided,omitempty"`
	// Also has further ranges.
	Also []pageRequest `json:"also,omitempty"`
}

// pageRequest selects the first rows with keys in [From, To).
type pageRequest struct {
	From    []byte `json:"from"`
	To      []byte `json:"to"` // null means unbounded
	Reverse bool   `json:"reverse,omitempty"`
	Most    int    `json:"most"`
}

// rowsReply has the page of a request's first range, and those of as many further ranges as have fit.
type rowsReply struct {
	wirePage
	Newest base.Offset `json:"newest"`
	Also   []wirePage  `json:"also,omitempty"`
}

// wirePage is one page of rows. Next is where the rest of the range starts, or ends in reverse order. It is null at the end.
type wirePage struct {
	Rows []wireRow `json:"rows"`
	Next []byte    `json:"next"`
}

// newPageRequest returns the request for a read. Every reply has the answer to engine.ReadNewest.
func newPageRequest(r engine.Read, rowsMax int) pageRequest {
	switch r.Kind {
	case engine.ReadRow:
		return pageRequest{From: r.Keys.From, To: keyAfter(r.Keys.From), Most: 1}
	case engine.ReadRows:
		return pageRequest{From: r.Keys.From, To: r.Keys.To, Reverse: r.Keys.Reverse, Most: rowsMax}
	}
	return pageRequest{}
}

func (p *wirePage) page(newest base.Offset) *remoterows.Page {
	page := &remoterows.Page{More: p.Next != nil, Newest: newest}
	for i := range p.Rows {
		page.Rows = append(page.Rows, p.Rows[i].row())
	}
	return page
}

type wireRow struct {
	Key       []byte       `json:"key"`
	Value     []byte       `json:"value"`
	Headers   []wireHeader `json:"headers,omitempty"`
	Offset    base.Offset  `json:"offset"`
	Timestamp int64        `json:"timestamp"`
}

// wireHeader has a []byte key, because header keys need not be UTF-8.
type wireHeader struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value"`
}

func newWireRow(r *storetype.Row) wireRow {
	far := wireRow{Key: r.Key, Value: r.Value, Offset: r.Offset, Timestamp: r.Timestamp}
	for _, h := range r.Headers {
		far.Headers = append(far.Headers, wireHeader{[]byte(h.Key), h.Value})
	}
	return far
}

func (r *wireRow) row() storetype.Row {
	row := storetype.Row{Key: r.Key, Value: r.Value, Offset: r.Offset, Timestamp: r.Timestamp}
	for _, h := range r.Headers {
		row.Headers = append(row.Headers, recordbatch.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return row
}

func (tb *Tables) rowOfLeader(ctx context.Context, p *core.Partition, key []byte, decided bool) (storetype.Row, bool, error) {
	page, err := tb.pageOfLeader(ctx, p, rowsRequest{pageRequest: pageRequest{From: key, To: keyAfter(key), Most: 1}, Decided: decided})
	if err != nil || len(page.Rows) == 0 {
		return storetype.Row{Offset: -1}, false, err
	}
	return page.Rows[0].row(), true, nil
}

func (tb *Tables) pageOfLeader(ctx context.Context, p *core.Partition, req rowsRequest) (page rowsReply, err error) {
	req.Topic, req.Partition = p.Topic.ID, p.Number
	err = p.AskLeader(ctx, func() error {
		page, err = tb.page(ctx, p, req)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		page, err = rpc.Ask[rowsReply](ctx, tb.core.Transport, tb.core.RaftAddr(node), rpc.KindRows, req)
		return p.CallError(err)
	})
	if err == nil {
		p.NoteLeaderRead()
	}
	return page, err
}

// page serves req from the local replica, which leads and has passed a read barrier.
func (tb *Tables) page(ctx context.Context, p *core.Partition, req rowsRequest) (page rowsReply, err error) {
	if req.Decided {
		found, err := tb.awaitDecided(ctx, storetype.KeyRange{From: req.From, To: req.To}, p)
		if err != nil {
			return page, err
		}
		if found {
			if err := tb.core.Barrier(ctx, p.Shard); err != nil {
				return page, p.NoResponseError(ctx.Err(), err)
			}
		}
	}
	stored := p.Here()
	if stored == nil {
		return page, tb.core.NotLeader(p.Shard)
	}
	v := tb.core.Store.RowView()
	defer func() { err = errors.Join(err, v.Close()) }()
	page.Newest, err = v.Newest(stored)
	if err != nil {
		return page, err
	}
	bytes := 0
	page.wirePage, err = readPage(v, stored, req.pageRequest, &bytes)
	for i := 0; err == nil && i < len(req.Also) && bytes < rowsPageBytes; i++ {
		also, failed := readPage(v, stored, req.Also[i], &bytes)
		if failed != nil {
			break // the caller asks again if it needs that page
		}
		page.Also = append(page.Also, also)
	}
	return page, err
}

// readPage reads a page, and adds its size to bytes, which must be below the limit.
func readPage(v *store.RowView, in *store.Partition, req pageRequest, bytes *int) (page wirePage, _ error) {
	add := func(row *storetype.Row) {
		page.Rows = append(page.Rows, newWireRow(row))
		*bytes += len(row.Key) + len(row.Value)
		for _, h := range row.Headers {
			*bytes += recordbatch.DecodedHeaderBytes + len(h.Key) + len(h.Value)
		}
	}
	if slices.Equal(req.To, keyAfter(req.From)) { // a lookup is faster than a scan
		row, ok, err := v.Row(in, req.From)
		if ok {
			add(&row)
		}
		return page, err
	}
	for row, err := range v.Rows(in, storetype.KeyRange{From: req.From, To: req.To, Reverse: req.Reverse}) {
		if err != nil {
			return page, err
		}
		if len(page.Rows) >= min(req.Most, rowsPage) || *bytes >= rowsPageBytes {
			page.Next = row.Key
			if req.Reverse {
				page.Next = keyAfter(row.Key)
			}
			break
		}
		add(&row)
	}
	return page, nil
}

// ledHere returns a partition that this node must lead, once all acknowledged writes are applied.
func (tb *Tables) ledHere(ctx context.Context, topic engine.TopicID, number int32) (*core.Partition, error) {
	t := tb.core.TopicByID(topic)
	if t == nil || t.Partition(number) == nil {
		return nil, &multiraft.CallError{Code: rpc.CodeRetry, Message: "topic is unknown to this node, or was deleted"}
	}
	p := t.Partition(number)
	if err := tb.core.Barrier(ctx, p.Shard); err != nil {
		return nil, &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return p, nil
}

func (tb *Tables) serveRows(ctx context.Context, req rowsRequest) (rowsReply, error) {
	p, err := tb.ledHere(ctx, req.Topic, req.Partition)
	if err != nil {
		return rowsReply{}, err
	}
	page, err := tb.page(ctx, p, req)
	if engine.IsRetriable(err) || errors.Is(err, engine.ErrClosed) || errors.Is(err, kafkatype.ErrNotLeader) || core.IsReplicaUnavailable(err) && !errors.Is(err, storetype.ErrNoRows) {
		err = &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return page, err
}
