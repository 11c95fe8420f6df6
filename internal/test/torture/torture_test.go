package torture

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/queuetest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

var (
	tortureSeeds    = flag.Int("leat.torture-seeds", 1, "number of TestTorture runs, with consecutive seeds")
	tortureSeed     = flag.Uint64("leat.torture-seed", 0, "seed of the first TestTorture run; 0 picks a new seed")
	tortureDuration = flag.Duration("leat.torture-duration", 0, "how long each TestTorture run injects faults; 0 injects each fault once")
	tortureFaults   = flag.String("leat.torture-faults", "", "comma-separated faults for TestTorture; the default is all, split across concurrent runs if no duration is set")
	tortureHistory  = flag.String("leat.torture-history", "", "file to write the history of a failed TestTorture run to")
	tortureLog      = flag.Bool("leat.torture-log", false, "show the nodes' logs in TestTorture")
)

const (
	tortureTopic = "records"
	tortureGroup = "group"
	// The topic starts with torturePartitions and grows to at most torturePartitionsMax.
	torturePartitions    = 4
	torturePartitionsMax = 8
	// sharedShards is the number of Raft groups shared by topics without dedicated shards. It is
	// small, so that each shard has partitions of every topic.
	sharedShards = 4
	// healWithin is the time limit for calls to succeed again after a fault is healed. It is long
	// because test machines are slow.
	healWithin = 30 * time.Second
	// settleWithin is the time limit for replicas to converge and groups to consume everything.
	settleWithin = 60 * time.Second
	// moveWithin replaces settleWithin for the transactional group. Each step of a transaction may
	// be retried when CPU contention causes leader changes.
	moveWithin = 3 * settleWithin
)

// tortureParts is the number of runs that the faults are split across when each is injected once.
const tortureParts = 4

// TestTorture runs clients against a cluster under many kinds of faults, then checks the clients'
// history and the final contents of the replicas.
func TestTorture(t *testing.T) {
	testenv.SoakOnly(t, "uses the real clock and new seeds")
	duration, seed := *tortureDuration, *tortureSeed
	if seed == 0 {
		seed = rand.Uint64() >> 1
	}
	parts := [][]nemesisFault{chosenFaults(t)}
	if duration == 0 && *tortureFaults == "" {
		parts = make([][]nemesisFault, tortureParts)
		for i, f := range nemesisFaults {
			parts[i%tortureParts] = append(parts[i%tortureParts], f)
		}
	}
	for range *tortureSeeds {
		var runs sync.WaitGroup
		for _, faults := range parts {
			run := &torture{seed: seed, faults: faults, duration: duration, concurrent: len(parts) > 1}
			seed++
			runs.Go(func() { t.Run(fmt.Sprint(run.seed), run.run) }) // t.Parallel would limit the runs to the number of CPUs
		}
		runs.Wait()
		if t.Failed() {
			return
		}
	}
}

