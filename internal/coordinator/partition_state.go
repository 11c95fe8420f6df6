package coordinator

import (
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// state is the in-memory state of a group partition, as built by replaying its log.
type state struct {
	groups map[string]*group
	// shares are the share groups. No id is in both groups and shares.
	shares map[string]*shareGroup
	// shareEpoch is the last state epoch issued for any share group; see SharePartitions.
	shareEpoch int64
	// open indexes the pending offsets of open transactions by producer id. The values are in
	// group.pending.
	open map[int64]map[pendingKey]struct{}
	// next is a lower bound for the next record's offset. It is above the record offsets of all
	// pending offsets.
	next base.Offset
	// since is the time from which the origin of every commit is known, or zero for always. For
	// earlier commits only the log's contents are known.
	since time.Time
	// touched are the groups whose members may have updates since the last cycle. gone are the
	// names to signal in any case: removed members, and OffsetsWatcher.
	touched map[string]struct{}
	gone    []memberName
	timers  deadlineHeap[*member]
	alarms  alarms
	index   *topicIndex
}

type memberName struct{ group, member string }

func newState() *state {
	return &state{groups: make(map[string]*group), shares: make(map[string]*shareGroup),
		open: make(map[int64]map[pendingKey]struct{}), touched: make(map[string]struct{}), index: newTopicIndex()}
}

// group returns a group, creating it if needed.
func (s *state) group(id string) *group {
	g := s.groups[id]
	if g == nil {
		g = &group{
			id:      id,
			offsets: make(map[base.TopicPartition]*offsetValue),
			pending: make(map[base.TopicPartition]map[int64]*offsetValue),
			target:  make(map[string]partitionSet),
			members: make(map[string]*member),
			static:  make(map[string]string),
			owners:  make(map[topicPartition]string),
			names:   make(map[TopicID]string),
		}
		s.groups[id] = g
	}
	return g
}

// drop discards the group if it has no state left.
func (s *state) drop(g *group) {
	if g.meta == nil && g.classic == nil && g.assignmentEpoch == 0 && len(g.offsets) == 0 && len(g.pending) == 0 && len(g.members) == 0 && len(g.target) == 0 {
		delete(s.groups, g.id)
	}
}

func (s *state) touch(group string) { s.touched[group] = struct{}{} }

// replay applies a log entry. It reports false for a record type that the coordinator does not use.
func (s *state) replay(e Entry) (known bool, err error) {
	if e.Marker {
		s.endTransaction(e.Producer, e.Commit, e.Offset)
		return true, nil
	}
	r, err := decodeRecord(e.Key, e.Value)
	if r == nil {
		return false, err
	}
	s.next = e.Offset
	if o, ok := r.(*offsetRecord); ok && e.Producer != noProducer && o.value != nil {
		r = &pendingRecord{o, e.Producer}
	}
	r.apply(s)
	s.next++
	return true, nil
}

// loaded builds derived state after a replay. It restarts all timers, because members were sending
// heartbeats to another coordinator until now.
func (s *state) loaded(now time.Time, opts *Options) {
	for _, id := range slices.Sorted(maps.Keys(s.groups)) {
		g := s.groups[id]
		clear(g.owners)
		if g.meta == nil && len(g.members) > 0 {
			g.meta = &groupValue{epoch: g.assignmentEpoch} // only in a log that leat did not write
		}
		for _, m := range g.members {
			m.hold(g.owners)
			m.sessionTimeout = m.ownSessionTimeout(opts.settings(g.id).SessionTimeout)
			m.sessionEnds = now.Add(m.sessionTimeout)
			if m.current.state == MemberUnrevoked {
				m.revokeEnds = now.Add(m.rebalanceTimeout())
			}
			s.timers.set(m)
		}
		if len(g.members) > 0 {
			g.classic = nil // likewise: leat stores a group in only one form
		} else if g.classic != nil {
			s.loadClassic(g, now, opts.SessionTimeout)
		}
		s.drop(g) // an offsets-only group without offsets is indistinguishable from a deleted one
	}
	for _, id := range sortedKeys(s.shares) {
		g := s.shares[id]
		for _, member := range sortedKeys(g.members) {
			s.alarms.set(&g.members[member].session, now.Add(opts.settings(id).ShareSessionTimeout))
		}
	}
	clear(s.touched)
	s.gone = nil
}
