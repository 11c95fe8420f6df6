package queue

// Backlog examines up to dueMax delayed items, and unreadBytesMax of the log in unreadReadsMax reads, each
// of which may find only markers.
const (
	dueMax         = 10_000
	unreadBytesMax = 1 << 20
	unreadReadsMax = 16
)

// Backlog describes the records that a request could acquire now.
type Backlog struct {
	// Due is the part of Info.Delayed whose time has come, up to dueMax.
	Due int64
	// DueRetrying is the part of Due that belongs to Info.Retrying.
	DueRetrying int64
	// Since is the Time.Wall since which the oldest of the records has waited, or -1 if there is none.
	// A delayed item waits from its due time, and any other record from its timestamp or its
	// NotBeforeHeader, whichever is later.
	Since int64
}

func (b *Backlog) waitsSince(ms int64) {
	if ms >= 0 && (b.Since < 0 || ms < b.Since) {
		b.Since = ms
	}
}

// Backlog returns the Backlog. It assumes that timestamps ascend in the log and in each list. Call it
// like Describe.
func (q *Queue) Backlog() (Backlog, error) {
	b := Backlog{Since: -1}
	if q.NextDue() <= q.now.Wall {
		q.scan(q.lists[delayedList].from, func(key, value []byte) bool {
			due := q.keyNumber(key)
			if due <= q.now.Wall {
				it, err := decodeItem(value)
				q.fail(err)
				b.Due, b.DueRetrying = b.Due+1, b.DueRetrying+boolNumber(it.deliveries > 0)
				b.waitsSince(due)
			}
			return due <= q.now.Wall && b.Due < dueMax
		})
	}
	for _, l := range []int{availableList, suspectList} {
		if q.lengths[l] == 0 {
			continue
		}
		q.scan(q.lists[l].from, func(_, value []byte) bool {
			it, err := decodeItem(value)
			q.fail(err)
			r := q.copyOf(it.offset)
			due, _ := r.routing(&q.config)
			b.waitsSince(r.readyAt(due))
			return false
		})
	}
	if q.err != nil {
		return Backlog{}, q.failure()
	}
	return b, q.addUnread(&b)
}

// addUnread reads the log up to the first record that is not delayed. If that is too far, the last record
// that it examines stands for the rest.
func (q *Queue) addUnread(b *Backlog) error {
	start, end := q.log.Bounds()
	found, bytes, last := false, 0, int64(-1)
	for at, reads := max(q.cursor, start), 1; at < end; reads++ {
		next, err := q.log.Read(at, func(r *Record) bool {
			due, wanted := q.route(r)
			if wanted && due <= q.now.Wall {
				b.waitsSince(r.readyAt(due))
			}
			found, bytes, last = wanted && due <= 0, bytes+r.Size(), r.Timestamp
			return !found && bytes < unreadBytesMax
		})
		switch {
		case err != nil || found || next >= end:
			return err
		case bytes >= unreadBytesMax || reads == unreadReadsMax:
			b.waitsSince(last)
			return nil
		}
		at = next
	}
	return nil
}

// readyAt returns when a record with a due time could first be delivered, or -1 if that is unknown.
func (r *Record) readyAt(due int64) int64 {
	if due > 0 {
		return max(due, r.Timestamp)
	}
	return r.Timestamp
}
