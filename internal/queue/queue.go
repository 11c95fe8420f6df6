package queue

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// Errors of a Queue.
var (
	ErrCorrupt     = errors.New("share partition is corrupt")
	ErrStale       = errors.New("share partition was changed by another leader")
	ErrFencedEpoch = errors.New("share partition has a later epoch")
	ErrInvalidAck  = errors.New("invalid acknowledgement")
	ErrNotAcquired = errors.New("record is not acquired by the member")
	ErrHeld        = errors.New("record is acknowledged by an open transaction")
)

// A step is full once it has examined stepRecordsMax records or written stepBytesMax.
const (
	stepRecordsMax = 4096
	stepBytesMax   = 1 << 20
)

// Queue is a share partition as its leader sees it. It is not safe for concurrent use.
type Queue struct {
	storage Storage
	log     Log

	head
	stored     head    // as of the last End
	locks      []*lock // by ID
	acquired   int     // items in locks, except dead ones
	holds      []hold
	lists      [lists]list
	lines      map[[16]byte]line     // by key hash; all of them if there are numLines
	lockedKeys map[[16]byte]struct{} // the key hashes of the ordered items in locks
	copiesFrom base.Offset           // no copy is below it
	postponed  []postponedAck
	sweep      *sweep  // nil unless DeleteRecords is removing copies
	places     []place // reused by locate
	err        error   // the first failure, after which the Queue is unusable

	retries  retryIndex
	marks    unreadMarks
	canceled map[base.Offset]bool // the items with markCanceled

	tombstonesFrom  base.Offset // the first offset whose tombstone the queue needs; see beginPass
	missedTombstone bool        // see MissedTombstone

	nextSource int         // the source of records that is next
	refused    int         // see Refused
	seenEnd    base.Offset // the end of the log at seenAt; see orderedEnd
	seenAt     int64       // a Time.Wall

	// The current step.
	config      Config
	now         Time
	changes     changes
	cleared     bool
	newHolds    []Hold
	ready       []item // became available; End stores those that no request has acquired
	work, bytes int
	report      Report
	getCopy     func(key []byte) ([]byte, error) // set by withCopies
}

// Load reads a share partition, which need not exist. Its locks get their full duration from now on.
func Load(s Storage, log Log, c Config, now Time) (*Queue, error) {
	q := &Queue{storage: s, log: log, config: c, now: now, marks: unreadMarks{low: Never}}
	q.resetLists()
	// The head is read first, so a concurrent Write makes its sequence stale.
	h, err := decodeHead(q.get(HeadKey()))
	q.fail(err)
	q.head, q.stored = h, h
	q.scan(makeKey(kindLock), func(key, value []byte) bool {
		m, presence, items, err := decodeLock(value)
		q.fail(err)
		l := q.newLock(q.keyNumber(key), m, presence)
		for _, it := range items {
			q.addToLock(l, it)
		}
		l.updateFloor()
		q.loadStaged(l)
		return true
	})
	q.scan(makeKey(kindHold), q.loadHold)
	q.scan(makeKey(kindReceipt), q.loadHold)
	q.scan(makeKey(kindMark), q.loadMark)
	q.loadRetries()
	q.loadTombstonesFrom()
	if q.err != nil {
		return nil, q.failure()
	}
	return q, nil
}

// Begin starts a step. It follows retention, applies the outcome of ended transactions and ends expired locks.
func (q *Queue) Begin(c Config, now Time) {
	q.config, q.now = c, now
	q.work, q.bytes, q.report = 0, 0, Report{}
	if start, _ := q.log.Bounds(); q.exists {
		q.skipTo(start)
	}
	q.continueIndexing()
	q.continueSweep()
	q.settleHolds()
	q.applyPostponed()
	q.expire()
}

// Continues reports, after End, that Acknowledge, EndLocks or DeleteRecords needs another step, which
// Begin does the work of. Their results must not be reported until then, and a Load forgets that work.
func (q *Queue) Continues() bool {
	return len(q.postponed) > 0 || q.sweep != nil || q.marks.low < q.cursor || q.NextExpiry() <= q.now.Steady
}

