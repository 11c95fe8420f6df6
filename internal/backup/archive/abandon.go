package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/store/db"
)

// A log object that was begun on a faster link may never cross. Any of its attempts may still succeed, so the writer abandons
// it by creating an empty object under its name. Only one of the two can exist. If that is the empty one, the commits follow
// in smaller objects. One commit cannot be divided: the log then has a gap, and a snapshot uploads the data in parts.

// An object is abandoned after it has failed abandonAttempts times, and for abandonTime.
const abandonAttempts, abandonTime = 2, 2 * objectTime

// abandonedMax is how often in a row a commit is abandoned before a gap. Each time, the bucket has accepted the empty object.
const abandonedMax = 5

var errCommitTooLarge = errors.New("the link breaks before a large commit is uploaded")

// tapState is Tap.State, in which a commit that was given up counts as a pause.
func (b *Backup) tapState() db.TapState {
	s := b.tap.State()
	if b.gaveUp.Load() {
		s.Paused = cmp.Or(s.Paused, errCommitTooLarge)
	}
	return s
}

// discardLocked removes the captured commits up to a number.
func (b *Backup) discardLocked(upTo db.CommitNumber) {
	for more := true; more; {
		more = len(b.takeLocked(upTo, b.objectBytes())) > 0
	}
	b.buf = nil
}

// span is the commits in Backup.buf[from:to], which fit the smallest log object.
type span struct {
	db.Taken
	from, to int
}

// takeLocked fills buf with space for a header, and commits up to about limit bytes.
func (b *Backup) takeLocked(upTo db.CommitNumber, limit int) (spans []span) {
	b.buf = append(b.buf[:0], make([]byte, headerBytesMax)...)
	for last := b.run.shipped; last < upTo && len(b.buf) < limit; {
		from := len(b.buf)
		buf, taken, err := b.tap.Take(b.buf, upTo, min(from+thinObjectBytes, limit))
		b.buf = buf
		if err != nil || taken.Last == taken.After {
			break // the Tap has paused, and tells why
		}
		spans, last = append(spans, span{taken, from, len(buf)}), taken.Last
	}
	return spans
}

// spansWithin returns how many spans fit limit bytes. The first always does.
func spansWithin(spans []span, limit int) (n int) {
	for n < len(spans) && (n == 0 || spans[n].to-spans[0].from <= limit) {
		n++
	}
	return n
}

// createOrAbandon creates a log object from data, or else from empty, unless that is nil. It reports which one exists.
// Unless the object is divisible, only attempts that break in transit count.
func (w *writer) createOrAbandon(ctx context.Context, name string, data, empty []byte, divisible bool) (abandoned bool, err error) {
	began, attempts := time.Now(), 0
	err = w.retry(ctx, func() error {
		if empty == nil || attempts < abandonAttempts || time.Since(began) < abandonTime {
			body := bucket.NewSentReader(bytes.NewReader(data))
			err := createFrom(ctx, w.Bucket, name, data, body)
			if divisible || body.Broke(int64(len(data))) {
				attempts++
			}
			return objectError(name, err)
		}
		err := create(ctx, w.Bucket, name, empty)
		abandoned = err == nil
		if errors.Is(err, errTaken) {
			start := data[:min(len(data), headerBytesMax)] // has the nonce, and the checksum of the commits
			err = checkStored(ctx, w.Bucket, name, start, len(start))
		}
		return objectError(name, err)
	})
	return abandoned, err
}
