package queue

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

type memoryStorage map[string][]byte

func (m memoryStorage) Get(key []byte) ([]byte, error) { return m[string(key)], nil }

func (m memoryStorage) Scan(from, to []byte, fn func(key, value []byte) bool) error {
	var keys []string
	for k := range m {
		if k >= string(from) && k < string(to) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	for _, k := range keys {
		if !fn([]byte(k), m[k]) {
			break
		}
	}
	return nil
}

func (m memoryStorage) Lookup(_, _ []byte, fn func(func([]byte) ([]byte, error))) error {
	fn(m.Get)
	return nil
}

func (m memoryStorage) apply(w Write) {
	if w.Clear {
		clear(m)
	}
	for _, op := range w.Ops {
		if m[string(op.Key)] = op.Value; op.Value == nil {
			delete(m, string(op.Key))
		}
	}
}

func (m memoryStorage) endHold(id int64, commit bool) {
	if commit {
		m[string(ReceiptKey(id))] = m[string(HoldKey(id))]
	}
	delete(m, string(HoldKey(id)))
}

type memoryLog struct {
	start   base.Offset
	markers base.Offset // how many of the offsets before start were transaction markers
	records []Record
}

func (l *memoryLog) add(key []byte, due int64) {
	var r Record
	r.Offset = base.Offset(len(l.records))
	r.Key, r.Value = key, fmt.Append(nil, r.Offset)
	if due > 0 {
		r.NumHeaders = 1
		for _, s := range []string{NotBeforeHeader, fmt.Sprint(due)} {
			r.RawHeaders = append(binary.AppendVarint(r.RawHeaders, int64(len(s))), s...)
		}
	}
	l.records = append(l.records, r)
}

func (l *memoryLog) RecordsFrom() base.Offset { return l.start - l.markers }

func (*memoryLog) Compaction() (_, _ base.Offset, compacts bool) { return 0, 0, false }

func (l *memoryLog) Bounds() (start, end base.Offset) { return l.start, base.Offset(len(l.records)) }

func (l *memoryLog) Read(from base.Offset, fn func(*Record) bool) (base.Offset, error) {
	for int(from) < len(l.records) && fn(&l.records[from]) {
		from++
	}
	return from, nil
}

// fixture loads its share partition for every step, as after a crash.
type fixture struct {
	t       *testing.T
	storage memoryStorage
	log     memoryLog
	now     Time
	ordered bool
	writes  []Write
}

var worker = Member{ID: "w", Embedded: true}

func newFixture(t *testing.T, records int) *fixture {
	f := &fixture{t: t, storage: memoryStorage{}}
	for range records {
		f.log.add(nil, 0)
	}
	f.step(func(q *Queue) { require.NoError(t, q.Create(1, 0)) })
	return f
}

func (f *fixture) step(fn func(q *Queue)) (Write, Report) {
	c := Config{DeliveryLimit: 20, MaxLocks: 100, LockMillis: 30, DeadLetters: true, OrderByKey: f.ordered}
	q, err := Load(f.storage, &f.log, c, f.now)
	require.NoError(f.t, err)
	q.Begin(c, f.now)
	fn(q)
	w, counts, err := q.End()
	require.NoError(f.t, err)
	f.storage.apply(w)
	for f.writes = []Write{w}; q.Continues(); {
		q.Begin(c, f.now)
		next, _, err := q.End()
		require.NoError(f.t, err)
		f.storage.apply(next)
		f.writes = append(f.writes, next)
	}
	return w, counts
}

func acquire(q *Queue) (offsets []base.Offset) {
	for _, d := range q.Acquire(nil, Request{Member: worker, MaxRecords: 1000, Suspect: true}) {
		offsets = append(offsets, d.Offset)
	}
	return offsets
}

func TestInvalidAcknowledgementChangesNothing(t *testing.T) {
	f := newFixture(t, 200)
	f.step(func(q *Queue) { require.Len(t, acquire(q), 100) })
	valid := Ack{First: 0, Last: 70, Type: Accept}
	w, _ := f.step(func(q *Queue) {
		require.ErrorIs(t, q.Acknowledge(Member{ID: "other"}, valid), ErrNotAcquired)
		require.ErrorIs(t, q.Acknowledge(worker, valid, Ack{First: 99, Last: 100, Type: Accept}), ErrNotAcquired)
		require.ErrorIs(t, q.Acknowledge(worker, valid, Ack{First: 71, Last: Never, Type: Accept}), ErrNotAcquired)
		require.ErrorIs(t, q.Acknowledge(worker, valid, Ack{First: 70, Last: 71, Type: Accept}), ErrInvalidAck)
		require.ErrorIs(t, q.Acknowledge(worker, valid, Ack{First: 71, Last: 71}), ErrInvalidAck)
	})
	require.Empty(t, w.Ops)
	f.step(func(q *Queue) { require.NoError(t, q.Acknowledge(worker, valid)) })
	summary, err := SummaryOf(f.storage[string(HeadKey())])
	require.NoError(t, err)
	require.Equal(t, Summary{Exists: true, Floor: 71, Pending: true}, summary)
}

func TestPoisonRecordDiesAlone(t *testing.T) {
	const poison = 7
	f := newFixture(t, 20)
	for range 40 {
		f.step(func(q *Queue) {
			q.EndLocks(func(Member) bool { return true }, Lose)
			if got := acquire(q); !slices.Contains(got, poison) {
				for _, o := range got {
					require.NoError(t, q.Acknowledge(worker, Ack{First: o, Last: o, Type: Accept}))
				}
			}
		})
	}
	f.step(func(q *Queue) {
		dead := q.AcquireDead(nil, Request{Member: worker, MaxRecords: 20})
		require.Len(t, dead, 1)
		require.EqualValues(t, poison, dead[0].Offset)
		require.Equal(t, lossesMax, dead[0].Count)
	})
}

func TestCopiesOutliveRetentionButNotDeleteRecords(t *testing.T) {
	f := newFixture(t, 1)
	f.log.add(nil, 10)
	f.log.add(nil, 10)
	f.step(func(q *Queue) { require.Equal(t, []base.Offset{0}, acquire(q)) })
	f.log.add(nil, 0)
	f.log.start, f.now.Wall = 4, 10
	_, counts := f.step(func(q *Queue) {
		require.NoError(t, q.Acknowledge(worker, Ack{Type: Release}))
		q.DeleteRecords(2)
		require.Equal(t, []base.Offset{2}, acquire(q))
	})
	require.EqualValues(t, 3, counts.Removed)
}

func TestDeletedMarkersAreNoRemovedJobs(t *testing.T) {
	for markers, removed := range map[base.Offset]int{2: 0, 1: 2} {
		f := newFixture(t, 1)
		f.step(func(q *Queue) { require.Equal(t, []base.Offset{0}, acquire(q)) })
		for range 3 {
			f.log.add(nil, 0)
		}
		f.log.start, f.log.markers = 3, markers
		_, counts := f.step(func(q *Queue) { require.Equal(t, []base.Offset{3}, acquire(q)) })
		require.EqualValues(t, removed, counts.Removed)
	}
}

func (f *fixture) describe() (info Info) {
	f.step(func(q *Queue) {
		var err error
		info, err = q.Describe()
		require.NoError(f.t, err)
	})
	return info
}

func TestDeleteRecordsRemovesWaitingRecords(t *testing.T) {
	const n = stepRecordsMax + 100
	f := newFixture(t, 0)
	f.ordered = true
	for i := range 2 * n {
		f.log.add([]byte("k"), int64(i%2)*(Never-int64(i))) // a line, and a list in reverse order
	}
	f.step(func(q *Queue) { require.Equal(t, []base.Offset{0}, acquire(q)) })
	for f.describe().Unread > 0 {
		f.step(func(q *Queue) { require.Empty(t, acquire(q)) })
	}
	f.step(func(q *Queue) { require.NoError(t, q.Acknowledge(worker, Ack{Type: Return, DelayMillis: 1000})) })
	f.step(func(q *Queue) { q.DeleteRecords(2*n - 2) })
	require.Greater(t, len(f.writes), 3)
	require.Equal(t, Info{Epoch: 1, Start: 2*n - 2, End: 2 * n, Available: 1, Delayed: 1, Scheduled: 1}, f.describe())
	require.Len(t, f.storage, 7, "the head, two items, their copies, a line and the summary of the index")
}

func TestLargeReleaseTakesSeveralSteps(t *testing.T) {
	f := newFixture(t, 10)
	value := make([]byte, stepBytesMax/2)
	for i := range f.log.records {
		f.log.records[i].Value = value
	}
	f.step(func(q *Queue) { require.Len(t, acquire(q), 10) })
	f.step(func(q *Queue) {
		require.NoError(t, q.Acknowledge(worker, Ack{Last: 6, Type: Reject}))
		require.ErrorIs(t, q.Acknowledge(worker, Ack{First: 6, Last: 6, Type: Accept}), ErrHeld, "it has an outcome")
		q.EndLocks(func(Member) bool { return true }, Return)
	})
	require.Len(t, f.writes, 5)
	require.Equal(t, Info{Epoch: 1, End: 10, Available: 3, Dead: 7}, f.describe())
}

func TestResetAndDelete(t *testing.T) {
	f := newFixture(t, 3)
	var id int64
	f.step(func(q *Queue) {
		acquire(q)
		var err error
		id, err = q.Hold(worker, Owner{}, Ack{Type: Accept})
		require.NoError(t, err)
	})
	f.step(func(q *Queue) { require.ErrorIs(t, q.Reset(2, 1), ErrHeld) })
	f.storage.endHold(id, true)
	f.step(func(q *Queue) {
		require.NoError(t, q.Reset(2, 1))
		require.Equal(t, []base.Offset{1, 2}, acquire(q))
	})
	f.step(func(q *Queue) { require.NoError(t, q.Delete(3)) })
	require.Len(t, f.storage, 1)
	f.step(func(q *Queue) {
		require.ErrorIs(t, q.Create(2, 0), ErrFencedEpoch)
		require.False(t, q.Exists())
		require.Empty(t, acquire(q))
	})
}

func TestBackoff(t *testing.T) {
	c := Config{BackoffMillis: 1000, BackoffMaxMillis: 5000}
	for deliveries, want := range map[int]int64{1: 1000, 2: 2000, 3: 4000, 4: 5000, 32767: 5000} {
		got := c.Backoff(9, deliveries)
		require.True(t, want <= got && got <= want+want/4, "%d deliveries: %d", deliveries, got)
	}
}

// FuzzDecode checks that no value makes a decoder panic, and that what is accepted survives encoding.
func FuzzDecode(f *testing.F) {
	it := item{offset: 3, deliveries: 2, flags: flagOrdered | flagCopied, lastError: "failed"}
	var log memoryLog
	log.add([]byte("k"), 5)
	lockValue := (&lock{member: worker, items: []item{it}}).encode()
	for _, seed := range [][]byte{it.encode(), lockValue, log.records[0].encode(), (&head{cursor: 4}).encode(), newValue(1, 3)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		roundTrip(t, value, decodeHead, (*head).encode)
		roundTrip(t, value, decodeItem, (*item).encode)
		roundTrip(t, value, decodeLine, func(l *line) []byte { return newValue(l.first, l.end) })
		roundTrip(t, value, func(v []byte) (Record, error) { return decodeRecord(0, v) }, (*Record).encode)
		roundTrip(t, value, func(v []byte) (l lock, err error) {
			l.member, l.presence, l.items, err = decodeLock(v)
			return l, err
		}, (*lock).encode)
		s := memoryStorage{string(makeKey(kindLock, 1)): lockValue, string(ReceiptKey(2)): value}
		if q, err := Load(s, &log, Config{}, Time{}); err != nil {
			require.ErrorIs(t, err, ErrCorrupt)
		} else {
			q.Begin(Config{}, Time{})
		}
	})
}