// Full reports whether further requests should wait for the next step.
func (q *Queue) Full() bool {
	return q.work >= stepRecordsMax || q.bytes >= stepBytesMax || q.err != nil
}

// End ends a step. It returns ErrStale, ErrCorrupt, or an error of the Storage or the Log; all results
// of the step are then void.
func (q *Queue) End() (Write, Report, error) {
	for _, it := range q.ready {
		q.push(availableList, q.sequence, it)
	}
	q.endLists()
	q.endLocks()
	q.endMarks()
	if q.err != nil {
		return Write{}, Report{}, q.failure()
	}
	w := Write{Sequence: uint64(q.sequence), Clear: q.cleared, Holds: q.newHolds}
	if len(q.changes.index) > 0 || q.cleared || q.head != q.stored {
		q.sequence++
		q.endRetries()
		q.set(HeadKey(), q.head.encode())
		w.Ops = q.changes.take()
	}
	if q.numLines == 0 {
		q.lines = nil // a map does not shrink
	}
	q.stored, q.ready, q.newHolds, q.cleared = q.head, nil, nil, false
	return w, q.report, nil
}

// Exists reports whether the share partition has been created and not deleted.
func (q *Queue) Exists() bool { return q.exists }

// Epoch returns the epoch of the last Create, Reset or Delete.
func (q *Queue) Epoch() int64 { return q.epoch }

// HasSuspects reports whether a suspect waits for a Request that allows one.
func (q *Queue) HasSuspects() bool { return q.lengths[suspectList] > 0 && !q.config.Paused }

// HasDead reports whether a dead record waits for AcquireDead.
func (q *Queue) HasDead() bool { return q.lengths[deadList] > 0 }

// Create starts a share partition at an offset, unless it exists. It returns ErrFencedEpoch if an
// earlier Create, Reset or Delete had a higher epoch. Epochs and offsets must not be negative.
func (q *Queue) Create(epoch int64, start base.Offset) error {
	if !q.exists || epoch < q.epoch {
		return q.Reset(epoch, start)
	}
	q.epoch = epoch
	return nil
}

// Reset forgets all unfinished and dead records and continues at an offset. It returns ErrFencedEpoch,
// or ErrHeld while a transaction is open.
func (q *Queue) Reset(epoch int64, start base.Offset) error {
	if epoch < q.epoch {
		return fmt.Errorf("%w: %d, not %d", ErrFencedEpoch, q.epoch, epoch)
	}
	if len(q.holds) > 0 {
		return ErrHeld
	}
	q.head = head{sequence: q.sequence, lastID: q.lastID, epoch: epoch, exists: true, cursor: start}
	q.locks, q.acquired, q.ready, q.cleared = nil, 0, nil, true
	q.changes, q.lines, q.lockedKeys, q.postponed, q.sweep = changes{}, nil, nil, nil, nil
	q.retries, q.marks, q.canceled = retryIndex{}, unreadMarks{low: Never}, nil
	q.tombstonesFrom = noTombstonesFrom
	q.resetLists()
	return nil
}

// Delete removes a share partition, except for its epoch and sequence. Its errors are those of Reset.
func (q *Queue) Delete(epoch int64) error {
	if err := q.Reset(epoch, 0); err != nil {
		return err
	}
	q.exists = false
	return nil
}

// Discard returns the Write that deletes a corrupt share partition, regardless of its holds. It returns
// ErrFencedEpoch only if the head is readable. With epoch 0 the stored epoch stays.
func Discard(s Storage, epoch int64, now Time) (Write, error) {
	value, unreadable := s.Get(HeadKey())
	h, malformed := decodeHead(value)
	if unreadable != nil || malformed != nil {
		h = unknownHead(now)
	}
	if epoch != 0 && epoch < h.epoch {
		return Write{}, fmt.Errorf("%w: %d, not %d", ErrFencedEpoch, h.epoch, epoch)
	}
	h = head{sequence: h.sequence + 1, lastID: h.lastID, epoch: max(epoch, h.epoch)}
	return Write{Sequence: AnySequence, Clear: true, Ops: []Op{{HeadKey(), h.encode()}}}, nil
}

