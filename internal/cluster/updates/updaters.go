package updates

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// updatesAtOnce bounds the concurrent Update commits on this node. Further ones wait.
	updatesAtOnce = 64
	updateTimeout = coordinators.UpdateTimeout
	// settleTimeout is how long a committed Update waits to become readable on this node.
	settleTimeout = 5 * time.Second
)

// updater is a transactional id, used by one Update at a time.
type updater struct {
	id string
	// epoch is the broker epoch that id names, or 0.
	epoch base.RaftIndex
	// producer is the id's current producer; nil if it must be initialized.
	producer *txn.Producer
	// timeout is the producer's transaction timeout. It is less than wanted if the coordinator's limit is.
	timeout, wanted time.Duration
}

// take returns an updater, one with a local coordinator if this node coordinates any id. The caller
// must return it with put.
func (cm *Committer) take(ctx context.Context) (*updater, error) {
	select {
	case cm.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if _, err := cm.core.Host.Transactions(ctx, true); err != nil {
		<-cm.slots
		return nil, err
	}
	t := cm.core.Topic(engine.TransactionsTopic)
	if t == nil {
		<-cm.slots
		return nil, engine.WithTopic(engine.TransactionsTopic, engine.ErrUnknownTopic)
	}
	parts := t.Partitions()
	led, leadsAny := make([]bool, len(parts)), false
	for i, p := range parts {
		led[i] = p.Leader().Node == cm.core.Self
		leadsAny = leadsAny || led[i]
	}
	fits := func(id string) bool { return !leadsAny || led[eventloop.PartitionFor(id, int32(len(parts)))] }
	// A stretched timeout must not outlast this process. Other ids name no epoch, so that restarts reuse them.
	var epoch base.RaftIndex
	timeout := cm.core.Pace().Stretch(updateTimeout)
	if b := cm.core.Machine.Image().Broker(cm.core.Self); b != nil && timeout > updateTimeout {
		epoch = b.Epoch
	}
	cm.mu.Lock()
	defer cm.mu.Unlock()
	for i, one := range slices.Backward(cm.idle) {
		if one.epoch == epoch && fits(one.id) {
			cm.idle = slices.Delete(cm.idle, i, i+1)
			if one.wanted != timeout { // the disks' speed has changed, and only InitProducerID sets a timeout
				one.producer, one.timeout, one.wanted = nil, timeout, timeout
			}
			return one, nil
		}
	}
	for n := 0; ; n++ {
		id := coordinators.UpdaterID(cm.core.Self, epoch, n)
		if _, used := cm.made[id]; !used && fits(id) {
			if cm.made == nil {
				cm.made = make(map[string]struct{})
			}
			cm.made[id] = struct{}{}
			return &updater{id: id, epoch: epoch, timeout: timeout, wanted: timeout}, nil
		}
	}
}

func (cm *Committer) put(one *updater) {
	cm.mu.Lock()
	cm.idle = append(cm.idle, one)
	cm.mu.Unlock()
	<-cm.slots
}

// begin starts an updater's transaction on partitions and returns its producer.
func (cm *Committer) begin(ctx context.Context, u *updater, partitions []base.TopicPartition) (p txn.Producer, err error) {
	for fresh := false; ; fresh = true {
		if u.producer == nil {
			fresh = true
			err = cm.transactions.AskCoordinator(ctx, u.id, core.Drained, func(ctx context.Context, coord *txn.Coordinator) (err error) {
				p, err = coord.InitProducerID(ctx, txn.InitRequest{TransactionalID: u.id, Timeout: u.timeout})
				return err
			}, func(ctx context.Context, node base.NodeID) (err error) {
				p.ID, p.Epoch, err = cm.core.Peers.InitProducer(ctx, node, u.id, u.timeout)
				return err
			})
			// Slow disks have stretched the timeout beyond the coordinator's transaction.max.timeout.ms.
			if errors.Is(err, txn.ErrTimeout) && u.timeout > updateTimeout {
				u.timeout /= 2
				continue
			}
			if err != nil {
				return p, err
			}
			u.producer = &p
		}
		p = *u.producer
		u.producer = nil // until its transaction has ended
		req := txn.AddRequest{TransactionalID: u.id, Producer: p, Partitions: partitions, TV2: true}
		err = cm.transactions.AskCoordinator(ctx, u.id, core.Drained, func(ctx context.Context, coord *txn.Coordinator) error {
			return coord.AddPartitionsPlaced(ctx, req)
		}, func(ctx context.Context, node base.NodeID) error {
			return cm.core.Peers.Admit(ctx, node, coordinators.AdmitRequest(&req))
		})
		// The coordinator may have expired or fenced a producer that was idle in the pool. The next round gets a new one.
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
func (cm *Committer) end(ctx context.Context, u *updater, p txn.Producer, commit bool) error {
	var next txn.Producer
	// A node that closes or has failed must still unlock its rows.
	err := cm.transactions.AskCoordinator(ctx, u.id, core.Finished, func(ctx context.Context, coord *txn.Coordinator) (err error) {
		next, err = coord.End(ctx, txn.EndRequest{TransactionalID: u.id, Producer: p, Commit: commit, TV2: true, Settle: cm.core.Pace().Stretch(settleTimeout)})
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		next.ID, next.Epoch, err = cm.core.Peers.EndTransaction(ctx, node, peer.EndRequest{TransactionalID: u.id, ProducerID: p.ID, Epoch: p.Epoch,
			Commit: commit, Settle: cm.core.AppendTimeout() / 2})
		return err
	})
	// A coordinator of 0.7.0 gives out ordinary producer ids. The next transaction then asks again, so that the
	// updater has a producer id for Updates as soon as its coordinator is upgraded.
	if err == nil && recordbatch.IsUpdateProducer(next.ID) {
		u.producer = &next
	}
	return err
}

// abortUpdate aborts an updater's transaction and returns the updater to the pool. It returns once
// the transaction no longer blocks others, or when ctx ends; the abort then continues in the
// background.
func (cm *Committer) abortUpdate(ctx context.Context, u *updater, p txn.Producer) {
	done := make(chan struct{})
	cm.tasks.Go(func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(cm.core.Ctx, u.timeout)
		defer cancel()
		_ = cm.end(ctx, u, p, false) // on failure, the timeout or the id's next user aborts it
		cm.put(u)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
}
