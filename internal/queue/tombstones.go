package queue

import "github.com/leatlog/leat/internal/base"

// noTombstonesFrom is Queue.tombstonesFrom until the first read of a compacted partition.
const noTombstonesFrom = -1

func (q *Queue) loadTombstonesFrom() {
	q.tombstonesFrom = noTombstonesFrom
	if value := q.get(makeKey(kindTombstones)); value != nil {
		d := newDecoder(value)
		q.tombstonesFrom = base.Offset(d.number())
		q.fail(d.end("first needed tombstone"))
	}
}

// beginPass records which tombstones the queue needs, if it is about to read its first records or those at the log
// start offset. The tombstones that compaction has seen by then have no older value left that the queue could deliver.
func (q *Queue) beginPass(start base.Offset) {
	if q.tombstonesFrom != noTombstonesFrom && q.cursor > start {
		return
	}
	compactedTo, _, compacts := q.log.Compaction()
	if compacts && compactedTo > q.tombstonesFrom {
		q.tombstonesFrom = compactedTo
		q.set(makeKey(kindTombstones), newValue(int64(compactedTo)))
	}
}

// missesTombstone reports whether the offsets [from, to), in which a read has found no record, may have had a
// tombstone that the queue needs.
func (q *Queue) missesTombstone(from, to base.Offset) bool {
	if from >= to {
		return false
	}
	if start, _ := q.log.Bounds(); to <= start { // a trim has removed them during the step
		return false
	}
	_, intactFrom, compacts := q.log.Compaction()
	return compacts && max(from, q.tombstonesFrom) < intactFrom
}

// MissedTombstone reports whether the last Acquire has stopped at the cursor, because compaction may have removed a
// tombstone after it. Only Reset moves the cursor past that.
func (q *Queue) MissedTombstone() bool { return q.missedTombstone }
