package mirror

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// tracker holds what the goroutines of a mirror know about the source partitions. Status and Flush read it, and the
// source group stores it.
type tracker struct {
	name   string
	names  []string // of the source topics, sorted
	faults *statelog.Log
	relist chan struct{} // wakes the watcher; never closed
	retry  chan struct{} // makes the copier end its rests; never closed
	rejoin chan struct{} // makes the member end its pause; never closed

	mu      sync.Mutex
	changed chan struct{} // closed and replaced after each change; nil while nobody waits
	role    Role
	ended   error // why Run has ended permanently
	topics  map[string]*topicView
	shared  [sharedFaults]fault
	totals  Status // only the counters
	// clock orders calls of Flush, listings and faults. listed is its value when the last listing began, and redialed
	// when one last found new connections, which may lead to a restored source.
	clock, listed, redialed int64
}

// sharedFault names a fault that affects all partitions.
type sharedFault int

const (
	sourceFault sharedFault = iota
	groupFault
	targetFault
	sharedFaults
)

var sharedFaultMessages = [...]string{"mirror: source unavailable", "mirror: group membership failed", "mirror: target unavailable"}

// fault is an error with the tracker's clock at its last occurrence.
type fault struct {
	err error
	at  int64
}

type topicView struct {
	target     string // its name
	id         string
	fault      fault
	partitions []*partitionView
}

type partitionView struct {
	start, end int64
	listedAt   time.Time // zero if start and end are unknown
	fetchedAt  time.Time // when a Fetch response last confirmed them
	staleAt    time.Time // from when they are too old for a lag
	listErr    error
	fetched    int64 // the tracker's clock at the last Fetch response, which also has the end
	verified   int64 // the clock when the copier last found that state fits the source

	state    mirrorstate.State
	stateEnd int64 // the last listed end of the log that state belongs to
	known    bool  // state has been read from the group since the role changed
	owned    bool  // this mirror commits state
	// resumed means that the active mirror has checked state against both logs.
	resumed bool
	// saved is the last committed state.
	saved mirrorstate.State
	// unsettled is a transaction that counts if the partition resumes from its checkpoint, or nil.
	unsettled *tally

	fault    fault // of copying
	pruneErr error
}

// keepFresh notes that the bounds were current at a time, and are due again after an interval.
func (p *partitionView) keepFresh(at time.Time, interval time.Duration) {
	if staleAt := at.Add(3 * interval); staleAt.After(p.staleAt) {
		p.staleAt = staleAt
	}
}

func newTracker(cfg *Config) *tracker {
	t := &tracker{name: cfg.Name, names: cfg.sourceTopics(), faults: statelog.New(cfg.Logger, base.SystemClock{}),
		relist: make(chan struct{}, 1), retry: make(chan struct{}, 1), rejoin: make(chan struct{}, 1), topics: make(map[string]*topicView)}
	for _, name := range t.names {
		t.topics[name] = &topicView{target: cfg.Topics[name]}
	}
	return t
}

