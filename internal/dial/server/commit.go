package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// turnsMax limits a session's places in the queue for contended rows. Beyond it, transactions back off instead.
const turnsMax = 256

const (
	// commitBytesMax limits a commit with its decompressed records, which the store writes in one piece.
	commitBytesMax = 2 * engine.ClusterBatchBytesMax
	// decompressedBytesMax limits those records in all running commits, apart from decompressedBytesFree of each.
	decompressedBytesMax, decompressedBytesFree = 2 * commitBytesMax, 16 << 10
)

func (s *Server) handleTransactions() {
	onPartition(s, protocol.Get, aclRead, getWith(engine.Partition.Row))
	onPartition(s, protocol.GetStale, aclRead, getWith(engine.Partition.StaleRow))
	handle(s, protocol.Read, func(c *call, q *protocol.ReadRequest) (protocol.ReadReply, error) { return c.read(q, false) })
	handle(s, protocol.ReadStale, func(c *call, q *protocol.ReadRequest) (protocol.ReadReply, error) { return c.read(q, true) })
	handle(s, protocol.ReadMany, (*call).readMany)
	handle(s, protocol.Validate, (*call).validate)
	handle(s, protocol.TakeTurn, (*call).keepTurn)
	handle(s, protocol.Commit, (*call).commit)
}

// getWith returns a handler that looks up one row.
func getWith(get func(engine.Partition, context.Context, []byte) (storetype.Row, bool, error)) func(*call, *catalog.Partition, []byte) (*storetype.Row, error) {
	return func(c *call, p *catalog.Partition, key []byte) (*storetype.Row, error) {
		row, ok, err := get(p.At, c.Ctx, key)
		if !ok {
			return nil, err
		}
		return &row, err
	}
}

func (c *call) keepTurn(q *protocol.TurnRequest) (bool, error) {
	r := turn.Request{Lease: q.Lease, Calls: q.Calls}
	for _, s := range q.Claim {
		acl := aclRead
		if s.Arg.Write {
			acl = aclWrite
		}
		p, err := c.partition(acl, s.In)
		if err != nil {
			return false, err
		}
		r.Claim = append(r.Claim, turn.Span{Partition: p.At.ID(), From: s.Arg.From, To: s.Arg.To, Write: s.Arg.Write})
	}
	release, ok := c.takeTurn(r, true)
	if ok {
		c.Keep(true, release)
	}
	return ok, nil
}

// takeTurn waits for a turn, which ends with its lease or its connection at the latest. If the client knows of the turn, it orders its own
// transactions; otherwise they must wait like those of other sessions.
func (c *call) takeTurn(r turn.Request, known bool) (release func(), ok bool) {
	r.Claim = r.Claim.Merge(nil)
	record := func(held turn.Claim, present bool) int {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.turns[c] = held
		if !present {
			delete(c.turns, c)
		}
		return len(c.turns)
	}
	c.mu.Lock()
	connection := c.connection
	c.mu.Unlock()
	var end func()
	if record(nil, true) <= turnsMax {
		// However many turns clients have queued, they thus delay a later one by two leases at most. On slow disks,
		// that limit would cost a client its place before each turn.
		ctx, cancel := context.WithTimeout(c.Ctx, c.Engine.Stretch(turn.LeaseMax))
		stop := context.AfterFunc(connection, cancel)
		end, ok = c.Updates.TakeTurn(ctx, r)
		stop()
		cancel()
	}
	if !known {
		r.Claim = nil
	}
	record(r.Claim, ok)
	if !ok {
		return nil, false
	}
	endTurn := sync.OnceFunc(func() {
		record(nil, false)
		end()
	})
	stop := context.AfterFunc(connection, endTurn)
	return func() {
		stop()
		endTurn()
	}, true
}

// transaction is a validated commit.
type transaction struct {
	batches      []*engine.Append
	tables       []*engine.Append // those of batches that write rows
	seen         engine.Seen      // AsOf stays 0, because it lets the store skip validation
	partitions   map[use]*catalog.Partition
	decompressed int // the bytes of the records in compressed batches
}

// use is one role of a partition in a transaction.
type use struct {
	protocol.Ref
	role string
}

