package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/turn"
	"github.com/leatlog/leat/kafka"
)

const (
	// updatesAtOnce bounds the concurrent Update commits on this node. Further ones wait.
	updatesAtOnce = 64
	// updateTimeout is the transaction timeout of an Update, after which the coordinator aborts it,
	// for example if its node died. read_committed consumers are blocked until then. It must be
	// long enough for a leader election.
	updateTimeout = 10 * time.Second
	// settleTimeout is how long a committed Update waits to become readable on this node.
	settleTimeout = 5 * time.Second
)

// committer commits this node's Updates, with a pool of transactional ids. The ids are stable across
// restarts, so their number is bounded, and a transaction left open ends at the id's next use.
type committer struct {
	c     *Node
	slots chan struct{}      // semaphore of capacity updatesAtOnce
	polls chan struct{}      // semaphore of capacity turnPollsMax
	turns turn.Queue[turnID] // of all nodes, for the shards that this node leads
	kept  turn.Keeper        // this node's turns

	mu   sync.Mutex
	made map[string]struct{}
	idle []*updater // most recently used last
}

// updater is a transactional id, used by one Update at a time.
type updater struct {
	id string
	// producer is the id's current producer; nil if it must be initialized.
	producer *txn.Producer
}

// updaterPrefix starts an updater's id, which continues with the node's id, a dash and a number.
const updaterPrefix = "leat-update-"

// nodeOfUpdater returns the node that owns an updater's id, or 0 for any other id.
func nodeOfUpdater(id string) base.NodeID {
	rest, isUpdater := strings.CutPrefix(id, updaterPrefix)
	number, _, _ := strings.Cut(rest, "-")
	node, err := strconv.ParseUint(number, 10, 64)
	if !isUpdater || err != nil {
		return 0
	}
	return base.NodeID(node)
}

