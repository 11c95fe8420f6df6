package damage

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// snooze is the delay of the jobs that the workload leaves unfinished. Cases start after it.
const snooze = 10 * time.Minute

// A workload fills healthy Logs. Its second round deletes and overwrites parts of the first.
type workload struct {
	t     *testing.T
	ctx   context.Context
	host  *host
	model *model
}

func newWorkload(t *testing.T, h *host, m *model) *workload {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return &workload{t, ctx, h, m}
}

func (w *workload) log() *leat.Log {
	l, err := w.host.nodes[0].log()
	require.NoError(w.t, err)
	return l
}

func (w *workload) createTopics() {
	create := func(name string, cfg leat.TopicConfig) {
		cfg.Partitions = 1
		_, err := w.log().CreateTopic(w.ctx, name, cfg)
		require.NoError(w.t, err)
	}
	require.NoError(w.t, w.host.awaitLeaders(w.ctx))
	create(events, leat.TopicConfig{DedicatedShards: 1})
	// Adjacent partitions share sstables. The many partitions of the transaction coordinator separate events from the rest.
	w.model.Transactional.TransactionalID = new("payments")
	require.NoError(w.t, w.model.Transactional.init(w.ctx, w.host))
	require.NoError(w.t, w.model.Idempotent.init(w.ctx, w.host))
	create(compacted, leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentBytes: 1})
	create(accounts, leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
	for _, name := range []string{emptied, deleted, ledger, jobs} {
		create(name, leat.TopicConfig{})
	}
}

func (w *workload) round(round int) {
	ctx := w.ctx
	w.writeKeys(compacted, round)
	w.compact()
	w.writeKeys(accounts, round)
	w.runJobs()
	w.commitOffsets(round)
	w.transact(committed)
	w.transact(aborted)
	r := record{Value: w.model.value("idempotent", 10)}
	offset, err := w.model.Idempotent.produce(ctx, w.host, ledger, r)
	require.NoError(w.t, err)
	require.NoError(w.t, w.model.acknowledge(ledger, offset, r))
	w.model.IdempotentLast = offset

	w.produce(emptied, w.records(3, 300)...)
	w.trim(emptied, w.model.Topics[emptied].End)
	w.produceEvents(200)
	w.trim(events, leat.Offset(round*20+1))

	if round == 1 {
		_, err := produce(ctx, w.log(), deleted, w.records(3, 300)...)
		require.NoError(w.t, err)
		return
	}
	require.NoError(w.t, w.log().DeleteTopic(ctx, deleted))
	// The new topic changes the member list of a shard.
	_, err = w.log().CreateTopic(ctx, "late", leat.TopicConfig{Partitions: 1})
	require.NoError(w.t, err)
	w.transact(open)
}

func (w *workload) records(n, size int) (records []record) {
	for range n {
		records = append(records, record{Value: w.model.value("old", size)})
	}
	return records
}

// produceEvents writes batches of two records. Their sizes select sstables, blob files and the value log.
func (w *workload) produceEvents(batches int) {
	for i := range batches {
		size := 0
		switch i % 20 {
		case 5, 10, 15:
			size = 300
		case 1:
			size = valueLogBytes / 2
		}
		w.produce(events, w.records(2, size)...)
	}
}

// writeKeys writes 120 keys in the first round. The second round overwrites a third of them, and deletes a third.
func (w *workload) writeKeys(topic string, round int) {
	for batch := range 12 {
		var records []record
		for i := batch; i < 120; i += 12 {
			r := record{Key: fmt.Sprintf("key-%03d", i), Value: w.model.value("old", 100)}
			if round == 2 && batch%3 == 1 {
				r.Value = ""
			}
			records = append(records, r)
		}
		if round == 1 || batch%3 != 2 {
			w.produce(topic, records...)
		}
	}
}