func (c *call) commit(q *protocol.CommitRequest) (results []protocol.Stored, err error) {
	tx := transaction{seen: engine.Seen{CallerRetries: q.CallerRetries || q.Merged > 0}, partitions: make(map[use]*catalog.Partition)}
	tx.seen.Began = time.Now().Add(-max(q.Elapsed, 0))
	for _, step := range []func(*transaction, *protocol.CommitRequest) error{c.addWrites, c.addReads, c.addAcks, c.checkCommit} {
		if err := step(&tx, q); err != nil {
			return nil, err
		}
	}
	if n := int64(tx.decompressed - decompressedBytesFree); n > 0 {
		if err := c.decompressed.Acquire(c.Ctx, n); err != nil {
			return nil, err
		}
		defer c.decompressed.Release(n)
	}
	if q.Merged > 0 && q.Offsets == nil && c.mergeable(&tx) {
		var rest engine.Remainder
		rest, err = c.Engine.CommitMerged(c.Ctx, tx.batches, tx.seen, min(q.Merged, len(c.Frame.Bytes)))
		if rest != nil {
			err = rest(c.Session()) // for the callers that have not left
		}
	} else {
		err = c.Engine.Commit(c.Ctx, tx.batches, tx.seen, q.Offsets)
	}
	if late := detach.Abandoned(c.Updates.NoteAbandoned(tx.batches, err)); late != nil {
		<-late // it has the request's memory, and the client's later transactions must follow it
	}
	for i := 0; err == nil && i < len(tx.batches); i++ {
		results = append(results, storedOf(tx.batches[i]))
	}
	return results, err
}

func (c *call) addWrites(tx *transaction, q *protocol.CommitRequest) error {
	fits := func() bool { return len(c.Frame.Bytes)+tx.decompressed <= commitBytesMax }
	for i := 0; i < len(q.Batches) && fits(); i++ {
		b := q.Batches[i]
		a, p, err := c.prepare(b.In, bytes.Clone(b.Arg), q) // the tail cache would keep the whole frame
		if err != nil {
			return err
		}
		if a.Header.ProducerID != recordbatch.NoProducerID || tx.partitions[use{b.In, "batch"}] != nil {
			return malformed("a commit has one batch for a partition, without a producer id")
		}
		tx.batches, tx.partitions[use{b.In, "batch"}] = append(tx.batches, a), p
		if p.Topic.Config().Table {
			tx.tables = append(tx.tables, a)
		}
		if a.Header.Codec() != recordbatch.None {
			n, err := c.Conn.DecompressedBytes(c.Ctx, &a.Append)
			if err != nil {
				return err
			}
			tx.decompressed += n
		} else {
			tx.decompressed += max(len(a.Batch)-len(b.Arg), 0) // by the topic's compression.type
		}
	}
	if !fits() {
		return fmt.Errorf("%w: the transaction and the keys that it has read have more than %d bytes", produce.ErrRecordTooLarge, commitBytesMax)
	}
	return nil
}

// isByAggregate reports whether a commit has the fence of an aggregate's writer, which reads only its position. A Log rejects
// the program's own writes to an aggregate, unless it has outdated metadata.
func (c *call) isByAggregate(q *protocol.CommitRequest) bool {
	if q == nil || len(q.Rows) != 1 {
		return false
	}
	t := c.Topics.Catalog.ByID(q.Rows[0].In.Topic)
	return t != nil && strings.HasSuffix(t.Name, aggregatestate.PositionsSuffix)
}

// readable returns a partition that a transaction has read. Only rows may name one repeatedly.
func (c *call) readable(tx *transaction, u use) (engine.Partition, error) {
	if p := tx.partitions[u]; p != nil && u.role == "row" {
		return p.At, nil
	} else if p != nil {
		return nil, malformed("a commit repeats a condition for partition %d", u.Partition)
	}
	p, err := c.partition(aclRead, u.Ref)
	if err != nil {
		return nil, err
	}
	if (u.role == "row" || u.role == "range") && !p.Topic.Config().Table {
		return nil, p.MapError(storetype.ErrNoRows)
	}
	if _, err := p.Local(); err != nil && !errors.Is(err, engine.ErrNoReplica) { // the engine expects it to be open
		return nil, err
	}
	tx.partitions[u] = p
	return p.At, catalog.RejectInternal(p.Topic.Name, "cannot be part of a client's transaction")
}

