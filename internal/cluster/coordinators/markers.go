package coordinators

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Markers end a transaction. The coordinator resends each marker to the partition leader until it
// is written or the partition is deleted.
//
// A marker may already have been written, by an attempt whose response was lost or by a previous
// coordinator. With transaction version 2, each transaction has its own epoch, so the leader
// rejects the duplicate. With version 1, a second marker is written but ends nothing, because the
// producer starts its next transaction only after all markers are written. As in Kafka, only a
// request delayed beyond that point could end the next transaction; version 2 clients are immune.
// Of concurrent requests, only one writes the marker.

// markerTimeout is how long endTransaction retries before it returns the reason for the delay.
const markerTimeout = 10 * time.Second

// markerWriter sends the markers of the local coordinator, and writes those of the partitions that
// this node leads.
type markerWriter struct {
	core         *core.Core
	transactions *Transactions
	queue        markerQueue
}

// endTransaction sends markers to the partition leaders.
func (w *markerWriter) endTransaction(ctx context.Context, m txn.Markers) error {
	// An unknown partition was either deleted, along with its transactions, or is newer than this node's metadata.
	if slices.ContainsFunc(m.Partitions, func(tp base.TopicPartition) bool { return w.core.Partition(tp) == nil }) {
		if err := w.core.CatchUp(ctx); err != nil {
			return err
		}
	}
	var partitions []*core.Partition
	for _, tp := range m.Partitions {
		if p := w.core.Partition(tp); p != nil {
			partitions = append(partitions, p)
		}
	}
	r := core.Request{Timeout: markerTimeout, Until: core.Finished}
	left, err := w.core.ReachLeaders(ctx, r, partitions, func(ctx context.Context, node base.NodeID, led []*core.Partition) ([]error, error) {
		return w.sendMarkers(ctx, node, m, led), nil
	})
	if err != nil {
		return fmt.Errorf("%d of %d partitions have no marker yet: %w", len(left), len(m.Partitions), err)
	}
	return nil
}

// sendMarkers has a node write the markers of the partitions that it leads. It returns one error per partition.
func (w *markerWriter) sendMarkers(ctx context.Context, node base.NodeID, m txn.Markers, led []*core.Partition) []error {
	m.Partitions = make([]base.TopicPartition, len(led))
	for i, p := range led {
		m.Partitions[i] = base.TopicPartition{Topic: p.Topic.Name, Partition: p.Number}
	}
	var results []error
	if node == w.core.Self {
		results = w.transactions.WriteMarkers(ctx, []txn.Markers{m})[0]
	} else {
		results = w.queue.send(ctx, node, m)
	}
	errs := make([]error, len(led))
	for i, err := range results {
		if !isWritten(err) { // the transaction is decided, so every error is retried
			errs[i] = &engine.LeaderError{Topic: led[i].Topic.Name, Partition: led[i].Number, Rule: "did not store its marker", Err: err}
		}
	}
	return errs
}

// isWritten reports whether the leader's response means that the marker is in the log.
func isWritten(err error) bool {
	var here *kafkatype.Error
	var there *peer.Error
	switch {
	case errors.As(err, &here):
		return here.Code == kafkatype.InvalidProducerEpoch
	case errors.As(err, &there):
		return kafkatype.Code(there.Code) == kafkatype.InvalidProducerEpoch
	}
	return err == nil
}

// markerQueue batches markers for other nodes. Markers queued while a request to a node is in
// flight go into the next request. The queue is bounded by the number of waiting coordinator
// goroutines.
type markerQueue struct {
	core  *core.Core
	tasks *core.Tasks

	mu sync.Mutex
	// by holds the queued markers of each node with a request in flight.
	by map[base.NodeID][]*sentMarkers
}

// sentMarkers is one transaction's markers for one node.
type sentMarkers struct {
	peer.Markers
	done chan struct{} // closed when errs is set
	errs []error       // one per partition
}

// markersMax bounds the markers in one request, unless a single transaction has more.
const markersMax = 10_000