// runJobs adds jobs, finishes half of them and snoozes the others.
func (w *workload) runJobs() {
	ctx := w.ctx
	const batches, perBatch = 12, 3
	for range batches {
		w.produce(jobs, w.records(perBatch, 500)...)
	}
	worker, err := w.log().NewWorker(ctx, queue, []string{jobs})
	require.NoError(w.t, err)
	for left := batches * perBatch; left > 0; {
		taken, err := worker.Take(ctx, left)
		require.NoError(w.t, err)
		left -= len(taken)
		done := taken[len(taken)/2:]
		require.NoError(w.t, worker.Finish(ctx, leat.Snooze(snooze), taken[:len(taken)/2]...))
		require.NoError(w.t, worker.Finish(ctx, nil, done...))
		for _, job := range done {
			delete(w.model.Unfinished, job.Offset)
			w.model.Finished[job.Offset] = true
		}
	}
	require.NoError(w.t, worker.Close())
}

func (w *workload) commitOffsets(round int) {
	for i, group := range []string{"billing", "shipping", "retired"} {
		offset := leat.Offset(100*round + i)
		if group == "retired" && round == 2 {
			offset = leat.NoOffset
			require.NoError(w.t, w.log().DeleteGroup(w.ctx, group))
		} else {
			require.NoError(w.t, commitOffset(w.ctx, w.log(), group, offset))
		}
		w.model.Groups[group] = append(w.model.Groups[group], offset)
	}
}

// transact writes a transaction to a topic and a table, and leaves it in the given state.
func (w *workload) transact(state transactionState) {
	p := &w.model.Transactional
	for _, topic := range []string{ledger, accounts} {
		r := record{Value: w.model.value("transactional", 10), State: state}
		if topic == accounts {
			r.Key = fmt.Sprintf("transactional-%d", state)
		}
		offset, err := p.produce(w.ctx, w.host, topic, r)
		require.NoError(w.t, err)
		require.NoError(w.t, w.model.acknowledge(topic, offset, r))
	}
	if state != open {
		require.NoError(w.t, p.end(w.ctx, w.host, state == committed))
		time.Sleep(100 * time.Millisecond) // until the markers are written
		w.model.Topics[ledger].End++
		w.model.Topics[accounts].End++
	}
}

// compact compacts the topic compacted. While Pebble's compactions are held, it does not wait for the space to be freed.
func (w *workload) compact() {
	topic, err := w.log().Topic(w.ctx, compacted)
	require.NoError(w.t, err)
	ctx, cancel := context.WithTimeout(w.ctx, time.Second)
	defer cancel()
	if _, err := topic.Compact(ctx); ctx.Err() == nil {
		require.NoError(w.t, err)
	}
}

func (w *workload) produce(topic string, records ...record) {
	offsets, err := produce(w.ctx, w.log(), topic, records...)
	require.NoError(w.t, err)
	for i, r := range records {
		require.NoError(w.t, w.model.acknowledge(topic, offsets[i].Offset, r))
	}
}

func (w *workload) trim(topic string, before leat.Offset) {
	p, err := partition(w.ctx, w.log(), topic)
	require.NoError(w.t, err)
	require.NoError(w.t, p.DeleteRecords(w.ctx, before))
	w.model.Topics[topic].Start = before
}

// produce writes one batch.
func produce(ctx context.Context, l *leat.Log, topic string, records ...record) ([]leat.RecordMetadata, error) {
	p, err := l.NewProducer(leat.WithCompression(leat.Uncompressed), leat.WithDeliveryTimeout(callTimeout/2))
	if err != nil {
		return nil, err
	}
	defer p.Close() // ProduceSync returns the errors of all records
	batch := make([]leat.Record, len(records))
	for i, r := range records {
		batch[i].Topic = topic
		if r.Key != "" {
			batch[i].Key = []byte(r.Key)
		}
		if r.Value != "" {
			batch[i].Value = []byte(r.Value)
		}
	}
	return p.ProduceSync(ctx, batch...)
}

func commitOffset(ctx context.Context, l *leat.Log, group string, offset leat.Offset) error {
	return l.SetGroupOffsets(ctx, group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: events}: {Offset: offset}})
}

func partition(ctx context.Context, l *leat.Log, name string) (*leat.Partition, error) {
	t, err := l.Topic(ctx, name)
	if err != nil {
		return nil, err
	}
	return t.Partition(0)
}
