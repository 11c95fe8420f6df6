package updates

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/replication"
)

// Rows are read from the local replica once it has caught up, and otherwise from the leader. Only
// two reads use a replica that may lag: a stale read, and the first attempt of an update, whose reads the
// leader validates at the commit.

// Tables reads rows and validates reads, in local replicas or at the leaders.
type Tables struct {
	core         *core.Core
	transactions *coordinators.Transactions
	tasks        core.Tasks
}

// NewTables returns the node's Tables, and registers the calls that it serves.
func NewTables(c *core.Core, transactions *coordinators.Transactions) *Tables {
	tb := &Tables{core: c, transactions: transactions}
	c.Handle(rpc.KindRows, rpc.ToMembersOnceServing, rpc.JSONHandler(tb.serveRows))
	c.Handle(rpc.KindActivity, rpc.ToMembersOnceServing, rpc.JSONHandler(tb.serveActivity))
	c.Handle(rpc.KindValidate, rpc.ToMembersOnceServing, rpc.JSONHandler(tb.serveValidate))
	c.Handle(rpc.KindLastRecord, rpc.ToMembersOnceServing, rpc.JSONHandler(tb.serveLastRecord))
	return tb
}

// rows is the view of the tables for one update or one iteration.
type rows struct {
	tables  *Tables
	ctx     context.Context
	current bool
	stale   bool // for StaleRows
	decided bool // Newest waits for decided commits; a readTx finds them when it validates
	// views holds a view for each shard that was read; nil if the leader is read instead.
	views map[base.ShardID]*store.RowView
	// newest caches Newest for partitions read from another node.
	newest map[*core.Partition]base.Offset
}

var _ engine.Rows = (*rows)(nil)

// Rows implements engine.Committer.
func (cm *Committer) Rows(ctx context.Context, current bool) (engine.Rows, error) {
	r := cm.tables.newRows(ctx, current)
	r.decided = current
	return r, nil
}

// StaleRows implements engine.Committer.
func (cm *Committer) StaleRows(ctx context.Context) (engine.Rows, error) {
	r := cm.tables.newRows(ctx, false)
	r.stale = true
	return r, nil
}

func (tb *Tables) newRows(ctx context.Context, current bool) *rows {
	return &rows{tables: tb, ctx: ctx, current: current, views: make(map[base.ShardID]*store.RowView), newest: make(map[*core.Partition]base.Offset)}
}

// viewFor returns the local replica and its view, or nil if the leader must be read. The choice
// holds for the whole shard until Close, so that no read is older than an earlier Newest.
func (r *rows) viewFor(p *core.Partition) (*store.RowView, *store.Partition) {
	return r.viewIf(p, r.readsLocally)
}

// viewIf is viewFor with the function that makes the choice.
func (r *rows) viewIf(p *core.Partition, local func(*core.Partition) bool) (*store.RowView, *store.Partition) {
	v, chosen := r.views[p.Shard]
	if !chosen {
		if local(p) {
			v = r.tables.core.Store.RowView()
		}
		r.views[p.Shard] = v
	}
	stored := p.Here()
	if _, remote := r.newest[p]; remote || stored == nil {
		return nil, nil
	}
	return v, stored
}

// readsLocally reports whether the local replica is new enough for this view. It may wait for the replica.
func (r *rows) readsLocally(p *core.Partition) bool {
	switch {
	case r.current:
		return p.Current(r.ctx) != nil
	case r.stale:
		return p.Recent(r.ctx, &r.tables.tasks) != nil
	}
	return !p.Bypassed() && p.Complete() != nil
}

// scansLocally is readsLocally for all partitions of p's table that will share p's view.
func (r *rows) scansLocally(p *core.Partition) bool {
	if !r.decided {
		return r.readsLocally(p)
	}
	parts := []*core.Partition{p}
	for _, other := range p.Topic.Partitions() {
		if other.Shard == p.Shard && other != p {
			parts = append(parts, other)
		}
	}
	return r.tables.current(r.ctx, storetype.KeyRange{}, parts...) != nil
}

// Row implements engine.Rows.
func (r *rows) Row(in engine.Partition, key []byte) (storetype.Row, bool, error) {
	p := core.PartitionOf(in)
	if v, stored := r.viewFor(p); v != nil {
		row, ok, err := v.Row(stored, key)
		if err == nil || !core.IsReplicaUnavailable(err) {
			return row, ok, err
		}
	}
	return r.tables.rowOfLeader(r.ctx, p, key, false)
}

// Newest implements engine.Rows.
func (r *rows) Newest(in engine.Partition) (base.Offset, error) {
	p := core.PartitionOf(in)
	if at, known := r.newest[p]; known {
		return at, nil
	}
	if v, stored := r.viewIf(p, r.scansLocally); v != nil {
		at, err := v.Newest(stored)
		if err == nil || !core.IsReplicaUnavailable(err) {
			return at, err
		}
	}
	page, err := r.tables.pageOfLeader(r.ctx, p, rowsRequest{Most: 1, Decided: r.decided})
	if err != nil {
		return 0, err
	}
	r.newest[p] = page.Newest
	return page.Newest, nil
}

