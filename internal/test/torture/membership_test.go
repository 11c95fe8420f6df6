package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
)

// changeWithin is the time limit for a cluster change that is disturbed by a fault.
const changeWithin = 90 * time.Second

// replaceNode adds a fourth node and removes one of the four, possibly during another fault.
func (r *torture) replaceNode() {
	r.startClientsOf(r.addNode())
	r.hold(500)
	if r.rng.IntN(2) == 0 {
		r.reassign(tortureTopic)
		r.hold(200)
	}
	gone := r.randomNode() // may be the new node
	r.remove(gone, r.disturbance(gone))
}

// replaceDead replaces a node that is permanently down.
func (r *torture) replaceDead() {
	dead := r.randomNode()
	r.fault("node %d is down permanently", dead)
	r.c.Kill(dead)
	r.hold(500)
	r.startClientsOf(r.addNode())
	r.remove(dead, r.disturbance(dead))
}

// reassign requests a reassignment of a topic to three nodes in random order, as Kafka's tools do.
// The request may be rejected, and the reassignment may still be in progress during the next fault.
func (r *torture) reassign(name string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.RetryTimeout(callTimeout))
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(r.t.Context(), callTimeout)
	defer cancel()
	var to []int32
	for _, i := range r.rng.Perm(len(r.nodes))[:3] {
		to = append(to, int32(r.nodes[i]))
	}
	topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	topic.Topic = name
	for p := range r.partitionsOf(name) {
		part := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
		part.Partition, part.Replicas = p, to
		topic.Partitions = append(topic.Partitions, part)
	}
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = append(req.Topics, topic)
	_ = r.admin(nil, fmt.Sprintf("move topic %s to nodes %v", name, to), func() error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		err = kerr.ErrorForCode(resp.ErrorCode)
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
		return err
	})
}

// partitionsOf returns the number of partitions in a topic.
func (r *torture) partitionsOf(topic string) int32 {
	_, l := r.c.NextRunning(0, 0)
	if l == nil {
		return 0
	}
	t, err := l.Topic(r.t.Context(), topic)
	if err != nil {
		return 0
	}
	return int32(t.NumPartitions())
}

func (r *torture) addNode() int {
	wait := r.disturb(r.disturbance(0))
	var id int
	_ = r.admin(nil, fmt.Sprintf("add node %d", r.c.Len()+1), func() error {
		id = r.c.AddNode()
		return nil
	})
	wait()
	r.nodes = append(r.nodes, id)
	return id
}

func (r *torture) remove(id int, disturb func(context.Context) error) {
	wait := r.disturb(disturb)
	ctx, cancel := context.WithTimeout(r.t.Context(), changeWithin)
	defer cancel()
	err := r.admin(nil, fmt.Sprintf("drain and remove node %d", id), func() error { return r.c.TryRemoveNode(ctx, id) })
	wait()
	if err != nil {
		r.t.Fatalf("invariant 19: %v", err)
	}
	r.nodes = slices.DeleteFunc(r.nodes, func(n int) bool { return n == id })
	// No node may lose its disk before this completes, or two of the three metadata voters could be
	// gone.
	r.eventually("another node has replaced it as a metadata voter", func(ctx context.Context, l *leat.Log) error {
		info, err := l.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		meta := info.Shards[slices.IndexFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Kind == "metadata" })]
		if meta.Moving || slices.ContainsFunc(meta.Replicas, func(r leat.ReplicaInfo) bool { return r.Node == uint64(id) || r.State != "voter" }) {
			return fmt.Errorf("the metadata is %+v", meta)
		}
		return nil
	})
}

// addPartition adds a partition to the topic, possibly while a leader loses power.
func (r *torture) addPartition() {
	n := r.partitions.Load()
	if n == torturePartitionsMax {
		return
	}
	wait := r.disturb(r.disturbance(0))
	r.eventually("a partition is added", func(ctx context.Context, l *leat.Log) error {
		err := r.admin(l, fmt.Sprintf("add partition %d to topic %s", n, tortureTopic), func() error {
			return l.AddPartitions(ctx, tortureTopic, int(n)+1)
		})
		if t, terr := l.Topic(ctx, tortureTopic); err != nil && terr == nil && t.NumPartitions() == int(n)+1 {
			return nil // added by an earlier call whose response was lost
		}
		return err
	})
	wait()
	r.partitions.Store(n + 1)
}

