package seams

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// app is the application. It runs the features on its machines.
type app struct {
	*machines
	ctx      context.Context
	cli      string // the path of the program
	rng      *rand.Rand
	oracle   *oracle
	features []feature
	values   []string              // all that newValue has returned
	queries  map[*leat.Log][]query // of the features, for each open Log

	cancelReaders context.CancelFunc
	reading       sync.WaitGroup
	failures      chan failure // of readers; has room for one from each feature
	// expectsGap is set while an event deletes records that a reader still needs.
	expectsGap bool
}

// failure is the error with which a feature's reader has ended.
type failure struct {
	feature feature
	err     error
}

// newApp starts the application on a standalone Log, and lets it finish its first round of work.
func newApp(t *testing.T, cli string) *app {
	m := newMachines(t)
	a := &app{
		machines: m,
		ctx:      t.Context(),
		cli:      cli,
		rng:      rand.New(rand.NewPCG(testenv.Seed(), uint64(crc32.ChecksumIEEE([]byte(t.Name()))))),
		oracle:   newOracle(m.clock),
		features: slices.Clone(features),
		queries:  make(map[*leat.Log][]query),
		failures: make(chan failure, len(features)),
	}
	a.open()
	for _, topic := range a.topics() {
		a.oracle.topics[topic.name] = topic
		if !topic.isCreatedByLeat {
			_, err := a.log().CreateTopic(a.ctx, topic.name, topic.config)
			require.NoError(t, err)
		}
	}
	for _, f := range a.features {
		if f.setUp != nil {
			f.setUp(a)
		}
	}
	a.startReaders()
	t.Cleanup(a.stopReaders)
	a.write()
	a.settle()
	return a
}

// log returns the standalone Log, or any node of the cluster.
func (a *app) log() *leat.Log { return a.logs[a.rng.IntN(len(a.logs))] }

// topics returns the topics of all features.
func (a *app) topics() (topics []topic) {
	for _, f := range a.features {
		topics = append(topics, f.topics...)
	}
	return topics
}

// sources returns the topics whose content does not depend on a reader.
func (a *app) sources() []topic {
	return slices.DeleteFunc(a.topics(), func(t topic) bool { return t.isDerived })
}

// derived returns the topics that readers write.
func (a *app) derived() []topic {
	return slices.DeleteFunc(a.topics(), func(t topic) bool { return !t.isDerived })
}

// start opens the Logs and starts the readers. The changes apply to this start only.
func (a *app) start(changes ...func(*leat.Config)) {
	a.open(changes...)
	a.startReaders()
}

func (a *app) stop() {
	a.stopReaders()
	a.close()
	clear(a.queries)
}

func (a *app) startReaders() {
	ctx, cancel := context.WithCancel(a.ctx)
	a.cancelReaders = cancel
	for _, f := range a.features {
		if f.read == nil {
			continue
		}
		log := a.log()
		a.reading.Go(func() {
			err := log.KeepRunning(ctx, func() error { return f.read(ctx, a.machines, log) })
			if ctx.Err() == nil {
				a.failures <- failure{f, err}
			}
		})
	}
}

func (a *app) stopReaders() {
	a.cancelReaders()
	a.reading.Wait()
	a.checkReaders()
}

// checkReaders fails the test if a reader has ended. Only a gap may end a reader, and the application then
// continues without that feature.
func (a *app) checkReaders() {
	for len(a.failures) > 0 {
		f := <-a.failures
		reportsGap := errors.Is(f.err, leat.ErrOffsetOutOfRange) || errors.Is(f.err, kerr.OffsetOutOfRange) || errors.Is(f.err, leat.ErrMissingHistory)
		require.True(a.t, a.expectsGap && reportsGap, "the reader of %q has ended: %v", f.feature.name, f.err)
		a.t.Logf("%s has reported the gap: %v", f.feature.name, f.err)
		a.await(func() error {
			if f.feature.remove != nil {
				return f.feature.remove(a)
			}
			return a.log().DeleteGroup(a.ctx, f.feature.group)
		})
		a.features = slices.DeleteFunc(a.features, func(other feature) bool { return other.name == f.feature.name })
		a.values = nil // the oracle cannot know which of them that reader has copied
	}
}

// write lets each feature write one round.
func (a *app) write() {
	for _, f := range a.features {
		if f.write != nil {
			f.write(a)
		}
	}
}

// settle waits until the readers have caught up, so that all topics have what the oracle expects.
func (a *app) settle() {
	a.t.Helper()
	a.await(func() error {
		a.checkReaders()
		return a.check(embedded, a.topics())
	})
}

// check reads topics through an interface, and compares them with the oracle.
func (a *app) check(via access, topics []topic) error {
	readings, err := via.read(a, topics)
	for _, r := range readings {
		err = errors.Join(err, a.oracle.check(r))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", via.name, err)
	}
	return nil
}

func (a *app) alerts() (alerts []string) {
	for _, log := range a.logs {
		alerts = append(alerts, log.Alerts()...)
	}
	return alerts
}

func (a *app) awaitNoAlerts() {
	a.t.Helper()
	a.await(func() error {
		alerts := a.alerts()
		if len(alerts) > 0 {
			return fmt.Errorf("alerts: %q", alerts)
		}
		return nil
	})
}

// newKey returns a key that no record has.
func (a *app) newKey() string { return fmt.Sprint("key-", a.rng.Uint64()) }

// rowKey returns one of a few keys, so that rows are also overwritten.
func (a *app) rowKey() string { return fmt.Sprint("row-", a.rng.IntN(12)) }

// newValue returns a value that no record has. It is random, so that compression does not hide it in a file.
func (a *app) newValue() string {
	value := fmt.Sprintf("%016x", a.rng.Uint64())
	a.values = append(a.values, value)
	return value
}

// send produces a record without telling the oracle.
func (a *app) send(r leat.Record, options ...leat.ProducerOption) {
	producer, err := a.log().NewProducer(options...)
	require.NoError(a.t, err)
	_, err = producer.ProduceSync(a.ctx, r)
	require.NoError(a.t, errors.Join(err, producer.Close()))
}

// produce produces a record, and tells the oracle.
func (a *app) produce(topic, key, value string, headers ...leat.Header) {
	a.send(leat.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: headers})
	a.oracle.put(topic, key, value)
}

// appendRecords produces a few records with new keys.
func (a *app) appendRecords(topic string) {
	for range 4 {
		a.produce(topic, a.newKey(), a.newValue())
	}
}

// changeRows writes a few rows of a compacted topic, and deletes the oldest, which its readers have probably seen.
func (a *app) changeRows(topic string) {
	for range 4 {
		a.produce(topic, a.rowKey(), a.newValue())
	}
	a.deleteOldestRow(topic)
}

func (a *app) deleteOldestRow(topic string) {
	rows := a.oracle.live(topic)
	if len(rows) > 1 {
		a.send(leat.Record{Topic: topic, Key: []byte(rows[0].key)})
		a.oracle.delete(topic, rows[0].key)
	}
}
