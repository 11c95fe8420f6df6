package topic

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// target is the topic that a write goes to.
const target = "target"

var (
	plainTopic = leat.TopicConfig{Partitions: 1}
	tableTopic = leat.TopicConfig{Partitions: 1, Table: true, CleanupPolicy: leat.Compact, MaxMessageBytes: 8 * mib}
)

// write is a kind of write. It needs more space than any level but the highest has.
type write struct {
	name  string
	topic leat.TopicConfig
	// prepare runs while there is space. It may be nil.
	prepare func(m *machines)
	// run writes until it is done or rejected. It returns a check that exactly the accepted writes are stored.
	run func(m *machines) (verify func())
	// standalone is set for a write that a cluster does not support.
	standalone bool
}

var writes = []write{
	{name: "small-records", topic: plainTopic, run: produce(200, 30*kib)},
	{name: "large-records", topic: plainTopic, run: produce(10, 900*kib)},
	{name: "rows", topic: tableTopic, run: update(25, 20, 10*kib)},
	{name: "tiny-rows", topic: tableTopic, run: update(3, 20_000, 1)},
	{name: "large-update", topic: tableTopic, run: update(1, 400, 10*kib)},
	{name: "compressed-rows", topic: tableTopic, run: compressedRows},
	{name: "commit", topic: tableTopic, run: transaction(kgo.TryCommit, func(*machines) {})},
	{name: "abort", topic: tableTopic, run: transaction(kgo.TryAbort, func(*machines) {})},
	{name: "commit-without-space", topic: tableTopic, run: transaction(kgo.TryCommit, func(m *machines) { m.leave(0) })},
	{name: "commit-after-crash", topic: tableTopic, run: transaction(kgo.TryCommit, func(m *machines) {
		m.crash()
		m.leave(0)
	})},
	{name: "tombstones", topic: tableTopic, run: tombstones},
	{name: "offsets", topic: plainTopic, run: offsets},
	{name: "delayed-jobs", topic: plainTopic, prepare: produceDelayedJobs, run: takeDelayedJobs},
	{name: "new-table", topic: leat.TopicConfig{Partitions: 1, CleanupPolicy: leat.Compact}, prepare: produceCompressedRows, run: becomeTable, standalone: true},
}

// repeat calls step up to n times, and returns how many calls have succeeded. Only a full disk may reject one.
func (m *machines) repeat(n int, step func(ctx context.Context, i int) error) (accepted int) {
	m.Helper()
	for ; accepted < n; accepted++ {
		ctx, cancel := context.WithTimeout(m.Context(), time.Minute)
		err := step(ctx, accepted)
		cancel()
		if err != nil {
			m.requireRunning()
			require.ErrorIs(m, err, leat.ErrDiskFull)
			require.NotErrorIs(m, err, leat.ErrOutcomeUnknown)
			break
		}
	}
	m.Logf("%d of %d writes were accepted", accepted, n)
	m.rejected = accepted < n
	return accepted
}

// records returns the records of a step, with distinct keys.
func records(step, n int, value func() []byte) []leat.Record {
	list := make([]leat.Record, n)
	for i := range list {
		list[i] = leat.Record{Topic: target, Key: fmt.Append(nil, step*n+i), Value: value()}
	}
	return list
}

// hasRecords returns a check that the target has n records, or one more if a write has timed out.
func (m *machines) hasRecords(n int) func() {
	return func() {
		m.await(func() error { // a replica applies its log again after a crash
			got := fixture.Bounds(m, fixture.Topic(m, m.node(m.leader()), target), 0)
			if extra := int(got[1]-got[0]) - n; extra != 0 && (extra != 1 || !m.timedOut) {
				return fmt.Errorf("the partition has the offsets %v instead of %d records", got, n)
			}
			return nil
		})
	}
}

func (m *machines) hasRows(n int) func() {
	return func() {
		m.await(func() error { // the markers of a transaction follow its commit
			table, err := m.log().Table(m.Context(), target)
			require.NoError(m, err)
			rows := 0
			for _, err := range table.Scan(m.Context(), leat.KeyRange{}) {
				if err != nil {
					return err
				}
				rows++
			}
			if rows != n {
				return fmt.Errorf("the table has %d rows instead of %d", rows, n)
			}
			return nil
		})
	}
}

func (m *machines) newProducer(options ...leat.ProducerOption) *leat.Producer {
	p, err := m.log().NewProducer(options...)
	require.NoError(m, err)
	return p
}

func produce(steps, valueBytes int) func(*machines) func() {
	return func(m *machines) func() {
		p := m.newProducer(leat.WithDeliveryTimeout(20 * time.Second))
		defer p.Close()
		return m.hasRecords(m.repeat(steps, func(ctx context.Context, i int) error {
			r := leat.Record{Topic: target, Value: m.random(valueBytes)}
			_, err := p.ProduceSync(ctx, r)
			// The outcome of a batch is unknown if its full leader has handed over. The producer retries until there is space.
			if m.timedOut = m.cluster != nil && errors.Is(err, leat.ErrDeliveryTimeout); m.timedOut {
				return m.log().Update(ctx, func(tx *leat.Tx) error { return tx.Produce(r) })
			}
			return err
		}))
	}
}

func (m *machines) updateEach(steps, each int, value func() []byte) int {
	return each * m.repeat(steps, func(ctx context.Context, i int) error {
		return m.log().Update(ctx, func(tx *leat.Tx) error { return tx.Produce(records(i, each, value)...) })
	})
}

