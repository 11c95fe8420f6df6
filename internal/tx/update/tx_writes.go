package update

import (
	"iter"
	"maps"
	"strconv"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Produce adds n records, or none after an error. They are passed one by one, so that the root package need not
// copy a slice of its own type.
func (tx *Tx) Produce(n int, record func(i int) *engine.Record) error {
	for i := 0; i < n && tx.guards.used.Load(); i++ {
		if err := tx.checkWriteBack(record(i)); err != nil {
			return err
		}
	}
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	tx.noteCombinable()
	before := tx.buf.Len()
	for i := range n {
		if err := tx.buf.Add(tx.ctx, record(i)); err != nil {
			tx.buf.Undo(before)
			return tx.fail(err)
		}
	}
	return nil
}

// ProduceTo adds a record to a given partition. An error does not count as a failed method.
func (tx *Tx) ProduceTo(r *engine.Record, partition int32) error {
	return tx.buf.AddTo(tx.ctx, r, partition)
}

// PutInternal is ProduceOwn for one row. A nil value deletes it.
func (tx *Tx) PutInternal(t *table.Table, key, value []byte) error {
	return tx.ProduceOwn(t, engine.Record{Topic: t.Topic.Name, Key: key, Value: value})
}

// ProduceOwn writes to an internal table, that of an aggregate or one with streams, which the other methods reject.
func (tx *Tx) ProduceOwn(t *table.Table, rs ...engine.Record) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	tx.noteCombinable()
	return tx.fail(tx.buf.AddOwn(t.Topic.ProducerView(), rs))
}

// Len returns the number of records that the transaction has added.
func (tx *Tx) Len() int { return tx.buf.Len() - tx.first }

// Positions yields where the records were stored. The transaction must have committed.
func (tx *Tx) Positions() iter.Seq[txbuf.Position] { return tx.buf.Positions() }

// Mark adds the offsets of records that g has delivered. owner is the Runner of g's Log.
func (tx *Tx) Mark(g *member.Member, owner *Runner, rs []engine.Record) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	switch {
	case g == nil:
		return &engine.ConfigError{Property: "g", Value: "nil", Rule: "must be the member that returned the records"}
	case owner != tx.runner:
		return &engine.ConfigError{Property: "g", Value: g.Group(), Rule: "must belong to the same Log as the transaction"}
	case tx.member != nil && tx.member != g:
		return &engine.ConfigError{Property: "g", Value: g.Group(), Rule: "must be the transaction's only member, but it already has offsets of another member, in group " +
			strconv.Quote(tx.member.Group()) + "; Process marks its records itself"}
	}
	if err := g.Err(); err != nil {
		return err
	}
	marks := make(map[*member.Partition]member.Mark, len(rs))
	for i := range rs {
		o, m, err := g.MarkOf(&rs[i])
		if err != nil {
			return err
		}
		if m.Next > max(marks[o].Next, tx.marks[o].Next) {
			marks[o] = m
		}
	}
	if tx.marks == nil {
		tx.marks = marks
	}
	maps.Copy(tx.marks, marks)
	tx.member = g
	tx.scope.follow(g)
	return nil
}

// Ack adds the acknowledgements of n jobs. After an error, the transaction cannot commit.
func (tx *Tx) Ack(n int, job func(i int) Job) error {
	if err := tx.enterWrite(); err != nil {
		return err
	}
	defer tx.use.Unlock()
	for i := range n {
		if err := job(i).CheckHeld(tx.runner); err != nil {
			tx.interrupted = tx.fail(err) // the other effects must not commit without the acknowledgement
			return tx.interrupted
		}
	}
	for i := range n {
		tx.jobs = append(tx.jobs, job(i))
	}
	return nil
}

// Accept adds the acknowledgements of records that were acquired without a worker.
func (tx *Tx) Accept(acks engine.Acks) { tx.acks = append(tx.acks, acks) }
