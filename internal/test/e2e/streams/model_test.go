package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Several goroutines append, read, follow and delete through several Logs. The model notes what each call was told. At the end,
// a consumer reads the whole history, which must explain every result.

func TestModelStandaloneAndDialed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := leattest.New(t, quiet)
		logs := []*leat.Log{leattest.Dial(t, l, quiet), l}
		runModel(t, logs, 1, func(*model, *rand.Rand) { time.Sleep(time.Duration(testenv.Size(15, 200)) * time.Second) })
	})
}

// With five nodes, two have no replica of each partition.
func TestModelCluster(t *testing.T) {
	const nodes = 5
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, nodes, quiet)
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond, Jitter: 2 * time.Millisecond})
		logs := []*leat.Log{c.DialLog(quiet)}
		for id := 1; id <= nodes; id++ {
			logs = append(logs, c.Node(id))
		}
		runModel(t, logs, 3, func(m *model, r *rand.Rand) {
			for range testenv.Size(2, 20) {
				time.Sleep(4*time.Second + time.Duration(r.IntN(1000))*time.Millisecond)
				id := c.Leader(topicName, r.Int32N(modelPartitions))
				c.Crash(100*r.IntN(2), id)
				time.Sleep(4 * time.Second)
				c.Start(id)
				m.connect(id, c.Node(id))
			}
		})
	})
}

const modelPartitions = 4

// Some of the keys would be prefixes of each other without their escapes.
var modelKeys = []string{"", "a", "a\x00", "a\x00\x01", "ab", "hot", "hot", "hot", "abcdef"}

// client is a Log with what a program has opened in it.
type client struct {
	log      *leat.Log
	streams  *streams
	receipts *leat.TypedTable[string, int64] // written together with some appends
	joined   *leat.Aggregate[string, string]
}

// history has the elements of one stream. That with the version v is at the index v-1.
type history []element

func (h history) index(value string) int {
	return slices.IndexFunc(h, func(e element) bool { return e.value == value })
}

// visible returns what a read after a version yields.
func (h history) visible(after int64) []element {
	for i, e := range h {
		if e.value == "" {
			after = max(after, int64(i))
		}
	}
	return append([]element(nil), h[after:]...)
}

type model struct {
	t   *testing.T
	cfg leat.TopicConfig

	mu       sync.Mutex
	clients  []*client
	seen     map[string]int64 // the highest version that a finished call has reported
	checks   []func(map[string]history)
	outcomes map[string]int
	inTx     []string // the events that were appended together with a receipt
}

// runModel calls faults while the Logs are in use.
func runModel(t *testing.T, logs []*leat.Log, replicas int, faults func(*model, *rand.Rand)) {
	m := &model{
		t: t,
		// The small batches make most deletions take several transactions.
		cfg:      leat.TopicConfig{Partitions: modelPartitions, ReplicationFactor: replicas, MaxMessageBytes: 600},
		clients:  make([]*client, len(logs)),
		seen:     make(map[string]int64),
		outcomes: make(map[string]int),
	}
	for i, l := range logs {
		m.connect(i, l)
	}
	random := func(n int) *rand.Rand { return rand.New(rand.NewPCG(testenv.Seed(), uint64(n))) }
	writing, stopWriting := context.WithCancel(t.Context())
	following, stopFollowing := context.WithCancel(t.Context())
	var writers, followers sync.WaitGroup
	for w := range 6 {
		writers.Go(func() {
			r := random(w)
			for n := 0; writing.Err() == nil; n++ {
				m.step(r, fmt.Sprintf("%d.%d", w, n))
				time.Sleep(50 * time.Millisecond * time.Duration(1+r.IntN(2))) // so that calls coincide
			}
		})
	}
	followedKeys := []string{"a", "a\x00\x01", "hot"}
	followed := make([][]element, len(followedKeys))
	for i, key := range followedKeys {
		followers.Go(func() { followed[i] = m.follow(following, random(10+i), key) })
	}
	faults(m, random(20))
	stopWriting()
	writers.Wait()
	time.Sleep(15 * time.Second)
	m.completeDeletions()
	time.Sleep(5 * time.Second)
	stopFollowing()
	followers.Wait()

	all := m.consume()
	for _, check := range m.checks {
		check(all)
	}
	for i, key := range followedKeys {
		checkFollowed(t, all[key], followed[i])
	}
	m.checkReceipts(all)
	m.checkEnd(all)
	t.Log(m.outcomes)
	for _, outcome := range []string{"append", "conflict", "append in Update", "read", "delete"} {
		require.Positive(t, m.outcomes[outcome], outcome)
	}
}