// update calls change with the lock held, and wakes Flush.
func (t *tracker) update(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

// updatePartition is update for one partition.
func (t *tracker) updatePartition(tp base.TopicPartition, change func(*partitionView)) {
	t.update(func() { change(t.partitionLocked(tp)) })
}

func (t *tracker) partitionLocked(tp base.TopicPartition) *partitionView {
	v := t.topics[tp.Topic]
	for len(v.partitions) <= int(tp.Partition) {
		v.partitions = append(v.partitions, new(partitionView))
	}
	return v.partitions[tp.Partition]
}

func (t *tracker) tickLocked() int64 {
	t.clock++
	return t.clock
}

// setRole starts a new role. The partitions keep their states, which may be ahead of the committed ones.
func (t *tracker) setRole(role Role) {
	t.faults.Forget(targetFault)
	t.update(func() {
		t.role, t.shared[targetFault] = role, fault{}
		for _, v := range t.topics {
			for _, p := range v.partitions {
				*p = partitionView{state: p.state, stateEnd: p.stateEnd, saved: p.saved, unsettled: p.unsettled}
			}
		}
		if role == Stopped {
			t.shared = [sharedFaults]fault{}
		}
	})
}

// report sets a shared fault, or clears it if err is nil.
func (t *tracker) report(kind sharedFault, err error) {
	t.log(kind, err, sharedFaultMessages[kind])
	t.update(func() { t.shared[kind] = fault{err, t.tickLocked()} })
}

// log logs and counts a failed attempt, or logs the end of the fault if err is nil.
func (t *tracker) log(key any, err error, msg string, args ...any) {
	if err == nil {
		t.faults.End(key)
		return
	}
	level := slog.LevelWarn
	if needsOperator(err) {
		level = slog.LevelError
	}
	t.faults.Begin(level, key, reasonOf(err), errortext.Wrap(err, ""), msg, args...)
	t.update(func() { t.totals.Failures++ })
}

// adopt takes a partition's committed state, which is nil if there is none. It returns the later of that and the
// tracker's own, whose commit may have failed.
func (t *tracker) adopt(tp base.TopicPartition, committed *mirrorstate.State, initial mirrorstate.State) (state mirrorstate.State) {
	t.updatePartition(tp, func(p *partitionView) {
		var lost int64
		if p.state.Source != initial.Source { // the topic was recreated
			lost, p.stateEnd = p.stateEnd-p.state.Next, 0
		}
		switch {
		case committed == nil:
			p.state, p.saved = initial, mirrorstate.State{}
		case committed.Reset || committed.Source != p.state.Source || committed.Compare(p.state.Checkpoint) > 0:
			p.state, p.saved = *committed, *committed
			p.state.Source = cmp.Or(p.state.Source, initial.Source)
		default:
			p.state.Doubtful = p.state.Doubtful || committed.Compare(p.saved.Checkpoint) < 0
			p.saved = *committed
			if committed.Compare(p.state.Checkpoint) == 0 { // the bound changes without the checkpoint
				p.state.Bound = committed.Bound
			}
		}
		if lost > 0 {
			p.state.Lost, p.state.LostAt = p.state.Lost+lost, mirrorstate.Now()
		}
		p.known, p.owned, state = true, true, p.state
	})
	return state
}

// unsaved returns the states that the group does not have yet, and the partitions among them whose checkpoints it has.
func (t *tracker) unsaved() (all map[base.TopicPartition]mirrorstate.State, unmoved []base.TopicPartition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all = make(map[base.TopicPartition]mirrorstate.State)
	for name, v := range t.topics {
		for n, p := range v.partitions {
			s := p.state
			if s.Doubtful { // the group must keep the checkpoint of a restored source, from which the copier will resume
				s = p.saved
				s.Stopped = p.state.Stopped
			}
			s.Topic, s.Error = v.target, ""
			if err := t.errorLocked(v, p); err != nil {
				s.Error = err.Error()
			}
			if tp := (base.TopicPartition{Topic: name, Partition: int32(n)}); p.owned && s != p.saved {
				all[tp] = s
				if s.Checkpoint == p.saved.Checkpoint {
					unmoved = append(unmoved, tp)
				}
			}
		}
	}
	return all, unmoved
}

func (t *tracker) errorLocked(v *topicView, p *partitionView) error {
	err := cmp.Or(v.fault.err, p.fault.err, t.shared[sourceFault].err, t.shared[groupFault].err, t.shared[targetFault].err, p.listErr, p.pruneErr)
	if err == nil && p.state.Held {
		return heldError(t.name, v.target)
	}
	return errortext.Wrap(err, "")
}

func (t *tracker) status() Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.totals
	s.Name, s.Role = t.name, t.role
	for _, name := range t.names {
		v := t.topics[name]
		if len(v.partitions) == 0 {
			s.Partitions = append(s.Partitions, PartitionStatus{Topic: name, Partition: -1, Offset: -1, Lag: -1, Err: t.errorLocked(v, new(partitionView))})
		}
		for n, p := range v.partitions {
			one := PartitionStatus{Topic: name, Partition: int32(n), Offset: -1, Lag: -1, Err: t.errorLocked(v, p),
				LastCopy: p.state.Copied.Time(), Lost: p.state.Lost + v.overtaken(p), DeletionsMissing: p.state.DeletionsMissing}
			if one.Err == nil && one.DeletionsMissing {
				one.Err = deletionsMissingError(t.name, base.TopicPartition{Topic: name, Partition: one.Partition}, v.target)
			}
			if p.known || t.role == Stopped && p.state.Source != "" {
				one.Offset = leat.Offset(p.state.Next)
			}
			if v.isCurrent(p) && !p.listedAt.IsZero() && time.Now().Before(p.staleAt) {
				one.Lag = adminclient.Lag(p.state.Next, p.start, p.end)
			}
			if one.Lag == 0 && one.Err == nil && !p.resumed && p.state.Target != "" { // the copies may be on a clone of the target
				one.Lag = -1
			}
			s.Partitions = append(s.Partitions, one)
		}
	}
	return s
}

