package queue

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

var redriver = Member{ID: "redrive"}

// finished returns a share partition that has finished its n records.
func finished(t *testing.T, n int) *fixture {
	f := newFixture(t, n)
	f.step(func(q *Queue) {
		acquire(q)
		require.NoError(t, q.Acknowledge(worker, Ack{Last: base.Offset(n - 1), Type: Accept}))
	})
	return f
}

func (f *fixture) stage(q *Queue, records ...Record) Outcome {
	return q.Act(Action{Kind: Stage, Offset: base.NoOffset, Member: redriver, Records: records, Patient: true})
}

// The fixture crashes after every step, so each case is also a crash at that point of a redrive.
func TestStagedRecordsFollowTheirTransaction(t *testing.T) {
	const n = lockRecordsMax + 1
	for _, end := range []string{"no hold", "abort", "commit"} {
		t.Run(end, func(t *testing.T) {
			f := finished(t, n)
			var id int64
			f.step(func(q *Queue) {
				f.stage(q, f.log.records...) // a request that is served twice
				o := f.stage(q, f.log.records...)
				if end != "no hold" {
					var err error
					id, err = q.Hold(redriver, NoOwner(), o.Acks...)
					require.NoError(t, err)
				}
			})
			f.now.Steady += 2 * stagedMillis
			f.step(func(q *Queue) {
				require.Empty(t, acquire(q))
				if end != "no hold" {
					require.True(t, f.stage(q, f.log.records[0]).Again)
				}
			})
			f.storage.endHold(id, end == "commit")
			f.step(func(*Queue) {})
			f.step(func(q *Queue) {
				if end == "commit" {
					require.Len(t, acquire(q), n)
					require.NoError(t, q.Acknowledge(worker, Ack{Last: n - 1, Type: Accept}))
				}
			})
			require.Len(t, f.storage, 1, "only the head is left")
		})
	}
}

func TestStagedRecordGetsSpareOffsetIfItsOwnIsTaken(t *testing.T) {
	f := finished(t, 2)
	f.log.add(nil, 0)
	f.step(func(q *Queue) { q.DeleteRecords(1) })
	var id int64
	f.step(func(q *Queue) {
		r := f.log.records
		var err error
		id, err = q.Hold(redriver, NoOwner(), f.stage(q, r[0], r[1], r[1], r[2]).Acks...) // deleted, free, repeated, unread
		require.NoError(t, err)
	})
	f.storage.endHold(id, true)
	f.step(func(*Queue) {})
	f.step(func(q *Queue) {
		require.Equal(t, []base.Offset{1, spareOffsets + 3, spareOffsets + 4, spareOffsets + 5, 2}, acquire(q))
	})
}
