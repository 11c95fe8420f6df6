package queue

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

// A defect breaks one duty of the store, to show that the model notices.
type defect int

const (
	noDefect defect = iota
	ignoresSequence
	acceptsLateHolds
	defects
)

// model runs two leaders on one store, with writes that are lost, late or unanswered, members that
// die, and transactions.
type model struct {
	*rand.Rand
	defect  defect
	config  Config
	now     Time
	storage memoryStorage
	log     memoryLog
	leaders [2]*Queue

	late  []pendingWrite
	jobs  []job
	txns  []*transaction
	all   []*transaction // by Hold.Owner
	state []recordState  // by offset
	out   map[string]base.Offset
	err   error

	lastAction Action
	selection  Selection       // in progress, if it has a position
	applied    map[int64]State // by Action.ID
}

type pendingWrite struct {
	Write
	accepted []job
	action   *appliedAction
}

type job struct {
	Delivery
	member Member
	dead   bool
}

type transaction struct {
	job
	hold                     int64
	stored, confirmed, ended bool
}

type recordState struct {
	due              int64
	count            int
	finished, passed bool // passed: another record with its key was delivered after it
}

func (m *model) check(ok bool, format string, args ...any) {
	if !ok && m.err == nil {
		m.err = fmt.Errorf(format, args...)
	}
}

func (m *model) load(i int) {
	q, err := Load(m.storage, &m.log, m.config, m.now)
	if m.check(err == nil, "load: %v", err); err == nil {
		m.leaders[i] = q
	}
}

func (m *model) finish(j job) {
	s := &m.state[j.Offset]
	m.check(!s.finished, "offset %d finished twice", j.Offset)
	m.check(j.dead || !s.passed, "offset %d accepted after its successor was delivered", j.Offset)
	s.finished = true
}

func (m *model) store(w pendingWrite) bool {
	if len(w.Ops) == 0 {
		return true
	}
	if seq, _ := SequenceOf(m.storage[string(HeadKey())]); seq != w.Sequence && m.defect != ignoresSequence {
		return false
	}
	if slices.ContainsFunc(w.Holds, func(h Hold) bool { return m.all[h.Owner.ProducerID].ended }) && m.defect != acceptsLateHolds {
		return false
	}
	m.storage.apply(w.Write)
	for _, h := range w.Holds {
		m.all[h.Owner.ProducerID].stored = true
	}
	for _, j := range w.accepted {
		m.finish(j)
	}
	if w.action != nil {
		m.applyAction(w.action)
	}
	return true
}

func (m *model) endTransaction(i int) {
	x := m.txns[i]
	m.txns, x.ended = slices.Delete(m.txns, i, i+1), true
	if x.stored {
		commit := x.confirmed && m.IntN(4) > 0
		if m.storage.endHold(x.hold, commit); commit {
			m.finish(x.job)
		}
	}
}

func (m *model) step(faults bool) {
	leader := 0
	if faults && m.IntN(8) == 0 {
		leader = 1
	}
	member := func() Member { return Member{ID: string(rune('a' + m.IntN(3))), Embedded: true} }
	q := m.leaders[leader]
	q.Begin(m.config, m.now)
	if gone := member(); faults && m.IntN(20) == 0 {
		q.EndLocks(func(o Member) bool { return o == gone }, Lose)
	}
	var w pendingWrite
	firstTxn := len(m.txns)
	for n := m.IntN(5); n > 0 && len(m.jobs) > 0; n-- {
		i := m.IntN(len(m.jobs))
		j := m.jobs[i]
		if !faults || m.IntN(6) > 0 { // otherwise it is acknowledged again later
			m.jobs = slices.Delete(m.jobs, i, i+1)
		}
		a := Ack{First: j.Offset, Last: j.Offset, Lock: j.Lock, Type: Accept}
		if j.dead || m.IntN(3) == 0 {
			if id, err := q.Hold(j.member, Owner{ProducerID: int64(len(m.all))}, a); err == nil {
				x := &transaction{job: j, hold: id}
				m.txns, m.all = append(m.txns, x), append(m.all, x)
			}
			continue
		}
		a.Type, a.DelayMillis = []AckType{Accept, Accept, Release, ReleaseAfter, Reject, Renew, Return}[m.IntN(7)], m.Int64N(3)*10
		if q.Acknowledge(j.member, a) == nil {
			switch a.Type {
			case Accept:
				w.accepted = append(w.accepted, j)
			case Return:
				m.state[j.Offset].count = 0
			}
		}
	}
	r := Request{Member: member(), MaxRecords: m.IntN(5), Suspect: m.IntN(2) == 0, Alone: m.IntN(4) == 0}
	got := q.Acquire(nil, r)
	live := len(got)
	m.check(live == 0 || !m.config.Paused, "a paused queue has delivered")
	got = q.AcquireDead(got, Request{Member: r.Member, MaxRecords: m.IntN(2)})
	var err error
	w.Write, _, err = q.End()
	if !m.write(leader, w, err, faults) {
		return
	}
	for _, x := range m.txns[firstTxn:] {
		x.confirmed = true
	}
	for i, d := range got {
		m.delivered(job{d, r.Member, i >= live})
	}
	if faults && m.defect == noDefect && m.IntN(8) == 0 && m.isCurrent(q) {
		m.checkListings(q)
	}
}