// send queues markers for a node and returns one error per partition.
func (q *markerQueue) send(ctx context.Context, node base.NodeID, m txn.Markers) []error {
	s := &sentMarkers{done: make(chan struct{}), Markers: peer.Markers{ProducerID: m.Producer.ID, Epoch: m.Producer.Epoch, CoordinatorEpoch: m.CoordinatorEpoch,
		Commit: m.Commit, Partitions: m.Partitions}}
	if m.TV2 {
		s.Version = 2
	}
	q.mu.Lock()
	if q.by == nil {
		q.by = make(map[base.NodeID][]*sentMarkers)
	}
	_, flying := q.by[node]
	q.by[node] = append(q.by[node], s)
	q.mu.Unlock()
	if !flying {
		q.tasks.Go(func() { q.sendLoop(node) })
	}
	select {
	case <-s.done:
		return s.errs
	case <-ctx.Done():
		q.drop(node, s)
		return slices.Repeat([]error{context.Cause(ctx)}, len(m.Partitions))
	}
}

// drop dequeues abandoned markers that are not yet in flight. Sent later, they could end another
// transaction.
func (q *markerQueue) drop(node base.NodeID, s *sentMarkers) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if waiting, flying := q.by[node]; flying {
		q.by[node] = slices.DeleteFunc(waiting, func(other *sentMarkers) bool { return other == s })
	}
}

// sendLoop sends a node's queued markers until the queue is empty.
func (q *markerQueue) sendLoop(node base.NodeID) {
	for {
		q.mu.Lock()
		waiting := q.by[node]
		if len(waiting) == 0 {
			delete(q.by, node)
			q.mu.Unlock()
			return
		}
		n, markers := 0, 0
		for n < len(waiting) && (n == 0 || markers+len(waiting[n].Partitions) <= markersMax) {
			markers += len(waiting[n].Partitions)
			n++
		}
		now := waiting[:n]
		q.by[node] = waiting[n:]
		q.mu.Unlock()
		list := make([]peer.Markers, n)
		for i, s := range now {
			list[i] = s.Markers
		}
		ctx, cancel := context.WithTimeout(q.core.Ctx, q.core.AppendTimeout())
		results, err := q.core.Peers.WriteTxnMarkers(ctx, node, list)
		cancel()
		for i, s := range now {
			if err != nil {
				s.errs = slices.Repeat([]error{err}, len(s.Partitions))
			} else {
				s.errs = results[i]
			}
			close(s.done)
		}
	}
}

// marker is a marker being written to a partition that this node leads.
type marker struct {
	of      *txn.Markers
	in      base.TopicPartition
	err     *error // receives the result
	part    *core.Partition
	replica *store.Partition
	ended   base.Offset // the producer's previous marker, as proposed; see storetype.Append.Ended
	pending *multiraft.PendingAppend
}

// WriteMarkers implements engine.TransactionBackend. Shards proceed independently. A marker that may have been
// written is not proposed again, because a duplicate could end the producer's next transaction.
func (tc *Transactions) WriteMarkers(ctx context.Context, list []txn.Markers) [][]error {
	ctx, cancel := context.WithTimeout(ctx, tc.core.AppendTimeout())
	defer cancel()
	results := make([][]error, len(list))
	by := make(map[routing.Leadership][]*marker)
	for i := range list {
		results[i] = make([]error, len(list[i].Partitions))
		for k, tp := range list[i].Partitions {
			m := &marker{of: &list[i], in: tp, err: &results[i][k], part: tc.core.Partition(tp)}
			if m.part == nil {
				*m.err = engine.WithTopic(tp.Topic, engine.ErrUnknownTopic)
				continue
			}
			at := m.part.Leader()
			by[at] = append(by[at], m)
		}
	}
	var shards sync.WaitGroup
	for at, markers := range by {
		shards.Go(func() { tc.markers.writeMarkersOf(ctx, at, markers) })
	}
	shards.Wait()
	return results
}

