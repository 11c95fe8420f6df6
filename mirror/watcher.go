package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// watch lists the source until ctx ends, so that the lag does not depend on the copier's progress. The active mirror
// also commits its status, and the others read it. reshaped is signaled when a topic or partition appears or disappears.
func (r *run) watch(ctx context.Context, role Role, reshaped chan<- struct{}) {
	var listed time.Time // zero if a listing is wanted
	var saved time.Time  // the last attempt to commit a status, which may keep failing
	for {
		if listed.IsZero() || r.isListingDue(listed) {
			if r.list(ctx, role) {
				base.Signal(reshaped)
			}
			listed = time.Now()
		}
		if states, _ := r.tracker.unsaved(); role == Active && len(states) > 0 && time.Since(saved) >= r.source.pace.least {
			r.saveStatus(ctx)
			saved = time.Now()
		}
		select {
		case <-time.After(watchInterval):
		case <-r.tracker.relist:
			listed = time.Time{}
		case <-ctx.Done():
			return
		}
	}
}

// isListingDue reports whether a partition needs a listing. Those that Fetch responses keep current need none.
func (r *run) isListingDue(last time.Time) bool {
	t, pace := r.tracker, r.source.pace
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range []sharedFault{sourceFault, groupFault} {
		if err := t.shared[kind].err; err != nil && (!needsOperator(err) || time.Since(last) >= pace.every(watchInterval, 0, true)) {
			return true
		}
	}
	partitions, now := 0, time.Now()
	for _, v := range t.topics {
		partitions += len(v.partitions)
	}
	isDue := func(isPaused bool) bool { return now.Sub(last) >= pace.every(watchInterval, partitions, isPaused) }
	for _, v := range t.topics {
		if (v.fault.err != nil || len(v.partitions) == 0) && isDue(false) {
			return true
		}
		for _, p := range v.partitions {
			isFetched := !p.listedAt.IsZero() && now.Sub(p.fetchedAt) < pace.idleFetchWait()+fetchWait
			if !isFetched && isDue(p.isPaused() && p.staleAt.Sub(now) > 2*watchInterval) {
				return true
			}
		}
	}
	return false
}

// isPaused reports whether a partition has a lasting fault. Its lag then need not be exact.
func (p *partitionView) isPaused() bool {
	return p.fault.err != nil && p.end > p.state.Next && isLasting(p.fault.err)
}

// list updates the tracker from the source, and reports whether the set of partitions has changed.
func (r *run) list(ctx context.Context, role Role) (reshaped bool) {
	t := r.tracker
	var began int64
	t.update(func() { began = t.tickLocked() })
	byName, err := r.source.list(ctx, t.names)
	topics := slices.Collect(maps.Values(byName))
	// In this order, the commits are not older than the starts, and not newer than the ends.
	bounds := adminclient.Bounds{Starts: r.source.offsetsAt(ctx, leadersOf(topics...), adminclient.Earliest)}
	var commits map[base.TopicPartition]commit
	if role != Active {
		commits = r.source.committed(ctx, r.member.group, partitionsOf(topics...))
	}
	for _, topic := range topics {
		if role != Active && r.hasLostPartitions(ctx, topic) { // the copier must first drop its cursors
			r.forgetPartitions(topic)
		}
	}
	if role == Standby {
		r.checkTargets(ctx, commits)
	}
	bounds.Ends = r.source.offsetsAt(ctx, leadersOf(topics...), adminclient.Latest)
	now, overtaken, partitions := time.Now(), make(map[string]error), len(partitionsOf(topics...))
	if ctx.Err() != nil {
		return false
	}
	t.report(sourceFault, err)
	for _, topic := range topics {
		r.source.require(topic)
		t.log(topic.name, topic.err, "mirror: source topic unavailable", "topic", topic.name)
	}
	t.update(func() {
		t.tickLocked()
		if dials := r.source.admin.dials.Load(); dials != r.dials {
			r.dials, t.redialed = dials, began
		}
		for name, v := range t.topics {
			topic := byName[name]
			if err != nil || topic.err != nil {
				for _, p := range v.partitions {
					p.listedAt = time.Time{}
				}
				if err == nil {
					v.fault = fault{topic.err, t.tickLocked()}
				}
				continue
			}
			reshaped = reshaped || v.id != topic.id || v.fault.err != nil || len(v.partitions) != len(topic.leaders)
			if v.id != topic.id { // a recreated topic can have fewer partitions
				v.partitions = v.partitions[:min(len(v.partitions), len(topic.leaders))]
			}
			v.id, v.fault = topic.id, fault{}
			for tp := range leadersOf(topic) {
				p := t.partitionLocked(tp)
				fetchedEnd := p.end
				p.start, p.end, p.listErr = bounds.Of(tp)
				if p.fetched > began {
					p.end = max(p.end, fetchedEnd)
				}
				if p.listErr != nil {
					p.listedAt, p.listErr = time.Time{}, fmt.Errorf("source %w", p.listErr)
				} else {
					p.listedAt = now
					p.keepFresh(now, r.source.pace.every(watchInterval, partitions, p.isPaused()))
				}
				if c, ok := commits[tp]; ok {
					p.follow(c, topic.id, r.checks[tp], role, t.clock)
				}
				if p.listErr == nil && v.isCurrent(p) {
					p.stateEnd = p.end
				}
				if role == Active && v.overtaken(p) > 0 {
					overtaken[name] = fmt.Errorf("partition %d starts at offset %d, and is copied up to %d", tp.Partition, p.start, p.state.Next)
				}
			}
		}
		if err == nil {
			t.listed = began
		}
	})
	for name, err := range overtaken { // the copier reports the exact range, once it resumes
		t.faults.Repeated(slog.LevelError, "overtaken "+name, err, "mirror: the source is deleting records that are not copied", "topic", name)
	}
	return reshaped
}

