package server

import (
	"bytes"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/remoterows"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/tx/turn"
)

const (
	// pageBytes is the size from which a page of rows ends, and rowBytes what a row or a header counts besides its data.
	pageBytes, rowBytes = 256 << 10, 96
	// replyBytes is the size from which a reply takes no further read.
	replyBytes = 4 * pageBytes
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
	noted   map[engine.Partition]int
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

func (c *call) read(q *protocol.ReadRequest, stale bool) (protocol.ReadReply, error) {
	replies, err := c.readMany(&protocol.ReadManyRequest{Reads: []protocol.ReadRequest{*q}, Stale: stale})
	if err != nil {
		return protocol.ReadReply{}, err
	}
	return replies[0], nil
}

func (c *call) readMany(q *protocol.ReadManyRequest) (replies []protocol.ReadReply, err error) {
	if n := len(q.Reads); n == 0 || n > remoterows.BatchReadsMax {
		return nil, malformed("request has %d reads, and the limits are 1 and %d", n, remoterows.BatchReadsMax)
	}
	first := &q.Reads[0]
	if first.View == 0 && c.Kept(0) == nil { // unless the call runs again
		if err := c.newView(first.Attempt != 0); err != nil {
			return nil, err
		}
	}
	v, err := acquire[*view](c, first.View)
	if err != nil {
		return nil, err
	}
	defer v.done()
	reads := make([]engine.Read, len(q.Reads))
	for i, r := range q.Reads {
		p, err := c.partition(aclRead, r.In)
		if err != nil {
			return nil, err
		}
		reads[i] = engine.Read{Kind: r.Kind, In: p.At, Keys: r.Keys}
	}
	if err := v.begin(first, q.Stale); err != nil {
		return nil, err
	}
	if len(reads) > 1 || first.Kind == engine.ReadRows {
		if err := c.Reserve(min(len(reads)*pageBytes, replyBytes)); err != nil {
			return nil, err
		}
	}
	for i, size := 0, 0; i < len(reads) && size < replyBytes; i++ {
		r, err := v.read(reads[i], reads[i+1:], &q.Reads[i], &size)
		if err != nil && i == 0 {
			return nil, err
		} else if err != nil {
			break
		}
		replies = append(replies, r)
	}
	// A client outlives a crash of the server, so it must see nothing that a crash can undo.
	if err := v.rows.Durable(); err != nil {
		return nil, err
	}
	return replies, nil
}

// read makes one read, and adds the size of its rows to size.
func (v *view) read(next engine.Read, following []engine.Read, q *protocol.ReadRequest, size *int) (r protocol.ReadReply, err error) {
	err = v.note(&next)
	if err == nil && len(following) > 0 && next.Kind <= engine.ReadNewest {
		err = v.rows.Prefetch(next, slices.Values(following))
	}
	if err != nil {
		return r, err
	}
	add := func(row storetype.Row) {
		r.Rows = append(r.Rows, row)
		*size += rowBytes*(1+len(row.Headers)) + recordbatch.RecordSizeMax(row.Key, row.Value, row.Headers)
	}
	switch next.Kind {
	case engine.ReadRow:
		row, ok, err := v.rows.Row(next.In, next.Keys.From)
		if ok {
			add(row)
		}
		return r, err
	case engine.ReadRows:
		end := *size + pageBytes
		for row, err := range v.rows.Rows(next.In, next.Keys) {
			if err != nil {
				return r, err
			}
			add(row)
			if r.More = len(r.Rows) >= q.RowsMax || *size >= end; r.More {
				break
			}
		}
	case engine.ReadNewest:
		r.Last.Newest, err = v.rows.Newest(next.In)
	case engine.ReadLast:
		r.Last, err = v.rows.LastRecord(next.In, q.Expected)
	case engine.ReadAll:
		if validated, ok := v.rows.(engine.ValidatedRows); ok {
			err = validated.ReadAll([]engine.Partition{next.In})
		}
	default:
		err = malformed("read of kind %d", next.Kind)
	}
	return r, err
}

// begin starts the attempt of a read if necessary.
func (v *view) begin(q *protocol.ReadRequest, stale bool) (err error) {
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
	return err
}

// note accounts for what a cluster's read-only transaction remembers about a read.
func (v *view) note(r *engine.Read) error {
	c, p := v.owner, r.In
	if v.tx == nil || !c.Engine.LocksReads() || r.Kind == engine.ReadNewest {
		return nil
	}
	r.Keys.From, r.Keys.To = bytes.Clone(r.Keys.From), bytes.Clone(r.Keys.To) // they outlive the frame
	span := turn.Span{Partition: p.ID(), From: r.Keys.From, To: r.Keys.To}
	if r.Kind == engine.ReadRow {
		span = turn.Row(p.ID(), r.Keys.From, false)
	}
	if v.noted == nil {
		v.noted = make(map[engine.Partition]int)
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