// write stores the result of End, unless a fault prevents that, and reports whether the leader has seen it confirmed.
func (m *model) write(leader int, w pendingWrite, err error, faults bool) (confirmed bool) {
	m.check(err == nil || errors.Is(err, ErrStale), "step: %v", err)
	switch x := m.IntN(30); {
	case err != nil, faults && x == 0:
	case faults && x == 1:
		m.late = append(m.late, w)
	case faults && x == 2:
		m.store(w)
	default:
		confirmed = m.store(w)
	}
	if !confirmed {
		m.load(leader)
	}
	return confirmed
}

func (m *model) delivered(j job) {
	m.jobs = append(m.jobs, j)
	s := &m.state[j.Offset]
	m.check(!s.finished, "finished offset %d was delivered", j.Offset)
	m.check(string(j.Value) == fmt.Sprint(j.Offset), "offset %d has value %q", j.Offset, j.Value)
	if j.dead {
		return
	}
	m.check(s.due <= m.now.Wall, "offset %d was delivered early", j.Offset)
	m.check(s.count < j.Count && j.Count <= m.config.DeliveryLimit, "offset %d has delivery count %d after %d", j.Offset, j.Count, s.count)
	s.count = j.Count
	if !m.config.OrderByKey || j.Key == nil {
		return
	}
	m.check(!s.passed, "offset %d was delivered after its successor", j.Offset)
	if previous, ok := m.out[string(j.Key)]; ok && previous != j.Offset {
		m.state[previous].passed = true
		m.check(previous < j.Offset || s.due > 0, "offset %d was delivered after %d", j.Offset, previous)
	}
	m.out[string(j.Key)] = j.Offset
}

func (m *model) produce() {
	var key []byte
	if k := m.IntN(5); k > 0 {
		key = []byte{byte(k)}
	}
	var s recordState
	if m.IntN(4) == 0 {
		s.due = m.now.Wall + m.Int64N(100)
	}
	m.log.add(key, s.due)
	m.state = append(m.state, s)
}

func (m *model) advance(ms int64) { m.now = Time{m.now.Wall + ms, m.now.Steady + ms} }

func runModel(seed uint64, d defect) error {
	m := &model{Rand: rand.New(rand.NewPCG(seed, 1)), defect: d, now: Time{Wall: 1}, storage: memoryStorage{}, out: map[string]base.Offset{},
		applied: map[int64]State{}}
	m.config = Config{OrderByKey: seed%2 == 0, DeliveryLimit: 1 + m.IntN(6), MaxLocks: 3 + m.IntN(20), LockMillis: 30,
		BackoffMillis: m.Int64N(5), BackoffMaxMillis: 20, DeadLetters: true}
	m.storage[string(HeadKey())] = (&head{exists: true}).encode()
	m.load(0)
	m.load(1)
	for step := 0; step < 400 && m.err == nil; step++ {
		switch x := m.IntN(20); {
		case x < 3:
			m.produce()
		case x < 6:
			m.advance(m.Int64N(8))
		case x < 9 && len(m.txns) > 0:
			m.endTransaction(m.IntN(len(m.txns)))
		case x == 9 && len(m.late) > 0:
			m.store(m.late[0])
			m.late = m.late[1:]
		case x == 10 && m.IntN(3) == 0:
			m.leaders[1] = m.leaders[0]
			m.load(0)
		case x == 11 || x == 12:
			m.act()
		case x == 14 && m.defect == noDefect:
			m.cancelSelected()
		case x == 13 && m.IntN(8) == 0:
			m.forgetIndex()
		default:
			m.config.Paused = m.IntN(10) == 0
			m.step(true)
		}
	}
	m.config.Paused = false
	delete(m.storage, string(makeKey(kindActions)))
	m.load(0)
	for step := 0; m.err == nil && (len(m.storage) > 1 || slices.ContainsFunc(m.state, func(s recordState) bool { return !s.finished })); step++ {
		m.check(step < 3000, "records are unfinished, or %d keys are left", len(m.storage))
		for len(m.txns) > 0 {
			m.endTransaction(0)
		}
		m.advance(2)
		m.step(false)
	}
	info, err := m.leaders[0].Describe()
	m.check(err == nil && info == Info{Start: base.Offset(len(m.state)), End: base.Offset(len(m.state))}, "at the end: %+v, %v", info, err)
	return m.err
}

func TestModel(t *testing.T) {
	for i := range uint64(testenv.Size(100, 5000)) {
		if err := runModel(testenv.Seed()+i, noDefect); err != nil {
			t.Fatalf("seed %d: %v", testenv.Seed()+i, err)
		}
	}
}

func TestModelDetectsDefects(t *testing.T) {
	for d := noDefect + 1; d < defects; d++ {
		for seed := uint64(0); runModel(seed, d) == nil; seed++ {
			if seed == 200 {
				t.Fatalf("defect %d was not detected", d)
			}
		}
	}
}