// Rows implements engine.Rows. Remote rows arrive in pages, which may be from different points in
// time. If Newest was called first, the commit detects that.
func (r *rows) Rows(in engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	p := core.PartitionOf(in)
	return func(yield func(storetype.Row, error) bool) {
		if v, stored := r.viewFor(p); v != nil {
			for row, err := range v.Rows(stored, keys) {
				if errors.Is(err, storetype.ErrPartitionDropped) && !p.Topic.Deleted() { // as a cause, it would mean a deleted topic
					err = &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "was moved off this node during the read: read again"}
				} else if err != nil && core.IsReplicaUnavailable(err) {
					err = &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "was rebuilt on this node during the read: read again", Err: err}
				}
				if !yield(row, err) || err != nil {
					return
				}
			}
			return
		}
		pagedRows(keys, func(req rowsRequest) (rowsReply, error) { return r.tables.pageOfLeader(r.ctx, p, req) })(yield)
	}
}

// pagedRows iterates over the rows in a key range, calling fetch for each page.
func pagedRows(keys storetype.KeyRange, fetch func(rowsRequest) (rowsReply, error)) iter.Seq2[storetype.Row, error] {
	return func(yield func(storetype.Row, error) bool) {
		for req := (rowsRequest{From: keys.From, To: keys.To, Reverse: keys.Reverse, Most: rowsPage}); ; {
			page, err := fetch(req)
			if err != nil {
				yield(storetype.Row{}, err)
				return
			}
			for i := range page.Rows {
				if !yield(page.Rows[i].row(), nil) {
					return
				}
			}
			switch {
			case page.Next == nil:
				return
			case req.Reverse:
				req.To = page.Next
			default:
				req.From = page.Next
			}
		}
	}
}

// AsOf implements engine.Rows. It returns 0, because conditions are checked against the rows
// themselves.
func (r *rows) AsOf() uint64 { return 0 }

// Durable implements engine.Rows. Applied entries are already durable on a quorum.
func (r *rows) Durable() error { return nil }

// Close implements engine.Rows.
func (r *rows) Close() (err error) {
	for _, v := range r.views {
		if v != nil {
			err = errors.Join(err, v.Close())
		}
	}
	r.views = nil
	return err
}

// Row is engine.Partition.Row for p.
func (tb *Tables) Row(ctx context.Context, p *core.Partition, key []byte) (storetype.Row, bool, error) {
	return tb.row(ctx, p, tb.current(ctx, storetype.KeyRange{From: key, To: keyAfter(key)}, p), key, true)
}

// StaleRow is engine.Partition.StaleRow for p.
func (tb *Tables) StaleRow(ctx context.Context, p *core.Partition, key []byte) (storetype.Row, bool, error) {
	return tb.row(ctx, p, p.Recent(ctx, &tb.tasks), key, false)
}

// row reads a row from the local replica, or from the leader if stored is nil or is being replaced.
func (tb *Tables) row(ctx context.Context, p *core.Partition, stored *store.Partition, key []byte, decided bool) (storetype.Row, bool, error) {
	if stored != nil {
		row, ok, err := stored.Row(key)
		if err == nil || !core.IsReplicaUnavailable(err) {
			return row, ok, err
		}
	}
	return tb.rowOfLeader(ctx, p, key, decided)
}

// The limits of a page of rows. A page ends with the row that reaches either.
const (
	rowsPage      = 1000
	rowsPageBytes = 256 << 10
)

// rowsRequest asks a partition leader for the rows with keys in [From, To).
type rowsRequest struct {
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
	From      []byte         `json:"from"`
	To        []byte         `json:"to"` // null means unbounded
	Reverse   bool           `json:"reverse,omitempty"`
	Most      int            `json:"most"`
	// Decided makes the leader wait for the decided commits in the range.
	Decided bool `json:"decided,omitempty"`
}

// rowsReply is one page of rows. Next is the From of the next request, or its To in reverse order.
// It is null at the end.
type rowsReply struct {
	Rows   []wireRow   `json:"rows"`
	Next   []byte      `json:"next"`
	Newest base.Offset `json:"newest"`
	// Reverse confirms descending order. Release 0.6.0 requires it.
	Reverse bool `json:"reverse,omitempty"`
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
	page, err := tb.pageOfLeader(ctx, p, rowsRequest{From: key, To: keyAfter(key), Most: 1, Decided: decided})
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

// page reads one page of rows from the local replica, which leads and has passed a read barrier.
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
	page.Reverse = req.Reverse
	bytes := 0
	for row, err := range v.Rows(stored, storetype.KeyRange{From: req.From, To: req.To, Reverse: req.Reverse}) {
		if err != nil {
			return page, err
		}
		if len(page.Rows) >= min(req.Most, rowsPage) || bytes >= rowsPageBytes {
			page.Next = row.Key
			if req.Reverse {
				page.Next = append(slices.Clip(row.Key), 0)
			}
			return page, nil
		}
		page.Rows = append(page.Rows, newWireRow(&row))
		bytes += len(row.Key) + len(row.Value)
		for _, h := range row.Headers {
			bytes += recordbatch.DecodedHeaderBytes + len(h.Key) + len(h.Value)
		}
	}
	return page, nil
}

// ledHere returns a partition that this node must lead, once all acknowledged writes are applied.
func (tb *Tables) ledHere(ctx context.Context, topic engine.TopicID, number int32) (*core.Partition, error) {
	t := tb.core.TopicByID(topic)
	if t == nil || t.Partition(number) == nil {
		return nil, &replication.CallError{Code: rpc.CodeRetry, Message: "topic is unknown to this node, or was deleted"}
	}
	p := t.Partition(number)
	if err := tb.core.Barrier(ctx, p.Shard); err != nil {
		return nil, &replication.CallError{Code: rpc.CodeRetry, Message: err.Error()}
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
		err = &replication.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return page, err
}