// torture is a run of TestTorture.
type torture struct {
	seed       uint64
	faults     []nemesisFault
	duration   time.Duration // 0 injects each fault once
	concurrent bool          // other runs execute concurrently

	began time.Time // start of the history

	t   *testing.T
	c   *simcluster.Cluster
	h   *history.History
	rng *rand.Rand // used by the nemesis

	queue  *queuetest.Workload // has its own history
	tables *tableWorkload
	dialed atomic.Pointer[leat.Log] // see dial
	tier   *tiering                 // nil in a run without a bucket

	nodes         []int         // current members; three, except during a fault
	partitions    atomic.Int32  // partitions in the topic
	dedicated     bool          // the topic has dedicated shards
	copies        int           // backups taken
	copied        time.Duration // start time of the last backup
	valueLogBytes int           // batch size from which batches go to the value log
	rotten        bool          // see rot

	ctx     context.Context // the clients' context; canceled before the final reads
	stop    context.CancelFunc
	lasting context.Context // canceled when the run ends, because some clients would block forever after a failure
	clients sync.WaitGroup
	quiet   atomic.Bool  // producers are paused
	sending atomic.Int64 // sends in flight

	mixing    atomic.Bool   // see messageNetwork
	overtaken atomic.Int64  // messages reordered while mixing was set
	dialled   atomic.Uint64 // connections dialed; gives each its own seed
	raftBytes sync.Map      // see raftBytesTo
	repeating atomic.Bool   // see lateRequests
	late      atomic.Int64  // requests replayed

	// steppedPast is a time that closeQueue has made the clocks skip. The tombstones of earlier leases may then take an hour.
	steppedPast time.Time
	clockJumps  atomic.Int64 // incremented before and after jumpClock, so odd while a clock may be wrong

	compacted atomic.Int64 // records removed by compaction
	retained  atomic.Int64 // partitions from which retention removed records

	standalone sync.WaitGroup  // the listeners of node 1 while it is a standalone Log
	leaks      []goleak.Option // known goroutine leaks

	logTails sync.Map // see logTailOf

	mu      sync.Mutex
	members []string // clients that consume as group members
	clocks  map[int]*wallClock
	lives   map[string]int
	logs    map[*leat.Log]string // names of node incarnations
	opened  map[int]seam.Node    // by node ID
	dead    map[int]bool         // nodes declared dead, whose replicas are to be rebuilt elsewhere
}

func (r *torture) run(t *testing.T) {
	names := make([]string, len(r.faults))
	for i, f := range r.faults {
		names[i] = f.name
	}
	t.Logf("replay with: make torture SEEDS=1 SEED=%d DURATION=%v FAULTS=%s",
		r.seed, r.duration, strings.Join(names, ","))
	r.began = time.Now()
	r.t, r.h, r.rng, r.nodes = t, history.New(r.seed), rand.New(rand.NewPCG(r.seed, 1)), []int{1, 2, 3}
	r.lives, r.logs = make(map[string]int), make(map[*leat.Log]string)
	r.clocks, r.opened, r.dead = make(map[int]*wallClock), make(map[int]seam.Node), make(map[int]bool)
	r.partitions.Store(torturePartitions)
	r.dedicated = r.rng.IntN(2) == 0
	r.valueLogBytes = []int{0, 1, 200}[r.rng.IntN(3)]
	if r.duration == 0 && r.has("rot") {
		r.valueLogBytes = 1
	}
	logEntries := []int{0, 100}[r.rng.IntN(2)]
	if r.duration == 0 && r.has("long-absence") {
		logEntries = 100
	}
	if r.chooseTiering() {
		r.tier = newTiering(r.seed)
		// Batches stay on disk while they are in the Raft log, and any ApartBytes makes segments small.
		logEntries, r.valueLogBytes = 100, cmp.Or(r.valueLogBytes, 64<<10)
	}
	if !r.concurrent { // the goroutines of other runs would look like leaks
		checkLeaks(t, &r.leaks)
	}
	t.Cleanup(r.standalone.Wait) // runs after the nodes have closed
	r.c = simcluster.New(t, 3, simcluster.Options{Seed: r.seed, NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
		cfg.RetentionCheckInterval, cfg.CompactionInterval = -1, -1
		cfg.Groups = leat.GroupsConfig{OffsetsPartitions: 4, SessionTimeout: 3 * time.Second, HeartbeatInterval: 300 * time.Millisecond, InitialRebalanceDelay: leat.AtOnce}
		cfg.MemTableBytes = 1 << 20
		cfg.TailCacheBytes = 1 << 20
		cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, ShardsPerFactor: sharedShards, ReplaceAfter: replaceAfter}
		cfg.Clock, cfg.Encryption = r.clock(id), testenv.Encryption()
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
		if !*tortureLog {
			cfg.Logger = slog.New(slog.NewTextHandler(r.logTailOf(id), nil))
		}
		cfg.Hooks.NodeDead = func(node uint64) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.dead[int(node)] = true
		}
		seam.Of(cfg).ApartBytes, seam.Of(cfg).RaftLogEntries = r.valueLogBytes, logEntries
		seam.Of(cfg).MergeWindow = time.Duration(id%2) * time.Millisecond // the load is too low for merges otherwise
		if r.tier != nil {
			cfg.Remote = &leat.RemoteConfig{Bucket: r.tier.connect(id, func() bool { return true }), AllowUnencrypted: true} // a late segment is harmless
		}
		seam.Of(cfg).Network = messageNetwork{seam.Of(cfg).Network, r}
		seam.Of(cfg).Opened = func(n seam.Node) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.opened[id] = n
		}
	}}})
	r.queue = queuetest.New(r.seed, r.c.Killed)
	defer r.reportFailure() // also after Fatal
	lasting, end := context.WithCancel(t.Context())
	r.lasting = lasting
	r.ctx, r.stop = context.WithCancel(lasting)
	defer r.clients.Wait()
	defer end()
	defer r.stop()
	alone := r.has(beginStandalone) && (r.duration == 0 || r.rng.IntN(2) == 0)
	if alone {
		r.startStandalone()
	} else {
		r.c.Start(r.nodes...)
	}
	cfg := leat.TopicConfig{Partitions: torturePartitions}
	if r.dedicated {
		cfg.DedicatedShards = 3
	}
	if err := r.admin(nil, "create topic "+tortureTopic, func() error {
		_, err := r.c.Node(1).CreateTopic(t.Context(), tortureTopic, cfg)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if err := r.admin(nil, "create topic "+stateTopic, func() error {
		_, err := r.c.Node(1).CreateTopic(t.Context(), stateTopic, leat.TopicConfig{Partitions: 1, CleanupPolicy: leat.Compact, Table: true})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	r.h.Declare(stateTopic, history.Topic{Compacted: true})
	r.openTables()
	r.openQueue()
	r.startClients()
	r.openBank()
	r.startTiering()
	if alone {
		r.convertToCluster()
		r.dial() // a dialed Log stops at the conversion, as after a restore
	}
	r.nemesis()
	r.finish()
	report := r.h.Check()
	t.Logf("%v; compaction removed %d records, retention shortened %d partitions", report, r.compacted.Load(), r.retained.Load())
	if report.Acked == 0 || report.RecordsRead == 0 || report.Trims == 0 || report.Hashes == 0 || report.LookUps == 0 || report.Watermarks == 0 || report.Keys == 0 || report.Transactions == 0 {
		t.Errorf("the run shows nothing: %v", report)
	}
	if err := report.Err(); err != nil {
		t.Error(err)
	}
}

// checkLeaks fails the test if goroutines that start from now on outlive it, unless they are among
// *known by then. Call it before creating the cluster, so that the nodes close first.
func checkLeaks(t *testing.T, known *[]goleak.Option) {
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, append(*known, before)...) })
}