func (m *model) connect(i int, l *leat.Log) {
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	defer cancel()
	c := &client{log: l}
	var err error
	c.streams, err = open(ctx, l, m.cfg)
	require.NoError(m.t, err)
	c.receipts, err = leat.OpenTable(ctx, l, "receipts", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{Partitions: 3})
	require.NoError(m.t, err)
	c.joined, err = concatenate(ctx, c.streams, 1)
	require.NoError(m.t, err)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clients[i] = c
}

// call is one call of a client.
type call struct {
	*model
	*client
	ctx    context.Context
	key    string
	floor  int64    // a version that the stream had before the call
	values []string // to append
}

func (m *model) newCall(ctx context.Context, r *rand.Rand, key string) *call {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &call{model: m, client: m.clients[r.IntN(len(m.clients))], ctx: ctx, key: key, floor: m.seen[key]}
}

func (m *model) step(r *rand.Rand, id string) {
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Second)
	defer cancel()
	c := m.newCall(ctx, r, modelKeys[r.IntN(len(modelKeys))])
	c.values = []string{id + "a", id + "b", id + "c"}[:1+r.IntN(3)]
	switch n := r.IntN(100); {
	case n < 8:
		c.append(r.Int64N(c.floor + 3))
	case n < 16:
		c.append(leat.AnyVersion)
	case n < 45:
		c.append(c.floor)
	case n < 65:
		c.readAndAppend()
	case n < 80:
		c.read(0)
	case n < 95:
		c.read(r.Int64N(c.floor + 1))
	case n < 98:
		c.noteDeletion("delete", c.streams.Delete(ctx, c.key))
	default:
		c.noteDeletion("delete in Update", c.log.Update(ctx, func(tx *leat.Tx) error { return c.streams.DeleteTx(tx, c.key) }))
	}
}

// note records a check of the final history.
func (c *call) note(outcome string, check func(history)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outcomes[outcome]++
	c.checks = append(c.checks, func(all map[string]history) { check(all[c.key]) })
}

// noteVersion is note for a call that has seen the stream at a version.
func (c *call) noteVersion(outcome string, version int64, check func(history)) {
	assert.GreaterOrEqual(c.t, version, c.floor, "%s of %q is stale", outcome, c.key)
	c.mu.Lock()
	c.seen[c.key] = max(c.seen[c.key], version)
	c.mu.Unlock()
	c.note(outcome, func(h history) {
		require.LessOrEqual(c.t, version, int64(len(h)), outcome)
		check(h)
	})
}

func lastVersion(after int64, read []element) int64 {
	if len(read) == 0 {
		return after
	}
	return read[len(read)-1].version
}

func (c *call) noteRead(outcome string, after int64, got []element) {
	version := lastVersion(after, got)
	c.noteVersion(outcome, version, func(h history) { require.Equal(c.t, h[:version].visible(after), got, outcome) })
}

func (c *call) noteAppend(outcome string, expected, version int64, err error) {
	first, last := c.values[0], c.values[len(c.values)-1]
	requireAbsent := func(h history) { require.Equal(c.t, -1, h.index(first), err) }
	conflict, isConflict := errors.AsType[*leat.VersionError](err)
	assert.NotErrorIs(c.t, err, leat.ErrStreamGap)
	switch {
	case err == nil:
		before := version - int64(len(c.values))
		assert.True(c.t, expected == leat.AnyVersion || before == expected)
		assert.GreaterOrEqual(c.t, before, c.floor)
		c.noteVersion(outcome, version, func(h history) {
			require.EqualValues(c.t, before, h.index(first))
			require.Equal(c.t, last, h[version-1].value)
		})
	case isConflict:
		assert.NotEqual(c.t, expected, conflict.Actual)
		c.noteVersion("conflict", conflict.Actual, requireAbsent)
	case errors.Is(err, leat.ErrOutcomeUnknown):
		c.note("unknown", func(h history) {
			at := int64(h.index(first))
			require.True(c.t, expected == leat.AnyVersion || at == -1 || at == expected)
		})
	case errors.Is(err, leat.ErrStreamDeleting):
		c.note("deleting", requireAbsent)
	default:
		c.note("failed", requireAbsent)
	}
}

func (c *call) noteDeletion(outcome string, err error) {
	if err == nil && c.floor > 0 {
		c.note(outcome, func(h history) { require.NotEqual(c.t, -1, h[c.floor-1:].index(""), "no deletion follows the call") })
	}
}

func (c *call) append(expected int64) {
	version, err := c.streams.Append(c.ctx, c.key, expected, c.values...)
	c.noteAppend("append", expected, version, err)
}

func (c *call) read(after int64) {
	got, err := collect(c.streams.Read(c.ctx, c.key, after))
	assert.NotErrorIs(c.t, err, leat.ErrStreamGap)
	assert.NotErrorIs(c.t, err, leat.ErrConflict)
	// A long stream is read in pages, so its deletion can follow some of its events.
	isDeletedMeanwhile := len(got) > 1 && history(got[1:]).index("") >= 0
	if err == nil && !isDeletedMeanwhile {
		c.noteRead("read", after, got)
	}
}