// writeMarkersOf proposes all markers of a shard before it waits for the first.
func (w *markerWriter) writeMarkersOf(ctx context.Context, at routing.Leadership, markers []*marker) {
	err := w.core.NotLeader(at.Shard)
	if at.Node == w.core.Self {
		// The previous leader may have committed this very marker. proposeMarker must see it.
		err = w.core.KafkaError(at.Shard, w.core.ApplyFormer(ctx, at))
	}
	for _, m := range markers {
		*m.err = err
		if err == nil {
			*m.err = w.proposeMarker(at, m)
		}
	}
	for _, m := range markers {
		if *m.err == nil {
			*m.err = w.awaitMarker(ctx, at, m)
		}
	}
}

func (w *markerWriter) proposeMarker(at routing.Leadership, m *marker) error {
	m.replica = m.part.Here()
	if m.replica == nil {
		return w.core.NotLeader(at.Shard)
	}
	_, m.ended = m.replica.Transaction(m.of.Producer.ID)
	return w.submitMarker(at, m)
}

func (w *markerWriter) submitMarker(at routing.Leadership, m *marker) error {
	batch := recordbatch.BuildMarker(recordbatch.Marker{Commit: m.of.Commit, CoordinatorEpoch: m.of.CoordinatorEpoch},
		m.of.Producer.ID, m.of.Producer.Epoch, w.core.Clock.Now().UnixMilli())
	var err error
	m.pending, err = w.core.ProposeAppend(at.Shard, multiraft.AppendCommand{Partition: m.part.ID(), Epoch: at.Epoch(), Batch: batch, Ended: m.ended, NewEpoch: m.of.TV2})
	return w.core.KafkaError(at.Shard, err)
}

// awaitMarker waits until a marker is written and the local group coordinator is notified.
func (w *markerWriter) awaitMarker(ctx context.Context, at routing.Leadership, m *marker) error {
	r, err := m.pending.Wait(ctx)
	_, ended := m.replica.Transaction(m.of.Producer.ID)
	producerExpired := errors.Is(err, storetype.ErrTransactionEnded) && ended < 0 && m.ended >= 0
	if producerExpired {
		// No other marker came first: the partition forgot the idle producer as it applied this one. The
		// transaction has no records here, but its holds and row locks wait for the marker.
		m.ended = ended
		if err := w.submitMarker(at, m); err != nil {
			return err
		}
		r, err = m.pending.Wait(ctx)
	}
	groups := w.core.Host.ExistingCoordinator()
	if m.in.Topic != engine.OffsetsTopic {
		groups = nil
	}
	switch {
	case err == nil:
		if groups != nil {
			groups.EndTransaction(m.in.Partition, m.of.Producer.ID, m.of.Commit, r.Offset)
		}
		return nil
	case errors.Is(err, storetype.ErrInvalidProducerEpoch), errors.Is(err, storetype.ErrTransactionEnded):
		// The marker is a duplicate. The request that wrote the first may have timed out before it could notify
		// the group coordinator, whose offsets would then stay pending.
		if groups != nil {
			notifyLastMarker(groups, m)
		}
		if errors.Is(err, storetype.ErrTransactionEnded) {
			return nil // another request wrote the same marker
		}
		return engine.MarkerError(err)
	case errors.Is(err, storetype.ErrCoordinatorFenced):
		return engine.MarkerError(err)
	}
	return w.core.KafkaError(m.part.Shard, err)
}

// notifyLastMarker notifies the group coordinator of the producer's last marker in the partition.
func notifyLastMarker(groups *coordinator.Coordinator, m *marker) {
	_, ended := m.replica.Transaction(m.of.Producer.ID)
	if ended < 0 {
		return
	}
	f := storetype.Fetch{Raw: true}
	err := m.replica.Read(&f, ended, 1)
	if err == nil && len(f.Batches) > 0 {
		h, err := recordbatch.ParseHeader(f.Batches[0])
		if err == nil && h.IsControl() && h.BaseOffset == ended {
			if is, err := recordbatch.ParseMarker(f.Batches[0]); err == nil {
				groups.EndTransaction(m.in.Partition, m.of.Producer.ID, is.Commit, ended)
				return
			}
		}
	}
	// The marker cannot be read, so it is unknown whether the offsets were committed. A reload replays the partition.
	groups.Unload(m.in.Partition)
}