// take returns an updater, one with a local coordinator if this node coordinates any id. The caller
// must return it with put.
func (cm *committer) take(ctx context.Context) (*updater, error) {
	select {
	case cm.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if _, err := cm.c.host.Transactions(ctx, true); err != nil {
		<-cm.slots
		return nil, err
	}
	t := cm.c.topic(engine.TransactionsTopic)
	if t == nil {
		<-cm.slots
		return nil, engine.WithTopic(engine.TransactionsTopic, engine.ErrUnknownTopic)
	}
	parts := t.state.Load().partitions
	led, any := make([]bool, len(parts)), false
	for i, p := range parts {
		led[i] = cm.c.leaderOf(p).Node == cm.c.self
		any = any || led[i]
	}
	fits := func(id string) bool { return !any || led[eventloop.PartitionFor(id, int32(len(parts)))] }
	cm.mu.Lock()
	defer cm.mu.Unlock()
	for i, one := range slices.Backward(cm.idle) {
		if fits(one.id) {
			cm.idle = slices.Delete(cm.idle, i, i+1)
			return one, nil
		}
	}
	for n := 0; ; n++ {
		id := updaterPrefix + strconv.FormatUint(uint64(cm.c.self), 10) + "-" + strconv.Itoa(n)
		if _, used := cm.made[id]; !used && fits(id) {
			if cm.made == nil {
				cm.made = make(map[string]struct{})
			}
			cm.made[id] = struct{}{}
			return &updater{id: id}, nil
		}
	}
}

func (cm *committer) put(one *updater) {
	cm.mu.Lock()
	cm.idle = append(cm.idle, one)
	cm.mu.Unlock()
	<-cm.slots
}

// askCoordinator calls the coordinator of a transactional id once: here if it is local, otherwise
// there.
func (c *Node) askCoordinator(ctx context.Context, id string, here func(context.Context) error, there func(context.Context, base.NodeID) error) error {
	p := c.transactionPartition(id)
	if p == nil { // the local metadata may be stale
		if err := c.catchUp(ctx); err != nil {
			return fmt.Errorf("%w: %w", txn.ErrNotAvailable, err)
		}
		if p = c.transactionPartition(id); p == nil {
			return here(ctx)
		}
	}
	at := c.leaderOf(p)
	switch at.Node {
	case 0:
		return fmt.Errorf("%w: partition %d of %s has no leader", txn.ErrNotAvailable, p.number, p.topic.name)
	case c.self:
		return here(ctx)
	}
	attempt, gone := context.WithTimeout(ctx, remoteTimeout)
	defer gone()
	defer c.leaders.OnLeaderChange(at, gone)()
	err := there(attempt, at.Node)
	c.noteLeaderError(at, err)
	return transactionErrorOf(err)
}

// coordinate calls an updater's coordinator, retrying until one responds or ctx ends.
func (cm *committer) coordinate(ctx context.Context, u *updater, here func(context.Context, *txn.Coordinator) error, there func(context.Context, base.NodeID) error) error {
	pause := base.NewBackoff(cm.c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	for {
		changed := cm.c.leaders.Next()
		err := cm.c.askCoordinator(ctx, u.id, func(ctx context.Context) error {
			coord, err := cm.c.host.Transactions(ctx, true)
			if err != nil {
				return err
			}
			return here(ctx, coord)
		}, there)
		if !errors.Is(err, txn.ErrNotCoordinator) && !errors.Is(err, txn.ErrNotAvailable) && !errors.Is(err, txn.ErrConcurrent) {
			return err
		}
		if ended := pause.Wait(ctx, changed); ended != nil {
			return errors.Join(ended, err)
		}
	}
}

// begin starts an updater's transaction on partitions and returns its producer.
func (cm *committer) begin(ctx context.Context, u *updater, partitions []base.TopicPartition) (p txn.Producer, err error) {
	for fresh := false; ; fresh = true {
		if u.producer == nil {
			fresh = true
			err = cm.coordinate(ctx, u, func(ctx context.Context, coord *txn.Coordinator) (err error) {
				p, err = coord.InitProducerID(ctx, txn.InitRequest{TransactionalID: u.id, Timeout: updateTimeout})
				return err
			}, func(ctx context.Context, node base.NodeID) (err error) {
				p.ID, p.Epoch, err = cm.c.peers.InitProducer(ctx, node, u.id, updateTimeout)
				return err
			})
			if err != nil {
				return p, err
			}
			u.producer = &p
		}
		p = *u.producer
		u.producer = nil // until its transaction has ended
		req := txn.AddRequest{TransactionalID: u.id, Producer: p, Partitions: partitions, TV2: true}
		err = cm.coordinate(ctx, u, func(ctx context.Context, coord *txn.Coordinator) error {
			return coord.AddPartitionsPlaced(ctx, req)
		}, func(ctx context.Context, node base.NodeID) error {
			return cm.c.peers.Admit(ctx, node, admitRequest(&req))
		})
		if fresh || !isAborted(err) {
			return p, err
		}
	}
}

// isAborted reports whether the coordinator rejected a producer because its transaction was
// aborted.
func isAborted(err error) bool {
	return errors.Is(err, txn.ErrProducerFenced) || errors.Is(err, txn.ErrIDMapping) || errors.Is(err, txn.ErrState)
}

// end commits or aborts an updater's transaction, and waits briefly until the outcome is visible.
func (cm *committer) end(ctx context.Context, u *updater, p txn.Producer, commit bool) error {
	var next txn.Producer
	err := cm.coordinate(ctx, u, func(ctx context.Context, coord *txn.Coordinator) (err error) {
		next, err = coord.End(ctx, txn.EndRequest{TransactionalID: u.id, Producer: p, Commit: commit, TV2: true, Settle: settleTimeout})
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		next.ID, next.Epoch, err = cm.c.peers.EndTransaction(ctx, node, peer.EndRequest{TransactionalID: u.id, ProducerID: p.ID, Epoch: p.Epoch,
			Commit: commit, Settle: min(settleTimeout, remoteTimeout/2)})
		return err
	})
	if err == nil {
		u.producer = &next
	}
	return err
}

// abortUpdate aborts an updater's transaction and returns the updater to the pool. It returns once
// the transaction no longer blocks others, or when ctx ends; the abort then continues in the
// background.
func (cm *committer) abortUpdate(ctx context.Context, u *updater, p txn.Producer) {
	done := make(chan struct{})
	cm.c.wg.Go(func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(cm.c.ctx, updateTimeout)
		defer cancel()
		_ = cm.end(ctx, u, p, false) // on failure, the timeout or the id's next user aborts it
		cm.put(u)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// admitRequest returns req for a remote coordinator. A local one accepts a repeated partition, but a
// request to a peer must name each once.
func admitRequest(req *txn.AddRequest) peer.AdmitRequest {
	partitions := slices.Compact(slices.SortedFunc(slices.Values(req.Partitions), base.TopicPartition.Compare))
	return peer.AdmitRequest{TransactionalID: req.TransactionalID, ProducerID: req.Producer.ID, Epoch: req.Producer.Epoch, Add: req.TV2, Partitions: partitions}
}

// allowUpdates returns ErrNoTransactions if any node does not support transactions.
func (c *Node) allowUpdates(ctx context.Context) error {
	err := c.allowTransactions(ctx)
	if old := (*kafka.Error)(nil); errors.As(err, &old) && old.Code == kafka.UnsupportedVersion {
		return fmt.Errorf("%w yet: all nodes must support them; upgrade the other nodes: %s", engine.ErrNoTransactions, old.Text)
	}
	return err
}