func (c *call) addReads(tx *transaction, q *protocol.CommitRequest) error {
	lowest := base.NoOffset
	for _, r := range q.Rows {
		in, err := c.readable(tx, use{r.In, "row"})
		if err != nil {
			return err
		}
		tx.seen.Rows, lowest = append(tx.seen.Rows, engine.RowSeen{In: in, Key: r.Arg.Key, Offset: r.Arg.Offset}), min(lowest, r.Arg.Offset, r.Arg.Offset+1)
	}
	for _, r := range q.Ranges {
		in, err := c.readable(tx, use{r.In, "range"})
		if err != nil {
			return err
		}
		r.Arg.Keys = storetype.MergeKeyRanges(r.Arg.Keys)
		tx.seen.Ranges, lowest = append(tx.seen.Ranges, engine.RangeSeen{In: in, RangeCondition: r.Arg}), min(lowest, r.Arg.Newest, r.Arg.Newest+1)
	}
	for _, r := range q.Lasts {
		in, err := c.readable(tx, use{r.In, "last"})
		if err != nil {
			return err
		}
		if r.Arg.Offset > r.Arg.Newest { // the replicas could not decode it
			return malformed("a commit expects a record beyond the end of partition %d", r.In.Partition)
		}
		tx.seen.Lasts = append(tx.seen.Lasts, engine.LastSeen{In: in, LastRecord: r.Arg})
		lowest = min(lowest, r.Arg.Offset, r.Arg.Offset+1, r.Arg.Newest, r.Arg.Newest+1)
	}
	if lowest < base.NoOffset { // the replicas could not decode it, or the next offset overflows
		return malformed("a commit has a condition with an invalid offset")
	}
	return nil
}

func (c *call) addAcks(tx *transaction, q *protocol.CommitRequest) error {
	for _, a := range q.Acks {
		if err := cmp.Or(c.needGroup(aclRead, a.Arg.Group), checkAcks(a.Arg.List)); err != nil {
			return err
		}
		member := c.worker(a.Arg.Worker)
		in, err := c.readable(tx, use{a.In, member.ID + a.Arg.Group})
		if err != nil {
			return err
		}
		if len(a.Arg.List) == 0 || slices.ContainsFunc(a.Arg.List, func(a queue.Ack) bool { return a.Type != queue.Accept }) {
			return malformed("a commit can only accept jobs")
		}
		tx.seen.Acks = append(tx.seen.Acks, engine.Acks{In: in, Group: a.Arg.Group, Member: member, List: a.Arg.List})
	}
	return nil
}

// checkCommit numbers and authorizes the offsets, and keeps the transaction from overtaking the turn of another one.
func (c *call) checkCommit(tx *transaction, q *protocol.CommitRequest) error {
	if q.Offsets != nil {
		q.Offsets.Sequence = c.ID()
		if _, err := c.committer(q.Offsets.Group, q.Offsets.Offsets); err != nil { // the engine expects a running coordinator
			return err
		}
	}
	if tx.seen.CallerRetries || tx.seen.HasReads() {
		if err := c.Updates.CheckClaim(func() turn.Claim { return c.unheldClaim(tx) }); err != nil {
			return err
		}
	}
	return cmp.Or(c.Ctx.Err(), c.Engine.CheckCommit(c.Ctx))
}

// unheldClaim returns the rows of a transaction, or none if the session has a turn in one of its partitions. The client
// orders its own transactions.
func (c *call) unheldClaim(tx *transaction) (claim turn.Claim) {
	if c.hasTurn(tx) {
		return nil
	}
	for _, r := range tx.seen.Rows {
		claim = append(claim, turn.Row(r.In.ID(), r.Key, false))
	}
	var it recordbatch.Iterator
	for _, a := range tx.tables {
		if a.Header.Codec() != recordbatch.None || a.Header.NumRecords > 1024 || it.Reset(a.Batch, nil) != nil { // not worth decoding
			claim = append(claim, turn.Span{Partition: a.To.ID(), Write: true})
			continue
		}
		for it.Next() {
			claim = append(claim, turn.Row(a.To.ID(), it.Record().Key, true))
		}
	}
	return claim.Merge(nil) // it is compared with every turn, under a lock
}

func (c *call) hasTurn(tx *transaction) bool {
	used := make(map[base.PartitionID]bool)
	for _, p := range tx.partitions {
		used[p.At.ID()] = true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, held := range c.turns {
		if slices.ContainsFunc(held, func(s turn.Span) bool { return used[s.Partition] }) {
			return true
		}
	}
	return false
}

// mergeable reports whether a transaction meets the conditions of engine.MergeCommitter.
func (s *Server) mergeable(tx *transaction) bool {
	domains := make(map[uint64]bool)
	for _, p := range tx.partitions {
		domain, ok := s.Engine.MergeDomain(p.At)
		domains[domain] = true
		if !ok {
			return false
		}
	}
	return len(domains) == 1 && len(tx.seen.Ranges)+len(tx.seen.Lasts) == 0 && len(tx.seen.Acks) <= 1 && len(tx.batches)+len(tx.seen.Acks) > 0
}
