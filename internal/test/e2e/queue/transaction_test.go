package queue

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// A transaction may write to the partition of its jobs, and acknowledge jobs of several queues in it.
func TestQueueAckAndProduceInOnePartition(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		x.produce(jobRecord("first"))
		w, other := x.worker("q", "t"), x.worker("other", "t")
		jobs := append(x.take(w, "first"), x.take(other, "first")...)
		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return errors.Join(tx.Ack(jobs...), tx.Produce(jobRecord("next"))) }))
		x.take(w, "next")
		x.take(other, "next")
		require.EqualValues(x, 1, x.counts().InFlight)
	})
}
