package kafka

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// noEpoch means that the client sent no leader epoch.
const noEpoch int32 = -1

// leading returns the location of a partition that this node leads. It returns a *NotLeaderError if
// another node leads, and an epoch error if the client's leader epoch is not current (KIP-320).
func (c *conn) leading(t Topic, partition, epoch int32) (kafkatype.Location, error) {
	at, err := t.Locate(partition)
	if err != nil {
		return at, err
	}
	if err := checkEpoch(at.Epoch, epoch); err != nil {
		return at, err
	}
	if at.Leader != c.server.self || at.Replica == nil {
		return at, notLeader(&at)
	}
	return at, nil
}

func notLeader(at *kafkatype.Location) error {
	return &kafkatype.NotLeaderError{Leader: at.Leader, Epoch: int32(at.Epoch)}
}

// checkEpoch compares a client's leader epoch with the current epoch.
func checkEpoch(now base.LeaderEpoch, epoch int32) error {
	switch {
	case epoch < 0 || epoch == int32(now):
		return nil
	case epoch < int32(now):
		return kafkatype.ErrFencedLeaderEpoch
	}
	return kafkatype.ErrUnknownLeaderEpoch
}

// leads collects the partitions of a request that only their leader can serve.
type leads struct{ all []lead }

type lead struct {
	topic, partition int // indexes in the request
	at               kafkatype.Location
	err              error
}

func (l *leads) add(topic, partition int, at kafkatype.Location, err error) {
	l.all = append(l.all, lead{topic, partition, at, err})
}

// wait calls Backend.ReadBarrier for the partitions without an error.
func (l *leads) wait(ctx context.Context, b Backend) {
	replicas := make([]kafkatype.Replica, 0, len(l.all))
	for _, one := range l.all {
		if one.err == nil {
			replicas = append(replicas, one.at.Replica)
		}
	}
	if len(replicas) == 0 {
		return
	}
	errs := b.ReadBarrier(ctx, replicas)
	if errs == nil {
		return
	}
	for i := range l.all {
		if l.all[i].err == nil {
			l.all[i].err, errs = errs[0], errs[1:]
		}
	}
}