// replicationFactor lowers the topic's replication factor and restores it.
func (r *torture) replicationFactor() {
	if !r.dedicated {
		return // shared shards keep their replication factor
	}
	for _, factor := range []int{1 + r.rng.IntN(2), 3} {
		wait := r.disturb(r.disturbance(0))
		what := fmt.Sprintf("the topic has replication factor %d", factor)
		r.eventually(what, func(ctx context.Context, l *leat.Log) error {
			return r.admin(l, fmt.Sprintf("set the replication factor of topic %s to %d", tortureTopic, factor), func() error {
				return l.SetReplicationFactor(ctx, tortureTopic, factor)
			})
		})
		r.eventually(what, func(ctx context.Context, l *leat.Log) error {
			info, err := l.ClusterInfo(ctx)
			if err == nil && slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Kind == "dedicated" && len(s.Replicas) != factor }) {
				err = fmt.Errorf("shards %+v", info.Shards)
			}
			return errors.Join(err, isSettled(info))
		})
		wait()
		r.hold(500)
	}
}

// isSettled returns nil if no replica is moving, lost or damaged.
func isSettled(info leat.ClusterInfo) error {
	for _, s := range info.Shards {
		if s.Moving || slices.ContainsFunc(s.Replicas, func(r leat.ReplicaInfo) bool { return r.State == "lost" || r.State == "damaged" }) {
			return fmt.Errorf("shard %d is %+v", s.ID, s)
		}
	}
	return nil
}

// eventually calls do on each node in turn until it succeeds.
func (r *torture) eventually(what string, do func(context.Context, *leat.Log) error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), changeWithin)
	defer cancel()
	for id, last := 0, error(nil); ; {
		var l *leat.Log
		if id, l = r.c.NextRunning(id, 0); l == nil {
			last = errors.Join(last, errors.New("no node runs"))
		} else {
			once, cancel := context.WithTimeout(ctx, callTimeout)
			last = do(once, l)
			cancel()
			if last == nil {
				return
			}
		}
		select {
		case <-ctx.Done():
			r.t.Fatalf("invariant 19: %s: not within %v: %v", what, changeWithin, last)
		case <-time.After(20 * time.Millisecond): // retry
		}
	}
}

// disturb runs a function returned by disturbance in the background, and returns a function that
// waits for it.
func (r *torture) disturb(do func(context.Context) error) (wait func()) {
	done := make(chan error, 1)
	r.clients.Go(func() {
		err := do(r.t.Context())
		if err != nil {
			r.t.Error(err) // report now, because this may cause another failure first
		}
		done <- err
	})
	return func() {
		if <-done != nil {
			r.t.FailNow()
		}
	}
}

// powerFailure makes a node lose power at one of its next fsyncs. The returned function, for use
// with disturb, waits for the power loss and restarts the node.
func (r *torture) powerFailure(id, fsyncsMax int) func(context.Context) error {
	unsynced, at := r.unsynced(), 1+r.rng.IntN(fsyncsMax)
	r.fault("and node %d loses power at fsync %d, keeping %d%% of unsynced data", id, at, unsynced)
	lost := make(chan struct{})
	r.c.Disk(id).AtSync(at, func() {
		r.c.Crash(unsynced, id)
		close(lost)
	})
	return func(context.Context) error {
		select {
		case <-lost:
			return r.c.TryStart(id)
		case <-time.After(changeWithin):
			return fmt.Errorf("invariant 19: node %d has not performed %d fsyncs within %v", id, at, changeWithin)
		}
	}
}

// disturbance picks a fault to run during another operation: a crash or partition of one node, a
// crash of all nodes, or nothing. It spares the given node.
func (r *torture) disturbance(but int) func(context.Context) error {
	rng := rand.New(rand.NewPCG(r.rng.Uint64(), 1))
	nodes := slices.DeleteFunc(slices.Clone(r.nodes), func(id int) bool { return id == but || r.c.Node(id) == nil })
	id := nodes[rng.IntN(len(nodes))]
	wait := func(ctx context.Context, ms int) {
		select {
		case <-time.After(time.Duration(rng.IntN(ms)) * time.Millisecond):
		case <-ctx.Done():
		}
	}
	crash := func(ctx context.Context, ids []int) error {
		wait(ctx, 400)
		r.fault("and nodes %v lose power", ids)
		r.c.Crash(0, ids...)
		wait(ctx, 1000)
		return r.c.TryStart(ids...)
	}
	switch rng.IntN(6) {
	case 0, 1:
		return func(ctx context.Context) error { return crash(ctx, []int{id}) }
	case 2:
		return func(ctx context.Context) error { return crash(ctx, nodes) }
	case 3:
		return func(ctx context.Context) error {
			wait(ctx, 400)
			r.fault("and node %d is isolated", id)
			r.c.Isolate(id)
			wait(ctx, 2000)
			r.c.Rejoin(id)
			return nil
		}
	case 4:
		other := nodes[rng.IntN(len(nodes))]
		return func(ctx context.Context) error {
			wait(ctx, 400)
			r.fault("and traffic from node %d to node %d is dropped", id, other)
			if id != other {
				r.c.Network().CutOneWay(r.c.Host(id), r.c.Host(other))
			}
			wait(ctx, 2000)
			r.c.Heal()
			return nil
		}
	}
	return func(context.Context) error { return nil }
}