// has reports whether the run includes a fault.
func (r *torture) has(fault string) bool {
	return slices.ContainsFunc(r.faults, func(f nemesisFault) bool { return f.name == fault })
}

// inside returns the test hooks of a node's latest incarnation.
func (r *torture) inside(id int) seam.Node {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.opened[id]
}

// incarnationName returns a name for a new incarnation of a client.
func (r *torture) incarnationName(client string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lives[client]++
	return fmt.Sprintf("%s.%d", client, r.lives[client])
}

func partition(p int32) history.Partition {
	return history.Partition{Topic: tortureTopic, Number: p}
}

// pause sleeps for d. It returns false if the clients should stop.
func (r *torture) pause(d time.Duration) bool {
	select {
	case <-r.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// finish heals all faults, lets the clients run for a while, and reads the replicas.
func (r *torture) finish() {
	r.c.Heal()
	r.c.Network().Fast()
	var down []int
	for _, id := range r.nodes {
		r.c.Disk(id).Repair()
		if r.c.Node(id) == nil {
			down = append(down, id)
		}
	}
	r.c.Start(down...)
	r.h.Note("nemesis", history.Heal{Within: healWithin})
	r.pause(time.Second)
	r.settleGroups()
	r.stop()
	r.clients.Wait()
	r.awaitTiered()
	r.closeBank()
	r.tables.eventually("each expired lease has a tombstone", (*tableClient).checkLeases) // before closeQueue steps the clocks
	r.closeQueue()
	r.closeTables()
	r.readReplicas()
	r.hashReplicas()
	r.checkTiering()
}

// settleGroups pauses the producers and waits until the groups have committed everything produced.
func (r *torture) settleGroups() {
	r.pauseProducers()
	r.awaitNoLag(tortureGroup, int(r.partitions.Load()), settleWithin)
	r.awaitNoLag(moversGroup, ordersPartitions, moveWithin)
	r.mu.Lock()
	members := slices.Clone(r.members)
	r.mu.Unlock()
	r.h.Note("main", history.Drained{Readers: members, Topic: tortureTopic})
}

func (r *torture) awaitNoLag(group string, partitions int, within time.Duration) {
	ctx, cancel := context.WithTimeout(r.t.Context(), within)
	defer cancel()
	for last := any(nil); ; {
		sum, err := r.lag(ctx, group, partitions)
		if err == nil && sum == 0 {
			return
		}
		if ctx.Err() == nil { // otherwise err only reports the timeout
			last = fmt.Sprintf("%d records behind, %v", sum, err)
		}
		if !r.pause(20*time.Millisecond) || ctx.Err() != nil {
			r.t.Errorf("invariant 19: %v after all is whole group %s has not read everything: %v\n%s", within, group, last, r.describeGroup(group))
			return
		}
	}
}

// describeGroup returns each node's view of a group.
func (r *torture) describeGroup(name string) string {
	var out strings.Builder
	for _, id := range r.nodes {
		ctx, cancel := context.WithTimeout(r.t.Context(), lagWithin)
		lag, lagErr := r.c.Node(id).GroupLag(ctx, name)
		group, err := r.c.Node(id).DescribeGroup(ctx, name)
		cancel()
		fmt.Fprintf(&out, "node %d: group %+v, %v\n", id, group, errors.Join(lagErr, err))
		for _, p := range lag {
			fmt.Fprintf(&out, "\t%v: committed %d at %v, it has [%d, %d)\n", p.TopicPartition, p.Committed, p.CommittedAt, p.LogStart, p.HighWatermark)
		}
	}
	return out.String()
}

// lagWithin is the time limit for a node to report a group's lag.
const lagWithin = 10 * time.Second

// lag returns a group's lag in records. It combines the views of all nodes, because a follower may
// be behind the leader.
func (r *torture) lag(ctx context.Context, group string, partitions int) (sum int64, err error) {
	for _, id := range r.nodes {
		asked, cancel := context.WithTimeout(ctx, lagWithin)
		lag, err := r.c.Node(id).GroupLag(asked, group)
		cancel()
		if err == nil && len(lag) != partitions {
			err = fmt.Errorf("it knows the lag of %d partitions", len(lag))
		}
		if err != nil {
			return sum, fmt.Errorf("node %d: %w", id, err)
		}
		for _, p := range lag {
			sum += p.Lag
		}
	}
	return sum, nil
}

// readReplicas waits for the replicas to converge, then reads all of them on every node.
func (r *torture) readReplicas() {
	ctx, cancel := context.WithTimeout(r.t.Context(), settleWithin)
	defer cancel()
	partitions := []history.Partition{{Topic: stateTopic}}
	for p := range r.partitions.Load() {
		partitions = append(partitions, partition(p))
	}
	for _, p := range partitions {
		for {
			type bounds struct{ start, end leat.Offset }
			infos := make(map[int]leat.PartitionInfo)
			all := make(map[bounds]bool)
			var failed error
			for id := 1; id <= r.c.Len(); id++ {
				if l := r.c.Node(id); l != nil {
					info, err := info(ctx, l, p)
					failed = errors.Join(failed, err)
					infos[id] = info
					all[bounds{info.LogStart, info.HighWatermark}] = true
				}
			}
			if failed == nil && len(all) == 1 {
				for _, id := range slices.Sorted(maps.Keys(infos)) {
					r.readReplica(ctx, id, p, infos[id])
				}
				break
			}
			select {
			case <-ctx.Done():
				r.t.Errorf("invariant 19: replicas of partition %v are not equally far %v after all is whole: %+v, %v", p, settleWithin, infos, failed)
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
}

func info(ctx context.Context, l *leat.Log, p history.Partition) (leat.PartitionInfo, error) {
	part, err := partitionOf(ctx, l, p.Topic, p.Number)
	if err != nil {
		return leat.PartitionInfo{}, err
	}
	return part.Info(ctx)
}

func partitionOf(ctx context.Context, l *leat.Log, topic string, p int32) (*leat.Partition, error) {
	t, err := l.Topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	return t.Partition(p)
}

func (r *torture) readReplica(ctx context.Context, id int, p history.Partition, info leat.PartitionInfo) {
	c, err := r.c.Node(id).NewConsumer(leat.Assign(p.Topic, p.Number), leat.StartAt(leat.AtOffset(info.LogStart)))
	if err != nil {
		r.t.Error(err)
		return
	}
	defer c.Close()
	replica := history.Replica{Name: simcluster.HostName(id), Partition: p, Start: int64(info.LogStart), End: int64(info.HighWatermark)}
	rows := make(map[string]string)
	for next := info.LogStart; next < info.HighWatermark; {
		rs, err := c.Poll(ctx, 0)
		if err != nil {
			r.t.Errorf("reading partition %v by node %d from offset %d, with %d due: %v", p, id, next, info.HighWatermark, err)
			return
		}
		for _, rec := range rs {
			replica.Records = append(replica.Records, history.Record{Offset: int64(rec.Offset), Value: string(rec.Value)})
			rows[string(rec.Key)] = string(rec.Value)
			next = rec.Offset + 1
		}
	}
	r.h.Replica(replica)
	if p.Topic == stateTopic {
		r.compareRows(ctx, simcluster.HostName(id), r.c.Node(id), rows)
	}
}

// hashReplicas compares the contents of each Raft group's replicas at the same applied index,
// including the group coordinator's topics.
func (r *torture) hashReplicas() {
	ctx, cancel := context.WithTimeout(r.t.Context(), settleWithin)
	defer cancel()
	for hashed := make(map[uint64]bool); ; {
		info, err := r.c.Node(r.nodes[0]).ClusterInfo(ctx)
		last := errors.Join(err, isSettled(info))
		for _, s := range info.Shards {
			if s.Kind == "metadata" || hashed[s.ID] {
				continue
			}
			if err := r.hashShard(s); err != nil {
				last = errors.Join(last, err)
			} else {
				hashed[s.ID] = true
			}
		}
		if last == nil {
			return
		}
		select {
		case <-ctx.Done():
			r.t.Errorf("invariant 19: replicas are not equally far %v after all is whole: %v", settleWithin, last)
			return
		case <-time.After(20 * time.Millisecond): // poll until the replicas converge
		}
	}
}

// hashShard records the hashes of a Raft group's replicas, or returns an error if their applied
// indexes differ.
func (r *torture) hashShard(s leat.ShardInfo) error {
	var replicas []history.Replica
	for _, on := range s.Replicas {
		sum, applied, err := r.inside(int(on.Node)).ShardHash(base.ShardID(s.ID))
		if err != nil {
			return fmt.Errorf("shard %d on node %d: %w", s.ID, on.Node, err)
		}
		replicas = append(replicas, history.Replica{
			Name: simcluster.HostName(int(on.Node)), Partition: history.Partition{Topic: fmt.Sprintf("shard %d", s.ID)}, Applied: uint64(applied), Hash: fmt.Sprintf("%x", sum)})
		if applied != base.RaftIndex(replicas[0].Applied) {
			return fmt.Errorf("shard %d is at index %d on node %d and at %d on node %d", s.ID, replicas[0].Applied, s.Replicas[0].Node, applied, on.Node)
		}
	}
	for _, replica := range replicas {
		r.h.Replica(replica)
	}
	return nil
}
