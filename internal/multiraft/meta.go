package multiraft

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
)

// MetaMachine is a deterministic in-memory state machine, persisted through Raft snapshots and the
// Raft log.
//
// Apply, Snapshot and Restore are never called concurrently. The implementation must synchronize
// any other access to its state.
type MetaMachine interface {
	// Apply applies a command and returns its result. It must not retain command. Indexes increase
	// but may have gaps.
	Apply(index base.RaftIndex, command []byte) (result []byte)
	// Snapshot writes the state to w.
	Snapshot(w io.Writer) error
	// Restore replaces the state with one written by Snapshot.
	Restore(r io.Reader) error
}

// MetaShard is a Shard that replicates a MetaMachine.
type MetaShard struct{ *Shard }

// StartMeta starts a replica of a shard whose state is m. On a restart m must be a new, empty
// machine; it is restored from the latest Raft snapshot and the log after it. StartMeta returns store.ErrReplicaLost
// for a replica that a salvage has marked.
func (n *Node) StartMeta(c ShardConfig, m MetaMachine) (*MetaShard, error) {
	if err := n.cfg.Store.CheckReplica(c.Shard, c.Replica); err != nil {
		return nil, fmt.Errorf("replication: start shard %d: %w", c.Shard, err)
	}
	host := &metaHost{machine: m, fault: n.fault, closed: make(chan struct{})}
	s, err := n.start(c, machineShard, func(members map[uint64]dragonboat.Target, rc config.Config) error {
		return n.host.StartReplica(members, c.Join, func(uint64, uint64) statemachine.IStateMachine { return host }, rc)
	})
	if err != nil {
		return nil, err
	}
	s.machineClosed = host.closed
	return &MetaShard{s}, nil
}

// Stop is Node.StopShard for this replica, but blocks until the replica no longer uses its machine,
// or until ctx ends or ProposeTimeout elapses. It may be called again.
func (s *MetaShard) Stop(ctx context.Context) error {
	if s.node.runs(s.id, s.replica) {
		if err := s.node.StopShard(s.id); err != nil {
			return err
		}
	}
	ctx, cancel := s.node.withTimeout(ctx)
	defer cancel()
	select {
	case <-s.machineClosed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("replication: stop shard %d: %w", s.id, ctx.Err())
	}
}

// Propose proposes a command, waits until it is applied, and returns the result of the machine's
// Apply. It does not retain command.
//
// On a replica other than the leader, Propose returns a *NotLeaderError that names the leader.
// After ErrTimeout or ErrShardStopped the outcome is unknown.
func (s *MetaShard) Propose(ctx context.Context, command []byte) ([]byte, error) {
	if len(command) == 0 {
		return nil, errors.New("replication: empty command")
	}
	p, err := s.propose(command, batchKey{})
	if err != nil {
		return nil, err
	}
	if err := p.wait(ctx); err != nil {
		return nil, err
	}
	return p.result.Data, nil
}

// metaHost adapts a MetaMachine to dragonboat's interface.
type metaHost struct {
	machine MetaMachine
	fault   *fault
	closed  chan struct{} // closed by Close
}

var _ statemachine.IStateMachine = (*metaHost)(nil)

func (h *metaHost) Update(e statemachine.Entry) (statemachine.Result, error) {
	if h.fault.err() != nil { // the entry may never have been written
		h.fault.wait()
		return statemachine.Result{}, nil
	}
	data := h.machine.Apply(base.RaftIndex(e.Index), e.Cmd)
	return statemachine.Result{Value: e.Index, Data: data}, nil
}

// Lookup is unused; reads go directly to the machine.
func (h *metaHost) Lookup(any) (any, error) { return nil, nil }

// SaveSnapshot fails the node on an error, because dragonboat would panic.
func (h *metaHost) SaveSnapshot(w io.Writer, _ statemachine.ISnapshotFileCollection, stop <-chan struct{}) error {
	select {
	case <-stop:
		return statemachine.ErrSnapshotStopped
	default:
	}
	if err := h.machine.Snapshot(w); err != nil {
		h.fault.fail(fmt.Errorf("write Raft snapshot of metadata: %w", err))
		return statemachine.ErrSnapshotStopped
	}
	return nil
}

func (h *metaHost) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	if err := h.machine.Restore(r); err != nil {
		h.fault.fail(fmt.Errorf("restore metadata from Raft snapshot: %w", err))
		h.fault.wait()
		return statemachine.ErrSnapshotStopped
	}
	return nil
}

func (h *metaHost) Close() error {
	close(h.closed)
	return nil
}
