package queue

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

const (
	// spareOffsets and an ID are the offset of a redriven record that cannot have its own. No log gets that far, and
	// JavaScript's numbers do.
	spareOffsets base.Offset = 8e15
	// witnessOffsets and the ID of a lock are the offset of its witness.
	witnessOffsets base.Offset = 1 << 62
	// stagedMillis is how long staged records wait for their transaction.
	stagedMillis = 30_000
)

func (it *item) isWitness() bool { return it.offset >= witnessOffsets }

// witness returns the witness of a lock with staged records, or nil.
func (l *lock) witness() *item {
	if n := len(l.items) - 1; n >= 0 && l.items[n].isWitness() {
		return &l.items[n]
	}
	return nil
}

// stage applies a Stage.
func (q *Queue) stage(a *Action) Outcome {
	for i := range a.Records {
		l, n := q.lockOf(a.Records[i].Offset)
		switch {
		case l == nil:
		case l.witness() != nil && !l.witness().held: // of an attempt that has failed, or of a request that is served twice
			q.apply(l, len(l.items)-1, &Ack{Type: Return})
		case l.items[n].held && a.Patient: // the commit that has moved the record may have reached the dead letter topic first
			return Outcome{State: Dead, Again: true}
		}
	}
	o := Outcome{State: Dead, Applied: true}
	for records := range slices.Chunk(a.Records, lockRecordsMax-1) {
		q.lastID++
		l := q.newLock(q.lastID, a.Member, Presence{})
		l.deadline = q.now.Steady + stagedMillis
		for i := range records {
			r := &records[i]
			it := item{offset: q.freeOffset(r.Offset), deliveries: 1, held: true}
			if q.config.OrderByKey && r.Key != nil {
				it.flags, it.hash = flagOrdered, q.keyHash(r.Key)
			}
			q.copyRecord(&it, r)
			q.addToLock(l, it)
		}
		witness := witnessOffsets + base.Offset(l.id)
		q.addToLock(l, item{offset: witness, deliveries: 1})
		o.Acks = append(o.Acks, Ack{First: witness, Last: witness, Lock: l.id, Type: Accept})
	}
	return o
}

// freeOffset returns the offset of a redriven record. That is its own, unless DeleteRecords has deleted it, or another
// delivery has it or will get it, as after a Reset or in a recreated topic.
func (q *Queue) freeOffset(own base.Offset) base.Offset {
	passed := q.deletedBefore <= own && own < q.cursor
	if l, _ := q.lockOf(own); passed && l == nil && q.get(copyKey(own)) == nil {
		return own
	}
	q.lastID++
	return spareOffsets + base.Offset(q.lastID)
}

// loadStaged ends a loaded lock with staged records as soon as no transaction holds its witness. The redrive repeats them.
func (q *Queue) loadStaged(l *lock) {
	if l.witness() != nil {
		l.deadline = q.now.Steady
		for i := range len(l.items) - 1 {
			l.items[i].held = true
		}
	}
}

// endStaged makes the records of a lock due now, or forgets them, after their witness has left it.
func (q *Queue) endStaged(l *lock, committed bool) {
	for len(l.items) > 0 {
		it := q.removeFromLock(l, 0)
		if committed && !q.canceled[it.offset] {
			it.deliveries = 0
			q.push(delayedList, max(q.now.Wall, 0), it)
		} else {
			q.finish(it)
		}
	}
}