// hasLostPartitions reports whether a source topic was restored to a time with fewer partitions. A broker with stale
// metadata lists fewer too, but the group then still has their offsets.
func (r *run) hasLostPartitions(ctx context.Context, t *topic) bool {
	var missing []base.TopicPartition
	r.tracker.update(func() {
		v := r.tracker.topics[t.name]
		for n := t.partitions(); t.err == nil && t.id == v.id && int(n) < len(v.partitions); n++ {
			missing = append(missing, t.partition(n))
		}
	})
	for _, c := range r.source.committed(ctx, r.member.group, missing) {
		if c.err != nil || c.offset >= 0 {
			return false
		}
	}
	return len(missing) > 0
}

// forgetPartitions removes the partitions that a source topic no longer has from the tracker.
func (r *run) forgetPartitions(t *topic) {
	r.saving.Lock() // the result of a commit would add them again
	defer r.saving.Unlock()
	r.tracker.update(func() {
		v := r.tracker.topics[t.name]
		v.partitions = v.partitions[:min(len(v.partitions), len(t.leaders))]
	})
}

// follow takes the commit of the active mirror. check is a standby's result for that commit.
func (p *partitionView) follow(c commit, source string, check *targetCheck, role Role, now int64) {
	p.known, p.resumed, p.fault = c.err == nil, false, (fault{})
	if !p.known {
		p.listErr = c.err
		return
	}
	s := mirrorstate.Decode(max(c.offset, 0), c.metadata)
	if s.Reset {
		s.Source = source
	}
	// While it is joining, the mirror keeps progress that it could not commit.
	if role == Standby || s.Reset || s.Compare(p.state.Checkpoint) > 0 {
		p.state, p.saved = s, s
	}
	if role != Standby {
		return
	}
	p.resumed = s.Epoch > 0 && !s.Reset && check.err == nil
	switch why, changed := strings.CutPrefix(s.Error, ErrTargetChanged.Error()); {
	case changed:
		p.fault = fault{fmt.Errorf("%w%s", ErrTargetChanged, why), now}
	case check.err != nil:
		p.fault = fault{check.err, now}
	case s.Error != "":
		p.fault = fault{errors.New(s.Error), now}
	}
}

// saveStatus is save for the watcher. It stops no cursor, because the copier does that once it has progress to commit.
func (r *run) saveStatus(ctx context.Context) {
	for tp, err := range r.save(ctx) { // logs one of the failures
		if ctx.Err() == nil {
			r.tracker.faults.Repeated(slog.LevelWarn, "status", err, "mirror: cannot commit the status, so the console shows an older one",
				"topic", tp.Topic, "partition", tp.Partition)
		}
		return
	}
}

// save commits the states that have changed, and returns the errors of those that may have failed.
func (r *run) save(ctx context.Context) map[base.TopicPartition]error {
	r.saving.Lock()
	defer r.saving.Unlock()
	states, unmoved := r.tracker.unsaved()
	// A status alone must not replace the checkpoint of a source that was restored meanwhile, from which the copier will resume.
	for tp, c := range r.source.committed(ctx, r.member.group, unmoved) {
		if c.err != nil || mirrorstate.Decode(c.offset, c.metadata).Compare(states[tp].Checkpoint) < 0 {
			delete(states, tp)
		}
	}
	if len(states) == 0 {
		return nil
	}
	offsets := make(map[base.TopicPartition]commit, len(states))
	for tp, s := range states {
		metadata, err := s.Encode()
		if err != nil {
			return map[base.TopicPartition]error{tp: err}
		}
		offsets[tp] = commit{offset: s.Next, metadata: metadata}
	}
	failed := r.member.commit(ctx, offsets)
	r.tracker.update(func() {
		for tp, s := range states {
			if p := r.tracker.partitionLocked(tp); failed[tp] == nil {
				p.saved = s
			} else {
				p.owned = !isAny(failed[tp], kerr.UnknownTopicOrPartition)
			}
		}
	})
	return failed
}
