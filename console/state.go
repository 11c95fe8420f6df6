package console

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// freshness is how long a snapshot is cached and shared between requests.
const freshness = time.Second

// Automatic refreshes accept an older snapshot, so that an open page is cheap on any cluster.
// Querying the brokers takes at most 1/askedShare of the time, but a full snapshot is fetched at
// least every restFreshness, even when the Log is idle.
const (
	askedShare    = 150
	restFreshness = 30 * time.Second
)

// slowFreshness is how long slowly changing values are cached: log start offsets and disk usage.
const slowFreshness = 10 * time.Second

// probeTimeout is how long a node may take to respond before it counts as unreachable. If it accepted no
// connection, no other is tried for shunTime.
const (
	probeTimeout = 3 * time.Second
	shunTime     = 10 * time.Second
)

// nodeTimeout bounds the wait for all nodes, once one node has responded.
const nodeTimeout = 4 * time.Second

// changeTimeout bounds the wait for a change to appear in the metadata, which is polled every
// changePause.
const (
	changeTimeout = 3 * time.Second
	changePause   = 20 * time.Millisecond
)

// state caches the state of the brokers. Only page requests refresh it.
type state struct {
	access atomic.Pointer[accessAPIs] // nil until first queried

	mu      base.WaitMutex // held during a refresh, so that concurrent requests share it
	now     *snapshot
	commits int64     // Console.commits before now was fetched; -1 if unknown
	fetched time.Time // when fetching now ended
	history history
}

// snapshot is the state of the cluster at one time. It is immutable once built.
type snapshot struct {
	At            time.Time
	Cluster       string
	Controller    int32
	Nodes         []*node                 // sorted by id
	Topics        []*topic                // sorted by name
	Groups        []*group                // sorted by name
	Queues        []*adminclient.Queue    // sorted by name
	Aggregates    []aggregatestate.Status // sorted by name and version
	AggregatesErr error                   // why Aggregates may be incomplete
	GroupsErr     error                   // why Groups and Queues may be incomplete
	NodesErr      error                   // why Nodes may lack fenced nodes or drain states
	Gaps          []string                // see explainGaps
	Limits        []string                // the last of Gaps, which the user's ACLs cause
	QueueLimits   []string                // like Limits, but only for the pages that list queues
	Outage        adminclient.Outage

	hidden     *wire.HiddenPartitions // nil if the brokers do not report it
	visibility adminclient.Visibility
	topics     map[string]*topic
	groups     map[string]*group
	lags       adminclient.Lags
	counts     adminclient.Lags // see discountMarkers
	slow       time.Time        // when log start offsets and disk usage were fetched
	asked      time.Time        // when it was fetched; At is later if nothing has changed since
	took       time.Duration    // how long fetching took
}

// NoQuorum reports whether the cluster has no controller, so that its metadata may be stale.
func (s *snapshot) NoQuorum() bool { return s.Controller < 0 }

// renewed returns a copy of s with the current time, for when nothing has changed.
func (s *snapshot) renewed() *snapshot {
	now := *s
	now.At = time.Now()
	now.Topics, now.topics = make([]*topic, len(s.Topics)), make(map[string]*topic, len(s.Topics))
	for i, t := range s.Topics {
		same := *t // its rate changes
		now.Topics[i], now.topics[t.Name] = &same, &same
	}
	return &now
}

// refreshSeconds returns the refresh interval of a page.
func (s *snapshot) refreshSeconds() int { return min(max(int(s.took/(20*time.Millisecond)), 2), 5) }

type node struct {
	adminclient.DrainState
	adminclient.Health
	ID                int32
	Addr, Rack        string
	Down, Controller  bool
	Silent            bool  // unreachable
	Leaders, Replicas int   // unknown if the metadata is incomplete
	Bytes             int64 // of its replicas, or unknown
	Total, Usable     int64 // disk space; -1 if unknown
	DirErr            error // a failed log directory
	DirsErr           error // why its disks are unknown
	HealthErr         error // why Health is unknown

	unreachable error // why it did not respond to this snapshot's first request
}

type topic struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions []*partition // sorted by number
	Records    int64        // or unknown; an upper bound unless the brokers have counted them
	Bytes      int64        // of one replica, or unknown
	Rate       float64      // records per second, or unknown
	Err        error        // why Partitions is incomplete
	Replicas   int          // replication factor

	ends       int64 // sum of the partitions' end offsets without markers, or unknown
	markers    int64 // the offsets without a record that were added since the first snapshot
	offsetsErr error // why an offset is unknown
}

func (t *topic) gap() error { return cmp.Or(t.Err, t.offsetsErr) }

// partition is kept small, because there may be many.
type partition struct {
	Number     int32
	Leader     int32 // -1 if there is none
	Epoch      int32
	on         *placement
	Start, End int64 // -1 if unknown
	Bytes      int64 // -1 if unknown
}

