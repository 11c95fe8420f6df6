package queue

import (
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// Hold describes a new hold to the store.
type Hold struct {
	ID    int64
	Owner Owner
}

// Owner identifies the Kafka transaction of a hold.
type Owner struct {
	ProducerID int64
	Epoch      int16
}

// NoOwner returns the Owner of a hold whose commit names it by its ID. Write.Holds omits such a hold, and a new
// leader must abort it.
func NoOwner() Owner { return Owner{ProducerID: -1} }

// EndedBy reports whether a marker of the owner's producer is that of its transaction. After a quorum loss,
// a transaction may never get its marker. A later one must not commit its holds.
func (o Owner) EndedBy(markerEpoch int16) bool { return int(o.Epoch)+1 >= int(markerEpoch) }

// hold lists the records that an open transaction acknowledges.
type hold struct {
	id     int64
	places []place
}

// Hold keeps acquired records in their locks until the transaction of owner ends, and accepts them if
// it commits. It returns the ID of the hold, or the errors of Acknowledge. Every type must be Accept.
func (q *Queue) Hold(m Member, owner Owner, acks ...Ack) (id int64, err error) {
	if len(acks) == 0 || slices.ContainsFunc(acks, func(a Ack) bool { return a.Type != Accept }) {
		return 0, fmt.Errorf("%w: a transaction must accept its records", ErrInvalidAck)
	}
	places, err := q.locate(m, acks)
	if err != nil {
		return 0, err
	}
	value := newValue()
	for _, p := range places {
		p.lock.items[p.lock.find(p.offset)].held = true
		value = appendNumbers(value, p.lock.id, int64(p.offset))
	}
	q.lastID++
	q.set(HoldKey(q.lastID), value)
	q.holds = append(q.holds, hold{q.lastID, slices.Clone(places)})
	if owner != NoOwner() {
		q.newHolds = append(q.newHolds, Hold{q.lastID, owner})
	}
	return q.lastID, nil
}

// FirstHeld returns the offset of the first record in the value of a HoldKey.
func FirstHeld(value []byte) (base.Offset, error) {
	d := newDecoder(value)
	_, offset := d.number(), d.number()
	for d.Len() > 0 {
		d.number()
	}
	return base.Offset(offset), d.end("hold")
}

// loadHold reads a hold or a receipt. The locks must be loaded.
func (q *Queue) loadHold(key, value []byte) bool {
	h := hold{id: q.keyNumber(key)}
	if slices.ContainsFunc(q.holds, func(other hold) bool { return other.id == h.id }) {
		return true // committed between the scans of holds and receipts
	}
	d := newDecoder(value)
	for d.Len() > 0 {
		p := place{lock: q.lockByID(d.number()), offset: base.Offset(d.number())}
		if i := p.lock.find(p.offset); i < 0 || p.lock.items[i].held {
			d.Fail("invalid field")
		} else {
			p.lock.items[i].held = true
			h.places = append(h.places, p)
		}
	}
	q.fail(d.end("hold"))
	q.holds = append(q.holds, h)
	return true
}

// settleHolds applies the outcome of the transactions that have ended.
func (q *Queue) settleHolds() {
	q.holds = slices.DeleteFunc(q.holds, func(h hold) bool {
		// In this order: a commit between the two reads must not look like an abort.
		if q.get(HoldKey(h.id)) != nil {
			return false
		}
		committed := q.get(ReceiptKey(h.id)) != nil
		if committed {
			q.set(ReceiptKey(h.id), nil)
		}
		for _, p := range h.places {
			i := p.lock.find(p.offset)
			p.lock.items[i].held = false
			if committed {
				q.apply(p.lock, i, &Ack{Type: Accept})
			}
		}
		return true
	})
}
