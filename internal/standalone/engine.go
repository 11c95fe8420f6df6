// Package standalone implements the engine of a Log that is not part of a cluster.
package standalone

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/wire/eraseapi"
)

// Engine is the standalone engine. It keeps all data in one store.
type Engine struct {
	host engine.Host
	local.Machine
	*configs
	epoch   base.LeaderEpoch // leader epoch of all partitions
	updates updates
	closing atomic.Bool
	id      atomic.Pointer[string] // the cluster id, once it is durable

	mu     sync.RWMutex
	topics map[engine.TopicID]*topic
	byName map[string]*topic
}

var _ engine.Engine = (*Engine)(nil)

// Open returns an Engine and reports the existing topics to host.
func Open(host engine.Host, m local.Machine) (*Engine, error) {
	set, err := openConfigs(m.Store)
	if err != nil {
		return nil, err
	}
	epoch, err := number(m.Store.Get(engine.LeaderEpochSetting))
	if err != nil {
		return nil, fmt.Errorf("setting %q: %w", engine.LeaderEpochSetting, err)
	}
	e := &Engine{host: host, Machine: m, configs: set, epoch: base.LeaderEpoch(epoch), topics: make(map[engine.TopicID]*topic), byName: make(map[string]*topic)}
	e.updates.gate, e.updates.last = txn.NewGate(m.Clock), m.Clock.Now().UnixNano()
	if id, ok, err := m.Store.Get(clusterIDSetting); err != nil {
		return nil, fmt.Errorf("setting %q: %w", clusterIDSetting, err)
	} else if ok {
		e.id.Store(new(string(id)))
	}
	return e, e.load()
}

const nodeID int32 = engine.StandaloneID // the broker id that clients see

var replicas = []int32{nodeID} // the replica set of every partition

func (e *Engine) CollectMetrics(*engine.ClusterMetrics) {}
func (e *Engine) Err() error                            { return nil }
func (e *Engine) DataDamaged()                          {}
func (e *Engine) Failure() error                        { return nil }
func (e *Engine) CloseTimeout() time.Duration           { return 0 }
func (e *Engine) Leave()                                {}
func (e *Engine) CancelRemoteCalls()                    { e.closing.Store(true) }
func (e *Engine) Close() error                          { return nil }
func (e *Engine) ReplicationFactor(engine.TopicID) int  { return 1 }
func (e *Engine) MaxBatchBytes() int                    { return 0 }

// Checkpoint implements engine.Engine.
func (e *Engine) Checkpoint(_ context.Context, dir string, _ func(done, total int64)) error {
	dir, err := db.ResolvePath(e.Store.FS(), dir) // it may end with a separator
	if err != nil {
		return err
	}
	return e.Store.Checkpoint(dir, func(unfinished string) error {
		return backup.WriteDefaults(e.Store.FS(), unfinished, e.host.Defaults())
	})
}

// RetainsBatches implements engine.Appender. The engine retains appended batches and hands them to
// readers.
func (e *Engine) RetainsBatches() bool { return true }

// Append implements engine.Appender.
func (e *Engine) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	list := make([]*storetype.Append, 0, len(appends))
	for _, a := range appends {
		a.Partition, a.Err = local.Open(a.To)
		if a.Err == nil {
			a.Records, a.Epoch = true, e.epoch
			list = append(list, &a.Append)
		}
	}
	return e.Store.Append(list, hooks)
}

func (e *Engine) Groups(here *coordinator.Coordinator) engine.Groups { return here }

func (e *Engine) GroupLog(_ context.Context, number int32) (coordinator.Log, error) {
	r, err := e.replica(engine.OffsetsTopic, number)
	if err != nil {
		return nil, err
	}
	return &groupLog{local.OffsetsLog{Stored: r, Clock: e.Clock}, e}, nil
}

type groupLog struct {
	local.OffsetsLog
	e *Engine
}

// Append implements coordinator.Log. A write that has been submitted to the store cannot be
// canceled.
func (o *groupLog) Append(ctx context.Context, records []coordinator.KV) error {
	batch, h, err := o.Encode(ctx, nil, records)
	if err != nil {
		return err
	}
	if err := o.e.Store.AdmitInternal(len(batch)); err != nil {
		return err
	}
	a := storetype.Append{Batch: batch, Header: h, Partition: o.Stored}
	if err := o.e.Store.Append([]*storetype.Append{&a}, storetype.AppendHooks{}); err != nil {
		return err
	}
	return a.Err
}

