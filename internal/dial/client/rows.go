package client

import (
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/remoterows"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// rows is a view on the server, which the first read opens. If the session ends, the reads continue in a new view, and the
// attempt is discarded like after a conflict. An error would reach the program's function, which might act on it.
type rows struct {
	remoterows.View
	c       *Client
	ctx     context.Context
	current bool
	stale   bool          // for StaleRows
	attempt int           // of a read-only transaction; otherwise 0
	view    *session.Call // keeps the server's view, or is nil
	epoch   uint64        // of the attempt's first read, or 0
	torn    bool          // the attempt has read in several sessions
}

var (
	_ engine.Rows          = (*rows)(nil)
	_ engine.ReadTx        = (*rows)(nil)
	_ engine.ValidatedRows = (*rows)(nil)
)

// Rows implements engine.Committer.
func (c *Client) Rows(ctx context.Context, current bool) (engine.Rows, error) {
	return c.newRows(rows{ctx: ctx, current: current}), nil
}

// StaleRows implements engine.Committer.
func (c *Client) StaleRows(ctx context.Context) (engine.Rows, error) {
	return c.newRows(rows{ctx: ctx, current: true, stale: true}), nil
}

// ReadTx implements engine.Committer. The server does the waiting.
func (c *Client) ReadTx(ctx context.Context, _ engine.Waiter) engine.ReadTx {
	return c.newRows(rows{ctx: ctx})
}

func (c *Client) newRows(v rows) *rows {
	v.c, v.Fetch = c, v.fetch
	return &v
}

func (v *rows) Begin() (engine.Rows, error) {
	v.attempt, v.epoch, v.torn = v.attempt+1, 0, false
	v.View = remoterows.View{Fetch: v.fetch}
	return v, nil
}

func (v *rows) Validate() error {
	switch {
	case v.torn:
		return engine.ErrSnapshotLost
	case v.epoch == 0, !v.c.LocksReads(): // a standalone Log has one snapshot
		return nil
	}
	p, err := start(v.ctx, v.c, protocol.Validate, v.epoch, v.view.ID)
	if err == nil {
		_, err = p.wait(v.ctx)
	}
	if session.Ended(err) {
		return engine.ErrSnapshotLost
	}
	return err
}

func (v *rows) End() {
	if v.view != nil {
		v.view.CancelLater()
		v.view = nil
	}
}

func (v *rows) Close() error {
	if v.attempt == 0 { // the next attempt of a read-only transaction uses what the server has learned
		v.End()
	}
	return nil
}

// AsOf returns the session of the reads, to which Commit is limited.
func (v *rows) AsOf() uint64 { return v.epoch }

// Durable fails a Table.Scan that has lost its snapshot. The server sends only durable rows.
func (v *rows) Durable() error {
	if v.torn && v.attempt == 0 {
		return engine.ErrSnapshotLost
	}
	return nil
}

// fetch is the remoterows.Fetch of the view.
func (v *rows) fetch(reads []engine.Read, rowsMax int) ([]*remoterows.Page, error) {
	requests := make([]protocol.ReadRequest, len(reads))
	for i, r := range reads {
		requests[i] = protocol.ReadRequest{Kind: r.Kind, In: r.In.(*partition).ref, Keys: r.Keys, RowsMax: rowsMax}
	}
	replies, err := v.read(reads[0].In, requests)
	if err != nil {
		return nil, err
	}
	pages := make([]*remoterows.Page, min(len(replies), len(reads)))
	for i := range pages {
		pages[i] = &remoterows.Page{Rows: replies[i].Rows, More: replies[i].More, Newest: replies[i].Last.Newest}
	}
	return pages, nil
}

// read returns the replies to the first requests, at least one. in is the partition of the first.
func (v *rows) read(in engine.Partition, requests []protocol.ReadRequest) ([]protocol.ReadReply, error) {
	first := &requests[0]
	first.Current, first.Attempt = v.current, v.attempt
	for {
		view := cmp.Or(v.view, &session.Call{})
		first.View = view.ID
		call, replies, err := v.send(view.Epoch, requests)
		switch {
		case session.Ended(err):
			v.view, v.torn = nil, v.epoch != 0
			continue
		case err == nil:
			call.Reply = nil // the call lives as long as the view
			v.view, v.epoch = cmp.Or(v.view, call), cmp.Or(v.epoch, call.Epoch)
			return replies, v.c.catchUp(v.ctx)
		case v.view == nil && call != nil: // it may keep a view
			call.CancelLater()
		}
		return nil, v.c.explain(v.ctx, err, in)
	}
}

// send makes the call for the requests.
func (v *rows) send(epoch uint64, requests []protocol.ReadRequest) (_ *session.Call, replies []protocol.ReadReply, _ error) {
	if len(requests) > 1 {
		p, err := start(v.ctx, v.c, protocol.ReadMany, epoch, protocol.ReadManyRequest{Reads: requests, Stale: v.stale})
		if err == nil {
			replies, err = p.wait(v.ctx)
		}
		if err == nil && len(replies) == 0 {
			err = errors.New("leat: invalid reply: the server has made no read")
		}
		return p.Call, replies, err
	}
	op := protocol.Read
	if v.stale {
		op = protocol.ReadStale
	}
	p, err := start(v.ctx, v.c, op, epoch, requests[0])
	if err != nil {
		return nil, nil, err
	}
	reply, err := p.wait(v.ctx)
	return p.Call, []protocol.ReadReply{reply}, err
}

func (v *rows) ReadAll(parts []engine.Partition) error {
	if v.attempt == 0 || !v.c.LocksReads() { // only a cluster validates the reads of a read-only transaction
		return nil
	}
	var reads []engine.Read
	for _, p := range parts {
		reads = append(reads, engine.Read{Kind: engine.ReadAll, In: p})
	}
	for len(reads) > 0 {
		done, err := v.fetch(reads[:min(len(reads), remoterows.BatchReadsMax)], 0)
		if err != nil {
			return err
		}
		reads = reads[len(done):]
	}
	return nil
}

func (v *rows) LastRecord(p engine.Partition, expected base.Offset) (storetype.LastRecord, error) {
	replies, err := v.read(p, []protocol.ReadRequest{{Kind: engine.ReadLast, In: p.(*partition).ref, Expected: expected}})
	if err != nil {
		return storetype.LastRecord{}, err
	}
	return replies[0].Last, nil
}
