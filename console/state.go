package console

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// freshness is for how long what brokers said is good enough: several who look share it.
const freshness = time.Second

// Pages that look again by themselves are content with less, so that an open one costs little however much
// the brokers have: asking takes a small part of the time, one in askedShare, and at rest everything is asked
// for every restFreshness.
const (
	askedShare    = 150
	restFreshness = 30 * time.Second
)

// slowFreshness is the same for what changes slowly.
const slowFreshness = 10 * time.Second

// nodePatience is for how long the answers of all nodes are waited for, once there is one.
const nodePatience = 4 * time.Second

// changePatience is for how long a change is looked for that brokers have made, every changePause.
const (
	changePatience = 3 * time.Second
	changePause    = 20 * time.Millisecond
)

// state is what is known of the brokers. Nobody keeps it up to date but who looks.
type state struct {
	access atomic.Pointer[accessAPIs] // nil: nobody has asked yet

	mu      base.WaitMutex // held while brokers are asked, so that they are asked once
	now     *snapshot
	commits int64 // of the Log before now was asked for, -1 if they are not known
	history history
}

// snapshot is all that the brokers have, at one moment. It is not changed once it is made.
type snapshot struct {
	At         time.Time
	Cluster    string
	Controller int32
	Nodes      []*node  // by their numbers
	Topics     []*topic // by their names
	Groups     []*group // by their names
	GroupsErr  error    // why Groups may be incomplete
	NodesErr   error    // why Nodes may lack those that are down, or their drain states
	Gaps       []string // see gaps

	topics map[string]*topic
	groups map[string]*group
	slow   time.Time     // when it was asked where partitions begin, and what they take on disk
	asked  time.Time     // when it was asked for: At is later if nothing has changed since
	took   time.Duration // to ask for it
}

// NoQuorum reports whether the cluster has no controller, so that its metadata may be stale.
func (s *snapshot) NoQuorum() bool { return s.Controller < 0 }

// again returns what there is now, if nothing has changed.
func (s *snapshot) again() *snapshot {
	now := *s
	now.At = time.Now()
	now.Topics, now.topics = make([]*topic, len(s.Topics)), make(map[string]*topic, len(s.Topics))
	for i, t := range s.Topics {
		same := *t // its rate changes
		now.Topics[i], now.topics[t.Name] = &same, &same
	}
	return &now
}

// pace is how many seconds a page waits until it looks again.
func (s *snapshot) pace() int { return min(max(int(s.took/(20*time.Millisecond)), 2), 5) }

type node struct {
	ID                int32
	Addr, Rack        string
	Down, Controller  bool
	Silent            bool  // it does not answer
	Leaders, Replicas int   // unknown if the metadata is incomplete
	Bytes             int64 // of its replicas, or unknown
	Total, Usable     int64 // of its disk, -1 if it is not known
	Drains, Draining  bool  // whether brokers can drain it, and do
	Shards            int   // that have a replica on it
	Obstacle          string
	DirErr            error // of a disk that failed
	DirsErr           error // why its disks are unknown
}

type topic struct {
	Name       string
	ID         [16]byte
	Internal   bool
	Partitions []*partition // by their numbers
	Records    int64        // from the start to the end, or unknown; fewer are there if it is compacted
	Bytes      int64        // of one replica, or unknown
	Rate       float64      // records a second, or unknown
	Err        error        // why Partitions is incomplete
	Replicas   int          // of each partition

	ends       int64 // sum of its partitions' ends, or unknown
	offsetsErr error // why an offset is unknown
}

func (t *topic) gap() error { return cmp.Or(t.Err, t.offsetsErr) }

// partition is small, as there may be many.
type partition struct {
	Number     int32
	Leader     int32 // -1 without one
	Epoch      int32
	on         *placement
	Start, End int64 // -1 if they are not known
	Bytes      int64 // the same
}

// placement is the nodes that have a partition, and those of them in sync. Partitions share it.
type placement struct{ replicas, inSync []int32 }

// Replicas are the nodes that have it, ISR those that are in sync.
func (p *partition) Replicas() []int32 { return p.on.replicas }
func (p *partition) ISR() []int32      { return p.on.inSync }

// Records is how many there are at most, or unknown.
func (p *partition) Records() int64 { return p.lag(0) }

// Behind reports whether a replica is not in sync.
func (p *partition) Behind() bool { return len(p.on.inSync) < len(p.on.replicas) }

type group struct {
	Name, State, Type string
	Lag               int64 // of all partitions that it has committed for, or unknown
	Topics            []string
	Err               error // why commits may be incomplete

	commits commits
}

// Idle reports whether a group has no members.
func (g *group) Idle() bool { return g.State == "Empty" || g.State == "Dead" }

// commits are the offsets of topics from which a group goes on, in the order of the partitions.
type commits map[string][]commit

type commit struct {
	partition int32
	at        int64
}

func (c commits) of(tp topicPartition) (at int64, ok bool) {
	list := c[tp.Topic]
	i, ok := slices.BinarySearchFunc(list, tp.Partition, func(a commit, n int32) int { return cmp.Compare(a.partition, n) })
	if !ok {
		return 0, false
	}
	return list[i].at, true
}

func (c commits) all() iter.Seq2[topicPartition, int64] {
	return func(yield func(topicPartition, int64) bool) {
		for t, list := range c {
			for _, one := range list {
				if !yield(topicPartition{t, one.partition}, one.at) {
					return
				}
			}
		}
	}
}

type topicPartition struct {
	Topic     string
	Partition int32
}

func (a topicPartition) compare(b topicPartition) int {
	return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// look returns what the brokers have now, or had a moment ago.
func (c *Console) look(ctx context.Context) (*snapshot, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	s := &c.state
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now != nil && time.Since(s.now.At) < freshness {
		return s.now, nil
	}
	commits := c.commits()
	if s.now != nil && ctx.Value(refreshing{}) != nil {
		age := time.Since(s.now.asked)
		if age < restFreshness && commits >= 0 && commits == s.commits && len(s.now.Gaps) == 0 {
			s.now = s.now.again()
			s.history.add(s.now, c.traffic())
			return s.now, nil
		}
		if age < min(askedShare*s.now.took, restFreshness) {
			return s.now, nil
		}
	}
	if err := ctx.Err(); err != nil {
		return nil, context.Cause(ctx)
	}
	now, err := ask(ctx, client, s.now)
	if err != nil {
		return nil, unreachable(ctx, err)
	}
	if s.access.Load() == nil {
		s.access.Store(askAccessAPIs(ctx, client))
	}
	counted := c.traffic()
	if s.history.last == nil {
		s.history.addPast(ctx, client, now, counted)
	}
	s.history.add(now, counted)
	s.now, s.commits = now, commits
	return now, nil
}

// forget makes the next look ask again: something was changed.
func (c *Console) forget() {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	c.state.now = nil
}

// await waits until a change is seen: brokers may tell of it a moment after they have made it. It gives
// up after a while, for the page that comes next tells what there is.
func (c *Console) await(ctx context.Context, made func(s *snapshot) bool) {
	ctx, cancel := context.WithTimeout(ctx, changePatience)
	defer cancel()
	pause := time.NewTicker(changePause)
	defer pause.Stop()
	for {
		c.forget()
		if s, err := c.look(ctx); err != nil || made(s) {
			return
		}
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}

func unreachable(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return &pageError{status: 502, text: "The brokers cannot be reached.", todo: "Look whether they run, and whether the address is right. This page can be loaded again at any time.", err: err}
}