func (c *call) readAndAppend() {
	var got []element
	var version int64
	err := c.log.Update(c.ctx, func(tx *leat.Tx) (err error) {
		got, err = collect(c.streams.ReadTx(tx, c.key, 0))
		if err != nil {
			return err
		}
		version, err = c.streams.AppendTx(tx, c.key, lastVersion(0, got), c.values...)
		if err != nil {
			return err
		}
		return c.receipts.PutTx(tx, c.values[0], version)
	})
	assert.NotErrorIs(c.t, err, leat.ErrConflict, "Update must run the function again")
	if err == nil {
		c.noteRead("read in Update", 0, got)
	}
	c.noteAppend("append in Update", leat.AnyVersion, version, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inTx = append(c.inTx, c.values[0])
}

// follow follows a key, and moves to another client after each error and every few seconds.
func (m *model) follow(ctx context.Context, r *rand.Rand, key string) (got []element) {
	for ctx.Err() == nil {
		turn, cancel := context.WithTimeout(ctx, time.Duration(1+r.IntN(4))*time.Second)
		more, err := collect(m.newCall(turn, r, key).streams.Follow(turn, key, lastVersion(0, got)))
		cancel()
		assert.NotErrorIs(m.t, err, leat.ErrStreamGap)
		assert.NotErrorIs(m.t, err, leat.ErrConflict)
		got = append(got, more...)
		time.Sleep(20 * time.Millisecond)
	}
	return got
}

// completeDeletions repeats the deletions that a crash has interrupted.
func (m *model) completeDeletions() {
	ctx, c := m.t.Context(), m.clients[0]
	for _, key := range modelKeys {
		got, err := collect(c.streams.Read(ctx, key, 0))
		require.NoError(m.t, err)
		if len(got) == 1 && got[0].value == "" {
			require.NoError(m.t, c.streams.Delete(ctx, key))
		}
	}
}

// consume reads the topic, which has not been compacted.
func (m *model) consume() map[string]history {
	c := m.clients[0]
	consumer, err := c.log.NewConsumer(leat.Assign(topicName), leat.StartAt(leat.Earliest))
	require.NoError(m.t, err)
	defer consumer.Close()
	all := make(map[string]history)
	for e, err := range c.streams.Topic().DecodeAll(consumer.RecordsToEnd(m.t.Context())) {
		require.NoError(m.t, err)
		key := e.Key.Stream
		require.Equal(m.t, leat.KeyPartitioner(&leat.Record{Key: []byte(key)}, modelPartitions), e.Partition)
		require.EqualValues(m.t, len(all[key])+1, e.Key.Version)
		require.Equal(m.t, e.Value == "", e.Tombstone)
		all[key] = append(all[key], elementOf(e))
	}
	return all
}

func checkFollowed(t *testing.T, h history, got []element) {
	at := int64(0)
	for _, e := range got {
		require.Equal(t, h[e.version-1], e)
		isLaterDeletion := e.version > at && e.value == ""
		require.True(t, e.version == at+1 || isLaterDeletion, "only a deletion may skip versions")
		at = e.version
	}
	require.EqualValues(t, len(h), at)
}

func (m *model) checkReceipts(all map[string]history) {
	stored := make(map[string]bool)
	for _, h := range all {
		for _, e := range h {
			stored[e.value] = true
		}
	}
	_, found, err := m.clients[0].receipts.GetMany(m.t.Context(), m.inTx...)
	require.NoError(m.t, err)
	for i, value := range m.inTx {
		require.Equal(m.t, stored[value], found[i], "the receipt and the event %s are atomic", value)
	}
}

// checkEnd compares the streams and the aggregate with the histories, before and after an erasure.
func (m *model) checkEnd(all map[string]history) {
	t, ctx, c := m.t, m.t.Context(), m.clients[0]
	want, live := make(map[string]string), 0
	for key, h := range all {
		for _, e := range h.visible(0) {
			if e.value != "" {
				want[key] += e.value + ";"
				live++
			}
		}
	}
	require.Equal(t, live, storedEvents(t, c.log), "a deletion has left rows")
	requireRows(t, want, c.joined)
	_, err := m.clients[1].log.Erase(ctx, nil)
	require.NoError(t, err)
	rebuilt, err := concatenate(ctx, c.streams, 2)
	require.NoError(t, err)
	requireRows(t, want, rebuilt)
	for key, h := range all {
		got, err := collect(c.streams.Read(ctx, key, 0))
		require.NoError(t, err)
		require.Equal(t, h.visible(0), got)
	}
}
