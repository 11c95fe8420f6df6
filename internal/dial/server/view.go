package server

import (
	"bytes"
	"cmp"
	"time"

	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/turn"
)

const (
	// pageBytes is the size from which a page of rows ends, and rowBytes what a row or a header counts besides its data.
	pageBytes, rowBytes = 256 << 10, 96
	// notedBytesMax is what a cluster's read-only transaction remembers about its reads in one partition, at most.
	notedBytesMax = 256 << 10
)

// view is the server's side of a client's engine.Rows or engine.ReadTx.
type view struct {
	resource
	rows engine.Rows // nil until the attempt's first read

	// These are for a read-only transaction.
	tx      engine.ReadTx
	attempt int
	began   time.Time  // of the last attempt
	claim   turn.Claim // of all attempts
	noted   map[*catalog.Partition]int
}

var _ engine.Waiter = (*view)(nil)

// AwaitRetry implements engine.Waiter.
func (v *view) AwaitRetry(tries int) error { return v.owner.Engine.AwaitRetry(v.owner.Ctx, tries) }

// TakeTurn implements engine.Waiter.
func (v *view) TakeTurn() (release func(), _ error) {
	if release, ok := v.owner.takeTurn(turn.Request{Claim: v.claim, Lease: turn.Lease(time.Since(v.began))}, false); ok {
		return release, nil
	}
	return func() {}, v.AwaitRetry(1)
}

func (v *view) endAttempt() {
	if v.rows == nil {
		return
	}
	if err := v.rows.Close(); err != nil {
		v.owner.Logger.Warn("closing a table snapshot failed", "err", err)
	}
	v.rows = nil
}

func (c *call) newView(readTx bool) error {
	v := new(view)
	err := v.keep(c, v, func() {
		v.endAttempt()
		if v.tx != nil {
			v.tx.End()
		}
	})
	if err == nil && readTx {
		v.tx = c.Engine.ReadTx(c.Ctx, v)
	}
	return err
}

// openTables does for all tables what Log.Table does for one: a snapshot lacks the rows of partitions that are opened
// after it, and the client does not say which it will read.
func (s *Server) openTables() {
	version := s.Topics.Catalog.Version()
	if version == s.opened.Load() {
		return
	}
	for _, t := range s.Topics.Catalog.All() {
		if t.Config().Table {
			for _, p := range t.Partitions() {
				_, _ = p.Local() // a read of the partition has the same error
			}
		}
	}
	s.opened.Store(version)
}

func (c *call) read(q *protocol.ReadRequest, stale bool) (r protocol.ReadReply, err error) {
	if q.View == 0 && c.Kept(0) == nil { // unless the call runs again
		if err := c.newView(q.Attempt != 0); err != nil {
			return r, err
		}
	}
	v, err := acquire[*view](c, q.View)
	if err != nil {
		return r, err
	}
	defer v.done()
	p, err := c.partition(aclRead, q.In)
	if err == nil {
		err = v.prepare(p, q, stale)
	}
	if err != nil {
		return r, err
	}
	switch q.Kind {
	case protocol.ReadRow:
		row, ok, failed := v.rows.Row(p.At, q.Keys.From)
		err = failed
		if ok {
			r.Rows = []storetype.Row{row}
		}
	case protocol.ReadRows:
		if err = c.Reserve(pageBytes); err == nil {
			err = v.readPage(&r, p, q)
		}
	case protocol.ReadNewest:
		r.Last.Newest, err = v.rows.Newest(p.At)
	case protocol.ReadLast:
		r.Last, err = v.rows.LastRecord(p.At, q.Expected)
	case protocol.ReadAll:
		if validated, ok := v.rows.(engine.ValidatedRows); ok {
			err = validated.ReadAll(p.At)
		}
	default:
		err = malformed("read of kind %d", q.Kind)
	}
	// A client outlives a crash of the server, so it must see nothing that a crash can undo.
	if err = cmp.Or(err, v.rows.Durable()); err != nil {
		return protocol.ReadReply{}, err
	}
	return r, nil
}

// prepare starts the attempt of a read if necessary, and accounts for what a cluster remembers about the read.
func (v *view) prepare(p *catalog.Partition, q *protocol.ReadRequest, stale bool) (err error) {
	c := v.owner
	if q.Attempt != v.attempt {
		v.endAttempt()
	}
	v.attempt = q.Attempt
	if v.rows == nil {
		c.openTables()
		switch {
		case v.tx != nil:
			v.rows, err = v.tx.Begin()
			v.began = time.Now()
		case stale:
			v.rows, err = c.Engine.StaleRows(c.Ctx)
		default:
			v.rows, err = c.Engine.Rows(c.Ctx, q.Current)
		}
	}
	if err != nil || v.tx == nil || !c.Engine.LocksReads() || q.Kind == protocol.ReadNewest {
		return err
	}
	q.Keys.From, q.Keys.To = bytes.Clone(q.Keys.From), bytes.Clone(q.Keys.To) // they outlive the frame
	span := turn.Span{Partition: p.At.ID(), From: q.Keys.From, To: q.Keys.To}
	if q.Kind == protocol.ReadRow {
		span = turn.Row(p.At.ID(), q.Keys.From, false)
	}
	if v.noted == nil {
		v.noted = make(map[*catalog.Partition]int)
	}
	if v.noted[p] >= notedBytesMax {
		return nil
	}
	size := rowBytes + len(span.From) + len(span.To)
	if err := c.Charge(2 * size); err != nil {
		return err
	}
	v.noted[p] += size
	if v.noted[p] >= notedBytesMax {
		span.From, span.To = nil, nil
	}
	v.claim = append(v.claim, span)
	return nil
}

func (v *view) readPage(r *protocol.ReadReply, p *catalog.Partition, q *protocol.ReadRequest) error {
	size := 0
	for row, err := range v.rows.Rows(p.At, q.Keys) {
		if err != nil {
			return err
		}
		r.Rows, size = append(r.Rows, row), size+rowBytes*(1+len(row.Headers))+recordbatch.RecordSizeMax(row.Key, row.Value, row.Headers)
		r.More = len(r.Rows) >= q.RowsMax || size >= pageBytes
		if r.More {
			break
		}
	}
	return nil
}

func (c *call) validate(id *uint64) (none, error) {
	v, err := acquire[*view](c, *id)
	if err != nil {
		return none{}, err
	}
	defer v.done()
	if v.tx == nil || v.rows == nil {
		return none{}, malformed("view %d has no attempt to validate", *id)
	}
	defer v.endAttempt()
	return none{}, v.tx.Validate()
}