func update(steps, each, valueBytes int) func(*machines) func() {
	return func(m *machines) func() {
		return m.hasRows(m.updateEach(steps, each, func() []byte { return m.random(valueBytes) }))
	}
}

func tombstones(m *machines) func() {
	return m.hasRecords(m.updateEach(8, 10_000, func() []byte { return nil }))
}

// kafkaProduce sends one batch of rows. It returns ErrDiskFull for Kafka's error of a full disk.
func kafkaProduce(ctx context.Context, client *kgo.Client, list []leat.Record) error {
	var results kgo.FirstErrPromise
	for _, r := range list {
		client.Produce(ctx, &kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value}, results.Promise())
	}
	if err := client.Flush(ctx); err != nil {
		return err
	}
	err := results.Err()
	if errors.Is(err, kerr.KafkaStorageError) {
		return leat.ErrDiskFull // repeat checks that no storage has failed
	}
	return err
}

func (m *machines) kafkaProducer(options ...kgo.Opt) *kgo.Client {
	return m.kafkaClient(append(options, kgo.ManualFlushing(), kgo.ProducerBatchMaxBytes(16*mib), kgo.RecordRetries(3), kgo.MetadataMinAge(time.Second))...)
}

// compressedRows sends batches of a few KiB, whose rows have 3 MiB.
func compressedRows(m *machines) func() {
	const each = 300
	client, zeros := m.kafkaProducer(kgo.ProducerBatchCompression(kgo.ZstdCompression())), make([]byte, 10*kib)
	return m.hasRows(each * m.repeat(3, func(ctx context.Context, i int) error {
		return kafkaProduce(ctx, client, records(i, each, func() []byte { return zeros }))
	}))
}

// transaction writes rows in one Kafka transaction, calls before, and ends the transaction, which must succeed.
func transaction(end kgo.TransactionEndTry, before func(*machines)) func(*machines) func() {
	return func(m *machines) func() {
		const each = 25
		client := m.kafkaProducer(kgo.TransactionalID("load"), kgo.TransactionTimeout(10*time.Minute), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
		require.NoError(m, client.BeginTransaction())
		zeros := make([]byte, 10*kib)
		rows := each * m.repeat(24, func(ctx context.Context, i int) error {
			return kafkaProduce(ctx, client, records(i, each, func() []byte { return zeros }))
		})
		before(m)
		ctx, cancel := context.WithTimeout(m.Context(), time.Minute)
		defer cancel()
		err := client.EndTransaction(ctx, end)
		m.requireRunning()
		require.NoError(m, err)
		if end == kgo.TryAbort {
			rows = 0
		}
		return m.hasRows(rows)
	}
}

func offsets(m *machines) func() {
	at, metadata := leat.TopicPartition{Topic: target}, strings.Repeat("m", 4000)
	n := m.repeat(500, func(ctx context.Context, i int) error {
		return m.log().SetGroupOffsets(ctx, "group", map[leat.TopicPartition]leat.OffsetAndMetadata{at: {Metadata: fmt.Sprint(i, metadata)}})
	})
	return func() {
		got, err := m.log().GroupOffsets(m.Context(), "group")
		require.NoError(m, err)
		require.Equal(m, fmt.Sprint(n-1, metadata), got[at].Metadata)
	}
}

const delayedJobs = 200

// produceDelayedJobs stores compressed jobs. Their queue will copy them uncompressed.
func produceDelayedJobs(m *machines) {
	w, err := m.log().NewWorker(m.Context(), "queue", []string{target})
	require.NoError(m, err)
	require.NoError(m, w.Close())
	p := m.newProducer(leat.WithCompression(leat.Zstd))
	defer p.Close()
	jobs := records(0, delayedJobs, func() []byte { return append(m.random(20*kib), make([]byte, 10*kib)...) })
	for i := range jobs {
		jobs[i].Headers = []leat.Header{leat.NotBefore(m.clock.Now().Add(time.Hour))}
	}
	require.NoError(m, fixture.OnlyError(p.ProduceSync(m.Context(), jobs...)))
}

func takeDelayedJobs(m *machines) func() {
	ctx, cancel := context.WithTimeout(m.Context(), 10*time.Second)
	defer cancel()
	err := m.log().Work(ctx, "queue", []string{target}, func(context.Context, *leat.Job) error { return errors.New("no job is due") })
	require.ErrorIs(m, err, context.DeadlineExceeded)
	return m.hasRecords(delayedJobs)
}

const convertedRows = 1000

func produceCompressedRows(m *machines) {
	p, zeros := m.newProducer(leat.WithCompression(leat.Zstd)), make([]byte, 10*kib)
	defer p.Close()
	require.NoError(m, fixture.OnlyError(p.ProduceSync(m.Context(), records(0, convertedRows, func() []byte { return zeros })...)))
}

func becomeTable(m *machines) func() {
	if m.repeat(1, func(ctx context.Context, _ int) error {
		return m.log().AlterTopic(ctx, target, func(c *leat.TopicConfig) { c.Table = true })
	}) == 1 {
		return m.hasRows(convertedRows)
	}
	return func() {
		require.False(m, fixture.Topic(m, m.log(), target).Config().Table)
		m.hasRecords(convertedRows)()
	}
}
