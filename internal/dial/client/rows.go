package client

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// rows is a view on the server, which the first read opens. If the session ends, the reads continue in a new view, and the
// attempt is discarded like after a conflict. An error would reach the program's function, which might act on it.
type rows struct {
	c       *Client
	ctx     context.Context
	current bool
	stale   bool          // for StaleRows, until the server turns out not to support it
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
	return &rows{c: c, ctx: ctx, current: current}, nil
}

// StaleRows implements engine.Committer.
func (c *Client) StaleRows(ctx context.Context) (engine.Rows, error) {
	return &rows{c: c, ctx: ctx, current: true, stale: true}, nil
}

// ReadTx implements engine.Committer. The server does the waiting.
func (c *Client) ReadTx(ctx context.Context, _ engine.Waiter) engine.ReadTx {
	return &rows{c: c, ctx: ctx}
}

func (v *rows) Begin() (engine.Rows, error) {
	v.attempt, v.epoch, v.torn = v.attempt+1, 0, false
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

func (v *rows) read(in engine.Partition, q protocol.ReadRequest) (r protocol.ReadReply, _ error) {
	q.In, q.Current, q.Attempt = in.(*partition).ref, v.current, v.attempt
	for {
		view := cmp.Or(v.view, &session.Call{})
		q.View = view.ID
		op := protocol.Read
		if v.stale {
			op = protocol.ReadStale
		}
		p, err := start(v.ctx, v.c, op, view.Epoch, q)
		if err == nil {
			r, err = p.wait(v.ctx)
		}
		switch {
		case session.Ended(err):
			v.view, v.torn = nil, v.epoch != 0
			continue
		case err == nil:
			p.Reply = nil // the call lives as long as the view
			v.view, v.epoch = cmp.Or(v.view, p.Call), cmp.Or(v.epoch, p.Epoch)
			if err := v.c.catchUp(v.ctx); err != nil {
				return protocol.ReadReply{}, err
			}
		case v.view == nil && p.Call != nil: // it may keep a view
			p.CancelLater()
		}
		return r, v.c.explain(v.ctx, err, in)
	}
}

func (v *rows) Row(p engine.Partition, key []byte) (storetype.Row, bool, error) {
	r, err := v.read(p, protocol.ReadRequest{Kind: protocol.ReadRow, Keys: storetype.KeyRange{From: key}})
	if len(r.Rows) == 0 {
		return storetype.Row{Offset: base.NoOffset}, false, err
	}
	return r.Rows[0], true, err
}

// Rows starts with a small page, because many scans end after a few rows. It yields copies, so that a retained row
// does not keep its whole page in memory.
func (v *rows) Rows(p engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	return func(yield func(storetype.Row, error) bool) {
		for q := (protocol.ReadRequest{Kind: protocol.ReadRows, Keys: keys, RowsMax: 64}); ; q.RowsMax = min(8*q.RowsMax, 4096) {
			r, err := v.read(p, q)
			if err != nil {
				yield(storetype.Row{}, err)
				return
			}
			if n := len(r.Rows); n > 0 && keys.Reverse {
				q.Keys.To = append([]byte{}, r.Rows[n-1].Key...)
			} else if n > 0 {
				q.Keys.From = append(slices.Clone(r.Rows[n-1].Key), 0)
			}
			if slices.ContainsFunc(r.Rows, func(row storetype.Row) bool { return !yield(row.Clone(), nil) }) || !r.More {
				return
			}
		}
	}
}

func (v *rows) Newest(p engine.Partition) (base.Offset, error) {
	r, err := v.read(p, protocol.ReadRequest{Kind: protocol.ReadNewest})
	return r.Last.Newest, err
}

func (v *rows) ReadAll(p engine.Partition) error {
	if v.attempt == 0 || !v.c.LocksReads() { // only a cluster validates the reads of a read-only transaction
		return nil
	}
	_, err := v.read(p, protocol.ReadRequest{Kind: protocol.ReadAll})
	return err
}

func (v *rows) LastRecord(p engine.Partition, expected base.Offset) (storetype.LastRecord, error) {
	r, err := v.read(p, protocol.ReadRequest{Kind: protocol.ReadLast, Expected: expected})
	return r.Last, err
}