// AppendPending implements coordinator.Log with a single commit. A batch's Payload is the
// *commitPayload that Commit passed to the coordinator.
func (o *groupLog) AppendPending(ctx context.Context, batches []*coordinator.PendingBatch) error {
	var list []*storetype.Append
	offsets := make([]*storetype.Append, len(batches))
	updates := false
	for i, b := range batches {
		a := &storetype.Append{Partition: o.Stored, Ended: b.Producer.Ended}
		offsets[i] = a
		first, producer := len(list), &b.Producer
		with, _ := b.Payload.(*commitPayload)
		if with != nil {
			list, producer, updates = append(list, with.batches...), nil, true
		}
		if len(b.Records) > 0 {
			var err error
			a.Batch, a.Header, err = o.Encode(ctx, producer, b.Records)
			if err != nil {
				return err
			}
			if err := o.e.Store.AdmitInternal(len(a.Batch)); err != nil {
				return err
			}
			list = append(list, a)
		}
		if first < len(list) {
			list[first].With = len(list) - first - 1
			if with != nil {
				dependOn(list[first], with.seen, with.holds)
			}
		}
	}
	var err error
	if updates {
		err = o.e.storeUpdates(list)
	} else {
		err = o.e.Store.Append(list, storetype.AppendHooks{})
	}
	if err != nil {
		return err
	}
	for i, a := range offsets {
		b := batches[i]
		b.First = a.BaseOffset
		if with, ok := b.Payload.(*commitPayload); ok {
			b.Err = rejectionCause(with.batches)
			if b.Err != nil {
				continue
			}
		}
		switch {
		case b.Payload != nil: // a conflict on a row that the update read; the offsets partition is intact
			b.Err = a.Err
		case errors.Is(a.Err, storetype.ErrInvalidProducerEpoch):
			b.Err = errors.Join(coordinator.ErrProducerEpoch, a.Err)
		case errors.Is(a.Err, storetype.ErrTransactionEnded):
			b.Err = errors.Join(coordinator.ErrTransactionEnded, a.Err)
		case a.Err != nil:
			return a.Err
		}
	}
	return nil
}

// All maintenance runs on this node.

func (e *Engine) Retain(ctx context.Context, id engine.TopicID) (engine.Retained, error) {
	return e.host.Retain(ctx, id, nil)
}

func (e *Engine) Compact(ctx context.Context, id engine.TopicID) (engine.Compacted, error) {
	return e.host.Compact(ctx, id, nil)
}
func (e *Engine) Stores(engine.Partition) bool        { return true }
func (e *Engine) Leads(engine.Partition) bool         { return true }
func (e *Engine) ReleaseSpace(context.Context, int64) {}

func (e *Engine) PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error) {
	s, err := e.host.PollErasure(ctx, id)
	return []eraseapi.Status{s}, err
}
func (e *Engine) CatchUp(context.Context, []base.PartitionID, progress.Reporter) error { return nil }
func (e *Engine) ReleaseLogs(context.Context, []base.PartitionID, progress.Reporter) error {
	return nil
}

// Cluster operations. A standalone Log has no other nodes.

func (e *Engine) View() (engine.View, error)                      { return engine.View{}, engine.ErrNoCluster }
func (e *Engine) SetDraining(context.Context, uint64, bool) error { return engine.ErrNoCluster }
func (e *Engine) DialNode(context.Context, string, bool) (net.Conn, error) {
	return nil, engine.ErrNoCluster
}
func (e *Engine) AwaitDrained(context.Context, uint64) error             { return engine.ErrNoCluster }
func (e *Engine) RemoveNode(context.Context, uint64) error               { return engine.ErrNoCluster }
func (e *Engine) SetDefaultReplicationFactor(context.Context, int) error { return engine.ErrNoCluster }

// FinalizeUpgrade implements engine.Members.
func (e *Engine) FinalizeUpgrade(context.Context) error { return engine.ErrNoCluster }
func (e *Engine) SetReplicationFactor(context.Context, string, int) error {
	return engine.ErrNoCluster
}
func (e *Engine) LeadersChanged() <-chan struct{} { return nil }
func (e *Engine) RolesChanged() <-chan struct{}   { return nil }

// Methods for the Kafka listener.

func (e *Engine) NodeID() int32                                        { return nodeID }
func (e *Engine) Membership() kafkatype.Membership                     { return nil }
func (e *Engine) SettleLeaders(context.Context)                        {}
func (e *Engine) CoordinatorOf(context.Context, string) (int32, error) { return nodeID, nil }
func (e *Engine) Reassignments([]kafkatype.TopicPartition) []kafkatype.OngoingReassignment {
	return nil
}

// clusterIDWaitMax bounds how long Describe waits for the disk to store a new cluster id.
const clusterIDWaitMax = 10 * time.Second

// Describe returns an empty cluster id if none can be stored.
func (e *Engine) Describe(string) kafkatype.Cluster {
	ctx, cancel := context.WithTimeout(context.Background(), clusterIDWaitMax)
	defer cancel()
	id, _ := e.ClusterID(ctx)
	return kafkatype.Cluster{ID: id, Controller: nodeID, Nodes: []kafkatype.Node{{ID: nodeID}}}
}

func (e *Engine) Placements(id engine.TopicID) []kafkatype.Placement {
	all := make([]kafkatype.Placement, len(e.topic(id).parts()))
	for i := range all {
		all[i] = kafkatype.Placement{Leader: nodeID, Epoch: e.epoch, Replicas: replicas, InSync: replicas}
	}
	return all
}

