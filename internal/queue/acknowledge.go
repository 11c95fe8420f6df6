package queue

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// AckType is the outcome of a delivery.
type AckType int8

// The first four types have their numbers in Kafka's protocol.
const (
	// Accept finishes a record.
	Accept AckType = iota + 1
	// Release delivers a record again after the group's backoff. At the delivery limit it is dead.
	Release
	// Reject makes a record dead.
	Reject
	// Renew restarts the lock of a record, and so of the records that were acquired with it.
	Renew
	// ReleaseAfter is Release with Ack.DelayMillis in place of the backoff.
	ReleaseAfter
	// Return delivers a record again after Ack.DelayMillis, and does not count the delivery.
	Return
	// Lose is the outcome of an expired lock: a Release without backoff that counts as a loss.
	Lose
)

// Ack acknowledges the records at offsets First to Last, inclusive.
type Ack struct {
	First, Last base.Offset
	// Lock is the Delivery.Lock of the records. With 0, any lock of the member matches, including that
	// of a later delivery.
	Lock        int64
	Type        AckType
	DelayMillis int64
	// Error, unless empty, replaces the records' last error.
	Error string
}

// place locates an acquired record.
type place struct {
	lock   *lock
	offset base.Offset
	ack    int // index of the Ack that names it
}

// Acknowledge applies all of a member's acknowledgements or, if it returns an error, none. It returns
// ErrInvalidAck unless they ascend without overlap, ErrNotAcquired, or ErrHeld. Records whose copies do
// not fit in this step follow in the next ones; see Continues.
func (q *Queue) Acknowledge(m Member, acks ...Ack) error {
	for i := range acks {
		if t := acks[i].Type; t < Accept || t > Lose {
			return fmt.Errorf("%w: type %d", ErrInvalidAck, t)
		}
	}
	places, err := q.locate(m, acks)
	if err != nil {
		return err
	}
	for _, p := range places {
		i, a := p.lock.find(p.offset), &acks[p.ack]
		if it := &p.lock.items[i]; q.bytes >= stepBytesMax && it.flags&flagCopied == 0 && a.Type != Accept && a.Type != Renew {
			it.held = true
			q.postponed = append(q.postponed, postponedAck{p, *a})
		} else {
			q.apply(p.lock, i, a)
		}
	}
	return nil
}

// postponedAck is the outcome of a record that stays in its lock until a step has room for its copy.
type postponedAck struct {
	place
	Ack
}

func (q *Queue) applyPostponed() {
	for len(q.postponed) > 0 && !q.Full() {
		p := &q.postponed[0]
		i := p.lock.find(p.offset)
		p.lock.items[i].held = false
		q.apply(p.lock, i, &p.Ack)
		q.postponed = q.postponed[1:]
		if len(q.postponed) == 0 {
			q.postponed = nil
		}
	}
}

// locate finds the records of acknowledgements. The result is valid until the next call. A held record
// may only be renewed.
func (q *Queue) locate(m Member, acks []Ack) ([]place, error) {
	q.places = q.places[:0]
	for n := range acks {
		a := &acks[n]
		if a.First < 0 || a.Last < a.First || n > 0 && a.First <= acks[n-1].Last {
			return nil, fmt.Errorf("%w: offsets %d to %d are out of order", ErrInvalidAck, a.First, a.Last)
		}
		locks, missing := q.locks, uint64(a.Last-a.First)+1
		if a.Lock != 0 {
			if l := q.lockByID(a.Lock); l != nil {
				locks = []*lock{l}
			} else {
				locks = nil
			}
		}
		for _, l := range locks {
			if l.high < a.First || l.low > a.Last || l.member != m {
				continue
			}
			for i := 0; i < len(l.items) && missing > 0; i++ {
				it := &l.items[i]
				if it.offset < a.First || it.offset > a.Last {
					continue
				}
				if it.held && a.Type != Renew {
					return nil, fmt.Errorf("%w: offset %d", ErrHeld, it.offset)
				}
				q.places = append(q.places, place{l, it.offset, n})
				missing--
			}
		}
		if missing > 0 {
			return nil, fmt.Errorf("%w: offsets %d to %d", ErrNotAcquired, a.First, a.Last)
		}
	}
	return q.places, nil
}

// apply applies an acknowledgement to one item of a lock.
func (q *Queue) apply(l *lock, i int, a *Ack) {
	if a.Type == Renew {
		l.deadline, l.endsAs = q.now.Steady+q.config.LockMillis, Lose
		return
	}
	it := q.removeFromLock(l, i)
	if it.isWitness() {
		q.endStaged(l, a.Type == Accept)
		return
	}
	if q.canceled[it.offset] {
		q.finish(it)
		return
	}
	if it.flags&flagDead != 0 { // its counts and error describe its last delivery
		if a.Type == Accept || a.Type == Reject {
			q.finish(it)
		} else {
			q.push(deadList, q.sequence, it)
		}
		return
	}
	it.setError(a.Error)
	switch a.Type {
	case Accept:
		q.report.Accepted++
		q.finish(it)
	case Release:
		q.report.Released++
		q.retryOrKill(it, q.config.Backoff(it.offset, it.deliveries))
	case ReleaseAfter:
		q.report.Released++
		q.retryOrKill(it, a.DelayMillis)
	case Reject:
		q.kill(it, Rejected)
	case Return:
		it.deliveries--
		q.retry(it, a.DelayMillis)
	default:
		q.report.lost(it.offset)
		it.losses++
		if a.Error == "" {
			it.lastError = "acquisition lock expired, or its member stopped"
			if it.losses > 1 {
				it.lastError += fmt.Sprintf(", in %d attempts: the job may be crashing or stalling its process", it.losses)
			}
		}
		if l.member.Embedded && it.losses >= lossesMax {
			q.kill(it, LossLimit)
		} else {
			q.retryOrKill(it, 0)
		}
	}
}