// Restart returns the Write that starts a share partition at an offset after its state was lost. Its epoch fences no change.
func Restart(start base.Offset, now Time) Write {
	h := unknownHead(now)
	h.exists, h.cursor, h.floor = true, start, start
	return Write{Sequence: AnySequence, Clear: true, Ops: []Op{{HeadKey(), h.encode()}}}
}

// unknownHead stands in for a head that is lost. No counter has grown this fast, so late writes and acknowledgements match nothing.
func unknownHead(now Time) head {
	n := min(max(now.Wall, 1), 1<<45) << 16
	return head{sequence: n, lastID: n}
}

// Info describes a share partition. The counts are of records.
type Info struct {
	Epoch int64
	// Start is the first offset that is unfinished, or dead and not yet moved.
	Start base.Offset
	// End is the end of Log.Bounds.
	End base.Offset
	// Unread is the number of offsets before End that have not been read from the log, or 0 if they have no record.
	Unread int64
	// Available includes suspects. Delayed includes records in backoff, and due ones that no request
	// has reached. InLines wait for an earlier record with their key.
	Acquired, Available, Delayed, InLines, Dead int64
	// Retrying and Scheduled divide Delayed by whether a record has had an attempt. Both are 0 if that is unknown.
	Retrying, Scheduled int64
	// Skipped is the part of Unread that was canceled.
	Skipped int64
}

// Lag returns the number of unread offsets and unfinished records.
func (i Info) Lag() int64 {
	return i.Unread - i.Skipped + i.Acquired + i.Available + i.Delayed + i.InLines
}

// Describe describes the share partition. Call it between steps, once the last Write is stored.
func (q *Queue) Describe() (Info, error) {
	start, end := q.log.Bounds()
	i := Info{Epoch: q.epoch, Start: max(q.floor, start), End: end, Unread: q.unread(max(q.cursor, start), end),
		Acquired: int64(q.acquired), Available: q.lengths[availableList] + q.lengths[suspectList],
		Delayed: q.lengths[delayedList], InLines: q.inLines, Dead: q.lengths[deadList] - int64(q.acquired)}
	for _, l := range q.locks {
		i.Dead += int64(len(l.items))
		i.Acquired -= boolNumber(l.witness() != nil)
	}
	for offset := range q.canceled {
		if l, _ := q.lockOf(offset); l != nil {
			i.Acquired--
		} else if i.InLines > 0 {
			i.InLines--
		}
	}
	i.Skipped = min(i.Unread, q.marks.skips)
	if !q.Indexing() {
		i.Retrying, i.Scheduled = q.retries.count, i.Delayed-q.retries.count
	}
	i.Start = min(i.Start, max(q.firstCopy(), q.deletedBefore))
	if q.err != nil {
		return Info{}, q.failure()
	}
	return i, nil
}

// unread returns Info.Unread. In a cluster, a transaction with a hold leaves a marker in the partition,
// which must not make an idle queue look like one with a backlog. Unreadable offsets count.
func (q *Queue) unread(from, end base.Offset) int64 {
	if from >= end {
		return 0
	}
	if next, err := q.log.Read(from, func(*Record) bool { return false }); err == nil && next >= end {
		return 0
	}
	return int64(end - from)
}

// skipTo moves the cursor past records that were removed from the log.
func (q *Queue) skipTo(start base.Offset) {
	if q.cursor >= start {
		return
	}
	logStart, _ := q.log.Bounds()
	onlyMarkers := q.log.RecordsFrom() <= q.cursor && start <= logStart
	if !onlyMarkers {
		q.report.removed(q.cursor, start-1)
	}
	q.cursor = start
}

func (q *Queue) resetLists() {
	for i := range q.lists {
		q.lists[i] = list{from: makeKey(kindAvailable + byte(i))}
	}
}

func (q *Queue) fail(err error) {
	if q.err == nil {
		q.err = err
	}
}

// failure returns the Queue's error. A deposed leader reads keys that its successor has changed, which
// is not corruption.
func (q *Queue) failure() error {
	if !errors.Is(q.err, ErrCorrupt) {
		return q.err
	}
	value, err := q.storage.Get(HeadKey())
	if err != nil {
		return err
	}
	if h, err := decodeHead(value); err == nil && h.sequence != q.stored.sequence {
		return ErrStale
	}
	return q.err
}
