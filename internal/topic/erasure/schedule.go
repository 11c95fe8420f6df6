package erasure

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

const (
	// setting holds a schedule as JSON.
	setting = "erasure"
	// intervalMin is the shortest time between two scheduled runs for a topic.
	intervalMin = 10 * time.Minute
)

// schedule decides which run is due. It is stored, because the program may restart more often than a topic is due.
type schedule struct {
	// Requested is set from the start of a requested run until one has succeeded.
	Requested bool `json:"requested,omitempty"`
	// Ends has the ends that partitions with min.compaction.lag.ms had at the last request. A repeated run does not wait for
	// later deletions, which may never cease. Without a request, it has the ends of a scheduled run that Close has interrupted.
	Ends map[base.PartitionID]base.Offset `json:"ends,omitempty"`
	// Topics holds, by id, those that set max.compaction.lag.ms. A deleted one stays until it has been erased.
	Topics map[string]*scheduled `json:"topics,omitempty"`

	loaded  bool
	failed  time.Time
	backoff time.Duration
}

type scheduled struct {
	Partitions []base.PartitionID `json:"partitions"`
	Interval   time.Duration      `json:"interval_ns"`
	// Last is when the last run began, or else when the topic was first seen.
	Last time.Time `json:"last"`

	erased string // the result of describe before the last run since Open
}

// plan is what a run covers. partitions is empty if that is everything.
type plan struct {
	began      time.Time
	topics     []*catalog.Topic
	partitions []base.PartitionID
	due        map[string]string // by id: the result of describe, or "" for a topic that leaves the schedule
}

// plan returns the next run, or nil. It first stores that the run is requested, and any new topics.
func (s *schedule) plan(o *Options, requested bool) (*plan, error) {
	p := &plan{began: o.Clock.Now(), due: make(map[string]string)}
	if !requested && p.began.Sub(s.failed).Abs() < s.backoff {
		return nil, nil
	}
	if err := s.load(o); err != nil {
		return nil, errors.Join(err, s.ended(o, p, false))
	}
	changed, all := requested, o.Catalog.All()
	s.Requested = s.Requested || requested
	if requested || s.Ends == nil {
		s.Ends = make(map[base.PartitionID]base.Offset)
	}
	lagging := make(map[string]*catalog.Topic)
	for _, t := range all {
		if c := t.Config(); c.MaxCompactionLag != topicconfig.Forever {
			id := hex.EncodeToString(t.ID[:])
			lagging[id], changed = t, s.track(id, t, intervalOf(c), p.began) || changed
		}
	}
	if changed {
		if err := s.save(o); err != nil {
			return nil, errors.Join(err, s.ended(o, p, false))
		}
	}
	for id, st := range s.Topics {
		t := lagging[id]
		if !s.Requested && (p.began.Sub(st.Last).Abs() < st.Interval || t != nil && !o.Policy.Compacts()) {
			continue
		}
		if t != nil {
			now := describe(o, t, p.began)
			if now == st.erased && !s.Requested {
				st.Last = p.began
				continue
			}
			p.topics, p.due[id] = append(p.topics, t), now
		} else {
			p.due[id] = ""
		}
		p.partitions = append(p.partitions, st.Partitions...)
	}
	switch {
	case s.Requested:
		p.topics, p.partitions = all, nil
	case len(p.due) == 0:
		return nil, nil
	}
	return p, nil
}

// intervalOf returns the time between two runs for a topic. A deletion that one run finds in the tail waits for the next,
// so the runs of a compacted topic are closer together by the age of the tail, up to half of the lag.
func intervalOf(c *topicconfig.Config) time.Duration {
	var tail time.Duration
	if c.CleanupPolicy.Compacts() {
		tail = c.MaxCompactionLag / 2
		if c.SegmentAge != topicconfig.Forever {
			tail = min(tail, c.SegmentAge)
		}
	}
	return max(c.MaxCompactionLag-tail, intervalMin)
}

// track adds or updates a topic, and reports whether it has changed.
func (s *schedule) track(id string, t *catalog.Topic, interval time.Duration, now time.Time) bool {
	st := s.Topics[id]
	if st == nil {
		st = &scheduled{Last: now}
		s.Topics[id] = st
	}
	if st.Interval == interval && len(st.Partitions) == len(t.Partitions()) {
		return false
	}
	st.Interval, st.Partitions = interval, nil
	for _, p := range t.Partitions() {
		st.Partitions = append(st.Partitions, p.At.ID())
	}
	return true
}

// describe returns a text that stays the same while a topic has nothing new to erase.
func describe(o *Options, t *catalog.Topic, now time.Time) string {
	var sums [4]int64
	for _, p := range t.Partitions() {
		if !o.Engine.Stores(p.At) {
			continue
		}
		stored, err := local.Open(p)
		queues, failed := o.Store.ShareGroups(p.At.ID())
		if err != nil || failed != nil || len(queues) > 0 || stored.Revisit() != 0 || t.Config().RowTTL != 0 {
			return now.String() // time alone may have deleted something, and the run reports an error
		}
		if t.Config().CleanupPolicy.Compacts() && stored.CompactedTo() < stored.HighWatermark() {
			return now.String() // the run may leave a tail
		}
		sums = [4]int64{sums[0] + 1, sums[1] + int64(stored.LogStart()), sums[2] + int64(stored.HighWatermark()), sums[3] + stored.Records()}
	}
	return fmt.Sprint(sums)
}

// ended records the outcome of a run.
func (s *schedule) ended(o *Options, p *plan, erased bool) error {
	if !erased {
		s.failed, s.backoff = o.Clock.Now(), base.NextDelay(s.backoff, retryMin, retryMax)
		if len(s.Ends) == 0 {
			return nil
		}
		return s.save(o)
	}
	s.Requested, s.Ends, s.backoff = false, nil, 0
	for id, state := range p.due {
		s.Topics[id].Last, s.Topics[id].erased = p.began, state
		if state == "" {
			delete(s.Topics, id)
		}
	}
	return s.save(o)
}

func (s *schedule) load(o *Options) error {
	if s.loaded {
		return nil
	}
	b, ok, err := o.Store.Get(setting)
	if err != nil {
		return engine.MapError(err)
	}
	if ok && (json.Unmarshal(b, s) != nil || slices.Contains(slices.Collect(maps.Values(s.Topics)), nil)) {
		*s = schedule{Requested: true} // covers whatever was due
	}
	s.loaded = true
	if s.Topics == nil {
		s.Topics = make(map[string]*scheduled)
	}
	return nil
}

func (s *schedule) save(o *Options) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return engine.MapError(o.Store.SetUncaptured(setting, b))
}