func (e *Engine) Locate(p engine.Partition) (kafkatype.Location, error) {
	at := kafkatype.Location{Leader: nodeID, Epoch: e.epoch}
	r, err := local.Open(p)
	if err == nil {
		at.Replica = local.Replica{Partition: r}
	}
	return at, err
}

func (e *Engine) Resting(one engine.Partition) (kafkatype.Resting, bool) {
	p := one.(*partition)
	k, r := p.peekOrOpened()
	if k == nil && r == nil {
		if e.peekUnopened([]engine.Partition{p}, func(*partition, error) {}) != nil { // Locate reports the error
			return kafkatype.Resting{}, false
		}
		k, _ = p.peekOrOpened()
	}
	if k == nil || p.topic.deleted.Load() {
		return kafkatype.Resting{}, false
	}
	return kafkatype.Resting{Epoch: e.epoch, LogStart: k.LogStart, HighWatermark: k.HighWatermark, StartEpoch: k.StartEpoch, Bytes: k.Bytes}, true
}

func (e *Engine) AppendHere(_ context.Context, appends []*kafkatype.Append, _ time.Duration, hooks storetype.AppendHooks) error {
	list := make([]*storetype.Append, len(appends))
	for i, a := range appends {
		a.Partition, a.Records = a.Replica.(local.Replica).Partition, true
		list[i] = &a.Append
	}
	return e.Store.Append(list, hooks)
}

// ReadBarrier waits for the fsync of batches that the program has produced with AcksLeader. Any other batch is readable
// before it is acknowledged.
func (e *Engine) ReadBarrier(ctx context.Context, replicas []kafkatype.Replica) []error {
	unsynced := slices.ContainsFunc(replicas, func(r kafkatype.Replica) bool {
		return r.(local.Replica).Acknowledged() > r.HighWatermark()
	})
	if !unsynced {
		return nil
	}
	return slices.Repeat([]error{e.Store.AwaitApplied(ctx)}, len(replicas))
}

func (e *Engine) CheckPlacement(factor int16, assignment [][]int32) error {
	if factor > 1 {
		return &kafkatype.Error{Code: kafkatype.InvalidReplicationFactor,
			Text: fmt.Sprintf("Unable to replicate the partition %d time(s): The target replication factor of %[1]d cannot be reached because only 1 broker(s) are registered.", factor)}
	}
	for _, replicas := range assignment {
		for _, id := range replicas {
			if id != nodeID {
				return &kafkatype.Error{Code: kafkatype.InvalidReplicaAssignment,
					Text: fmt.Sprintf("The manual partition assignment includes broker %d, but no such broker is registered.", id)}
			}
		}
	}
	return nil
}

func (e *Engine) exists(p kafkatype.TopicPartition) error {
	e.mu.RLock()
	defer e.mu.RUnlock()
	if t := e.byName[p.Topic]; t == nil {
		return engine.WithTopic(p.Topic, engine.ErrUnknownTopic)
	} else if p.Partition < 0 || int(p.Partition) >= len(t.parts()) {
		return engine.NoPartition(p.Topic, len(t.parts()), p.Partition)
	}
	return nil
}

func (e *Engine) ElectLeaders(_ context.Context, _ kafkatype.ElectionType, partitions []kafkatype.TopicPartition, _ time.Duration) (results []kafkatype.PartitionResult) {
	for _, p := range partitions {
		err := e.exists(p)
		if err == nil {
			err = &kafkatype.Error{Code: kafkatype.ElectionNotNeeded,
				Text: fmt.Sprintf("topic %q partition %d: node %d is the only replica and already the leader", p.Topic, p.Partition, nodeID)}
		}
		results = append(results, kafkatype.PartitionResult{TopicPartition: p, Err: err})
	}
	return results
}

func (e *Engine) AlterReassignments(_ context.Context, list []kafkatype.Reassignment, _ kafkatype.ReassignOptions) ([]error, error) {
	each := make([]error, len(list))
	for i, r := range list {
		switch err := e.exists(r.TopicPartition); {
		case err != nil:
			each[i] = err
		case r.Replicas == nil:
			each[i] = &kafkatype.Error{Code: kafkatype.NoReassignmentInProgress,
				Text: fmt.Sprintf("topic %q partition %d: no reassignment in progress to cancel", r.Topic, r.Partition)}
		default:
			each[i] = e.CheckPlacement(1, [][]int32{r.Replicas})
		}
	}
	return each, nil
}

func (e *Engine) GroupMembersLocal() bool { return true }

// NewMemberID implements engine.GroupBackend.
func (e *Engine) NewMemberID(bool) (string, time.Duration) { return coordinator.NewMemberID(), 0 }

// WakeMember implements engine.GroupBackend. There is no other node.
func (e *Engine) WakeMember(string, string) {}

// MemberNode implements engine.GroupBackend.
func (e *Engine) MemberNode(member string) coordinator.NodeState {
	if coordinator.IsDialedMember(member) {
		return coordinator.NodeState{ServerStart: 1} // the only server has started with the coordinator
	}
	return coordinator.NodeState{}
}