func roundTrip[T any](t *testing.T, value []byte, decode func([]byte) (T, error), encode func(*T) []byte) {
	first, err := decode(value)
	if err != nil {
		require.ErrorIs(t, err, ErrCorrupt)
		return
	}
	second, err := decode(encode(&first))
	require.NoError(t, err)
	require.Equal(t, first, second)
}

func TestBacklog(t *testing.T) {
	f := newFixture(t, 0)
	backlog := func(now int64) (b Backlog) {
		f.now.Wall = now
		f.step(func(q *Queue) {
			var err error
			b, err = q.Backlog()
			require.NoError(t, err)
		})
		return b
	}
	add := func(timestamp, due int64) {
		f.log.add(nil, due)
		f.log.records[len(f.log.records)-1].Timestamp = timestamp
	}
	add(1, 300)
	add(2, 200)
	require.Equal(t, Backlog{Since: -1}, backlog(100), "unread and not due")
	require.Equal(t, Backlog{Since: 200}, backlog(300), "unread and due")
	add(250, 0)
	require.Equal(t, Backlog{Since: 250}, backlog(199))
	f.step(func(q *Queue) { require.Equal(t, []base.Offset{2}, acquire(q)) })
	require.Equal(t, Backlog{Since: -1}, backlog(199), "delayed or acquired")
	f.step(func(q *Queue) { require.NoError(t, q.Acknowledge(worker, Ack{First: 2, Last: 2, Type: Return})) })
	require.Equal(t, Backlog{Since: 250}, backlog(199), "available")
	require.Equal(t, Backlog{Due: 1, Since: 200}, backlog(299))
	require.Equal(t, Backlog{Due: 2, Since: 200}, backlog(300))

	f = newFixture(t, 0)
	add(1, 300)
	add(2, 300)
	f.log.records[0].Value = make([]byte, unreadBytesMax)
	require.Equal(t, Backlog{Since: 1}, backlog(100), "a record that was not examined may be ready")
}

func TestDiscardKeepsFencing(t *testing.T) {
	f := newFixture(t, 1)
	f.step(func(q *Queue) { require.NoError(t, q.Create(5, 0)) })
	_, err := Discard(f.storage, 4, f.now)
	require.ErrorIs(t, err, ErrFencedEpoch)
	for _, malformed := range []bool{false, true} {
		var before int64
		f.step(func(q *Queue) {
			require.NoError(t, q.Create(6, 0))
			require.Len(t, acquire(q), 1)
			before = q.lastID
		})
		if malformed {
			f.storage[string(HeadKey())] = []byte("x")
		}
		w, err := Discard(f.storage, 6, f.now)
		require.NoError(t, err)
		f.storage.apply(w)
		require.Len(t, f.storage, 1)
		f.step(func(q *Queue) {
			require.GreaterOrEqual(t, q.lastID, before)
			require.ErrorIs(t, q.Create(5, 0), ErrFencedEpoch)
			require.False(t, q.Exists())
		})
	}
}
