package updates

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
)

// lockRequest asks a partition leader to validate and lock an update's reads in a partition that
// the update does not write.
type lockRequest struct {
	Topic      engine.TopicID `json:"topic"`
	Partition  int32          `json:"partition"`
	Producer   int64          `json:"producer"`
	Epoch      int16          `json:"epoch"`
	Conditions []byte         `json:"conditions"`
	// Node is the sender, or 0 if its version takes no turns.
	Node base.NodeID `json:"node,omitempty"`
}

// lock sends req to the partition leader.
func (cm *Committer) lock(ctx context.Context, p *core.Partition, req lockRequest) error {
	req.Topic, req.Partition, req.Node = p.Topic.ID, p.Number, cm.core.Self
	return p.AskLeader(ctx, func() error { return cm.lockHere(ctx, p, req) }, func(ctx context.Context, node base.NodeID) error {
		_, err := rpc.Call[struct{}](ctx, cm.core.Transport, cm.core.RaftAddr(node), rpc.KindLock, req)
		return p.CallError(err)
	})
}

func (cm *Committer) lockHere(ctx context.Context, p *core.Partition, req lockRequest) error {
	ctx, cancel := context.WithTimeout(ctx, cm.core.AppendTimeout())
	defer cancel()
	conditions, err := storetype.DecodeUpdateConditions(req.Conditions)
	if err != nil {
		return err
	}
	at, stored := p.Leader(), p.Here()
	if stored == nil || at.Node != cm.core.Self {
		return cm.core.NotLeader(p.Shard)
	}
	if err := cm.admission.AdmitTransaction(req.Node); err != nil {
		return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "did not lock the rows", Err: err}
	}
	if err := cm.admission.AdmitUpdate(req.Node, stored, conditions, nil); err != nil {
		return err
	}
	_, ended := stored.Transaction(req.Producer)
	pending, err := cm.core.ProposeAppend(at.Shard, multiraft.AppendCommand{Partition: p.ID(), Epoch: at.Epoch(), Ended: ended, NewEpoch: true,
		Update: conditions, Producer: req.Producer, ProducerEpoch: req.Epoch})
	if err == nil {
		_, err = pending.Wait(ctx)
	}
	if errors.Is(err, storetype.ErrTransactionEnded) || multiraft.Retriable(err) || errors.Is(err, store.ErrUnknownPartition) {
		return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "did not lock the rows in time", Err: err}
	}
	return err
}

func (cm *Committer) serveLock(ctx context.Context, req lockRequest) (struct{}, error) {
	p, err := cm.tables.ledHere(ctx, req.Topic, req.Partition)
	if err == nil {
		err = cm.lockHere(ctx, p, req)
	}
	return struct{}{}, conditionCallError(err)
}
