package queue

import (
	"strings"

	"github.com/leatlog/leat/internal/base"
)

// item is the state of an unfinished record.
type item struct {
	offset     base.Offset
	deliveries int
	losses     int
	flags      int64
	hash       [16]byte // of the key, with flagOrdered
	lastError  string
	held       bool // a hold or a postponedAck names it, or it is staged; not stored
}

const (
	flagCopied  = 1 << iota
	flagOrdered // it must pass through its key's line
	flagInLine  // it waits in the line, or is the record that the line waits for
	flagDead
	flagError // only when encoded: lastError follows
)

const (
	// errorBytesMax limits the stored text of an item's last error.
	errorBytesMax = 256
	// errorStartBytes is how much of a longer error's start is kept, and errorCut replaces its middle.
	errorStartBytes = 96
	errorCut        = " … "
	// lossesMax is the number of losses at which an embedded member's record is dead. Each may have
	// been a crash of the whole process.
	lossesMax = 5
)

func (it *item) setError(text string) {
	if text != "" {
		it.lastError = TruncateError(text)
	}
}

// TruncateError returns a copy of what a job or a dead letter keeps of an error's text. A long text loses its middle,
// because a wrapped error starts with the operation and ends with the cause.
func TruncateError(text string) string {
	if len(text) > errorBytesMax {
		text = text[:errorStartBytes] + errorCut + text[len(text)-(errorBytesMax-errorStartBytes-len(errorCut)):]
	}
	return strings.Clone(strings.ToValidUTF8(text, ""))
}

func (it *item) appendTo(b []byte, previous base.Offset) []byte {
	flags := it.flags
	if it.lastError != "" {
		flags |= flagError
	}
	b = appendNumbers(b, int64(it.offset-previous), int64(it.deliveries), int64(it.losses), flags)
	if flags&flagOrdered != 0 {
		b = appendBytes(b, it.hash[:])
	}
	if flags&flagError != 0 {
		b = appendBytes(b, []byte(it.lastError))
	}
	return b
}

func (it *item) encode() []byte { return it.appendTo(newValue(), 0) }

func (d *decoder) item(previous base.Offset) (it item) {
	it.offset = previous + base.Offset(d.Varint())
	it.deliveries, it.losses, it.flags = int(d.number()), int(d.number()), d.number()
	if it.offset < 0 || it.flags >= flagError<<1 {
		d.Fail("invalid field")
	}
	if it.flags&flagOrdered != 0 {
		hash := d.bytes()
		if len(hash) != len(it.hash) {
			d.Fail("invalid field")
		}
		copy(it.hash[:], hash)
	}
	if it.flags&flagError != 0 {
		it.lastError = string(d.bytes())
	}
	it.flags &^= flagError
	return it
}

func decodeItem(value []byte) (item, error) {
	d := newDecoder(value)
	it := d.item(0)
	return it, d.end("item")
}

// finish forgets an item that is in no lock or list.
func (q *Queue) finish(it item) {
	if it.flags&flagCopied != 0 {
		q.set(copyKey(it.offset), nil)
	}
	if q.canceled[it.offset] {
		delete(q.canceled, it.offset)
		q.set(markKey(it.offset), nil)
	}
	q.leaveLine(&it)
}

// retry makes an item that has left its lock deliverable after a delay.
func (q *Queue) retry(it item, delay int64) {
	if !q.keepCopy(&it) {
		return
	}
	q.keepLine(&it)
	if delay > 0 {
		q.push(delayedList, q.now.Wall+min(delay, Never-max(q.now.Wall, 0)), it)
	} else {
		q.ready = append(q.ready, it)
	}
}

// retryOrKill is retry, but kills an item at the delivery limit.
func (q *Queue) retryOrKill(it item, delay int64) {
	if it.deliveries >= q.config.DeliveryLimit {
		q.kill(it, DeliveryLimit)
	} else {
		q.retry(it, delay)
	}
}

// kill makes an item that is in no lock or list dead, or drops it.
func (q *Queue) kill(it item, cause Cause) {
	if !q.config.DeadLetters {
		q.report.died(&it, cause, true)
		q.finish(it)
	} else if q.keepCopy(&it) {
		q.report.died(&it, cause, false)
		q.leaveLine(&it)
		it.flags = flagCopied | flagDead
		q.push(deadList, q.sequence, it)
	}
}

// keepCopy is ensureCopy, but finishes an item whose record is gone.
func (q *Queue) keepCopy(it *item) bool {
	if q.ensureCopy(it) {
		return true
	}
	q.report.removed(it.offset, it.offset)
	q.finish(*it)
	return false
}
