package updates

import (
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/remoterows"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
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
	// leaders reads the other partitions, and newest has the last offset of each at its first read.
	leaders remoterows.View
	newest  map[*core.Partition]base.Offset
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
	r := &rows{tables: tb, ctx: ctx, current: current, views: make(map[base.ShardID]*store.RowView), newest: make(map[*core.Partition]base.Offset)}
	r.leaders.Fetch = r.fetch
	return r
}

// viewFor returns the local replica and its view, or nil if the leader must be read. The choice
// holds for the whole shard until Close, so that no read is older than an earlier Newest.
func (r *rows) viewFor(p *core.Partition) (*store.RowView, *store.Partition) {
	return r.viewIf(p, r.readsLocally)
}

// viewIf is viewFor with the function that makes the choice.
func (r *rows) viewIf(p *core.Partition, local func(*core.Partition) bool) (*store.RowView, *store.Partition) {
	if _, chosen := r.views[p.Shard]; !chosen {
		r.choose([]*core.Partition{p}, local)
	}
	stored := p.Here()
	if _, remote := r.newest[p]; remote || stored == nil {
		return nil, nil
	}
	return r.views[p.Shard], stored
}

// choose makes the choice for the shards of some partitions, unless they have one. They catch up concurrently, and share
// one snapshot.
func (r *rows) choose(parts []*core.Partition, local func(*core.Partition) bool) {
	var open []*core.Partition
	for _, p := range parts {
		if _, chosen := r.views[p.Shard]; !chosen {
			r.views[p.Shard], open = nil, append(open, p)
		}
	}
	isLocal := make([]bool, len(open))
	fanout.Each(len(open), func(i int) { isLocal[i] = local(open[i]) })
	snapshot := sync.OnceValue(r.tables.core.Store.RowView)
	for i, p := range open {
		if isLocal[i] {
			r.views[p.Shard] = snapshot()
		}
	}
}

// Prefetch implements engine.Rows.
func (r *rows) Prefetch(next engine.Read, following iter.Seq[engine.Read]) error {
	p, local := core.PartitionOf(next.In), r.readsLocally
	if next.Kind == engine.ReadNewest {
		local = r.scansLocally
	}
	mayWait := r.current || r.stale
	if _, chosen := r.views[p.Shard]; !chosen && mayWait {
		parts := []*core.Partition{p}
		for read := range following {
			parts = append(parts, core.PartitionOf(read.In))
		}
		r.choose(parts, local)
	}
	needsLeader := func(read engine.Read) bool {
		p := core.PartitionOf(read.In)
		v, _ := r.viewIf(p, local)
		_, known := r.newest[p]
		return v == nil && !(known && read.Kind == engine.ReadNewest)
	}
	if !needsLeader(next) {
		return nil
	}
	return r.leaders.Prefetch(next, func(yield func(engine.Read) bool) {
		for read := range following {
			if needsLeader(read) && !yield(read) {
				return
			}
		}
	})
}

// prefetchWait is how long the result of a needed read waits for those of other partitions.
const prefetchWait = 500 * time.Millisecond

// fetch is the remoterows.Fetch of r.leaders. It makes one request for each partition, concurrently. Only the first is
// certain to be needed, so another partition without a leader must not hold it up.
func (r *rows) fetch(reads []engine.Read, rowsMax int) ([]*remoterows.Page, error) {
	var parts []engine.Partition
	indexes := make(map[engine.Partition][]int) // in reads
	for i, read := range reads {
		if indexes[read.In] == nil {
			parts = append(parts, read.In)
		}
		indexes[read.In] = append(indexes[read.In], i)
	}
	pages, errs := make([]*remoterows.Page, len(reads)), make([]error, len(parts))
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	var giveUp *time.Timer
	fanout.Each(len(parts), func(n int) {
		own := indexes[parts[n]]
		req := rowsRequest{pageRequest: newPageRequest(reads[own[0]], rowsMax), Decided: r.decided && reads[own[0]].Kind == engine.ReadNewest}
		for _, i := range own[1:] {
			req.Also = append(req.Also, newPageRequest(reads[i], rowsMax))
		}
		ctx := ctx
		if n == 0 {
			ctx = r.ctx // which may have the default timeout
		}
		reply, err := r.tables.pageOfLeader(ctx, core.PartitionOf(parts[n]), req)
		if n == 0 {
			giveUp = time.AfterFunc(prefetchWait, cancel)
		}
		if errs[n] = err; err != nil {
			return
		}
		for k, page := range append([]wirePage{reply.wirePage}, reply.Also...)[:min(1+len(reply.Also), len(own))] {
			pages[own[k]] = page.page(reply.Newest)
		}
	})
	giveUp.Stop()
	for _, in := range parts {
		p, first := core.PartitionOf(in), pages[indexes[in][0]]
		if _, known := r.newest[p]; !known && first != nil {
			r.newest[p] = first.Newest
		}
	}
	return pages, errs[0]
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
	return r.leaders.Row(in, key)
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
	return r.leaders.Newest(in)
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
		r.leaders.Rows(in, keys)(yield)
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