// placement is a replica set and its ISR. Partitions with the same placement share one value.
type placement struct{ replicas, inSync []int32 }

// Replicas returns the ids of the nodes that host the partition.
func (p *partition) Replicas() []int32 { return p.on.replicas }
func (p *partition) ISR() []int32      { return p.on.inSync }

// Records returns an upper bound on the number of records, or unknown.
func (p *partition) Records() int64 { return adminclient.Lag(0, p.Start, p.End) }

// Behind reports whether the partition is under-replicated.
func (p *partition) Behind() bool { return len(p.on.inSync) < len(p.on.replicas) }

type group struct {
	Name, State, Type string
	Lag               int64    // sum over all partitions of Topics, or unknown; 0 for a mirror's checkpoints
	Topics            []string // assigned, or with a committed offset
	Err               error    // why commits may be incomplete

	commits    commits
	deleted    int64 // offsets that were deleted before the group read it
	membersErr error // why Topics may lack assigned topics
	Omits      bool  // the ACLs hide some of its commits

	mirrored map[base.TopicPartition]*mirrorStatus // nil unless a mirror has committed its status
}

// Idle reports whether a group has no members.
func (g *group) Idle() bool { return g.State == "Empty" || g.State == "Dead" }

// commits holds a group's committed offsets by topic, sorted by partition.
type commits map[string][]commit

type commit struct {
	partition int32
	at        int64
}

func (c commits) of(tp base.TopicPartition) (at int64, ok bool) {
	list := c[tp.Topic]
	i, ok := slices.BinarySearchFunc(list, tp.Partition, func(a commit, n int32) int { return cmp.Compare(a.partition, n) })
	if !ok {
		return 0, false
	}
	return list[i].at, true
}

func (c commits) all() iter.Seq2[base.TopicPartition, int64] {
	return func(yield func(base.TopicPartition, int64) bool) {
		for t, list := range c {
			for _, one := range list {
				if !yield(base.TopicPartition{Topic: t, Partition: one.partition}, one.at) {
					return
				}
			}
		}
	}
}

// loadSnapshot returns a recent snapshot, from the cache if possible.
func (c *Console) loadSnapshot(ctx context.Context) (*snapshot, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	s, arrived := &c.state, time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	// A slow refresh is stale when it ends. If those who waited for it fetched one each, most would run out of time.
	if s.now != nil && (time.Since(s.now.At) < freshness || s.fetched.After(arrived)) {
		return s.now, nil
	}
	commits := c.commits()
	if s.now != nil && ctx.Value(refreshing{}) != nil {
		age := time.Since(s.now.asked)
		if age < restFreshness && commits >= 0 && commits == s.commits && len(s.now.Gaps) == 0 {
			s.now = s.now.renewed()
			s.history.add(s.now, c.traffic())
			return s.now, nil
		}
		if age < min(askedShare*s.now.took, restFreshness) {
			return s.now, nil
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, unreachable(ctx, err)
	}
	now, err := fetchSnapshot(ctx, client, s.now)
	if err != nil {
		return nil, unreachable(ctx, err)
	}
	now.discountMarkers(ctx, client, s.history.last)
	if s.access.Load() == nil {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		s.access.Store(askAccessAPIs(ctx, client))
	}
	counted := c.traffic()
	if s.history.last == nil {
		s.history.addPast(ctx, client, now, counted)
	}
	s.history.add(now, counted)
	s.now, s.commits, s.fetched = now, commits, time.Now()
	return now, nil
}

// invalidate drops the cached snapshot after a change.
func (c *Console) invalidate() {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	c.state.now = nil
}

// invalidateUpTo drops the cached snapshot, unless all its values were fetched after a time.
func (c *Console) invalidateUpTo(at time.Time) {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	if now := c.state.now; now != nil && !now.slow.After(at) {
		c.state.now = nil
	}
}

// await polls until applied reports that a change is visible, because metadata may propagate after the
// response. It gives up after changeTimeout; the next page then shows the current state.
func (c *Console) await(ctx context.Context, applied func(s *snapshot) bool) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	pause := time.NewTicker(changePause)
	defer pause.Stop()
	for {
		c.invalidate()
		if s, err := c.loadSnapshot(ctx); err != nil || applied(s) {
			return
		}
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}

// unreachable returns the error of a page for which no broker has responded. If the page has run out of time, the cause is unknown.
func unreachable(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return &pageError{status: 504, text: "The brokers did not respond in time.", todo: "Reload this page.", err: cause}
	}
	return &pageError{status: 502, text: "The brokers are unreachable.", todo: "Check that they have finished starting, that the address is that of a Kafka listener, and whether it needs TLS. Then reload this page.", err: err}
}