// isCurrent reports whether a partition's state fits both logs, as far as the tracker knows.
func (v *topicView) isCurrent(p *partitionView) bool {
	return p.known && p.state.Source == v.id && p.state.Next <= p.end && p.state.Stopped == "" && !isAny(p.fault.err, ErrTargetChanged, errOtherTarget)
}

// overtaken returns the number of offsets that the source has deleted, and that the copier has neither copied nor counted as lost.
func (v *topicView) overtaken(p *partitionView) int64 {
	if !v.isCurrent(p) || p.state.Reset {
		return 0
	}
	return max(p.start-p.state.Next, 0)
}

// flush is one call of Flush.
type flush struct {
	began int64                         // the tracker's clock
	ends  map[base.TopicPartition]int64 // from the first listing of each partition after the call began
	known map[string]int                // the number of partitions that each topic had then
}

func (t *tracker) beginFlush() *flush {
	defer base.Signal(t.relist)
	defer base.Signal(t.retry)
	defer base.Signal(t.rejoin)
	t.mu.Lock()
	defer t.mu.Unlock()
	return &flush{began: t.tickLocked(), ends: make(map[base.TopicPartition]int64), known: make(map[string]int)}
}

// check returns nil for changed once the flush has ended, with its result. Otherwise err is the current obstacle, if any.
func (t *tracker) check(f *flush) (changed <-chan struct{}, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended != nil {
		return nil, t.ended
	}
	var lasting error // the result, once all records are copied
	done, listed := true, t.listed > f.began
	faults := t.shared[:len(t.shared):len(t.shared)]
	for _, name := range t.names {
		v := t.topics[name]
		if _, ok := f.known[name]; !ok && listed && v.fault.err == nil {
			f.known[name] = len(v.partitions)
		}
		count, ok := f.known[name]
		if !ok {
			done, err, faults = false, cmp.Or(err, t.errorLocked(v, new(partitionView))), append(faults, v.fault)
		}
		for n, p := range v.partitions[:min(count, len(v.partitions))] {
			tp := base.TopicPartition{Topic: name, Partition: int32(n)}
			if end, ok := f.ends[tp]; !p.listedAt.IsZero() && (!ok || p.end < end) { // a restored source can be shorter
				f.ends[tp] = p.end
			}
			if p.state.Held && lasting == nil {
				lasting = heldError(t.name, v.target)
			}
			if p.state.DeletionsMissing && lasting == nil {
				lasting = deletionsMissingError(t.name, tp, v.target)
			}
			fits := p.resumed && v.isCurrent(p) && !p.listedAt.IsZero() && (t.role != Active || p.verified > t.redialed)
			if end, ok := f.ends[tp]; !ok || !fits || p.saved.Epoch != p.state.Epoch || p.saved.Next < end {
				done, err, faults = false, cmp.Or(err, t.errorLocked(v, p)), append(faults, v.fault, p.fault)
			}
		}
	}
	if done {
		return nil, lasting
	}
	for _, fault := range faults {
		if fault.at > f.began && needsOperator(fault.err) {
			return nil, fault.err
		}
	}
	if t.role == Stopped {
		err = fmt.Errorf("mirror %q is not running", t.name)
	}
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.changed, err
}
