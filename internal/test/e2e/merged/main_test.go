package merged

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// window is how long a merged commit waits for further calls in these tests.
const window = time.Millisecond

// world is a Log with the table "rows", and the topics "events" and "jobs".
type world struct {
	t    *testing.T
	log  *leat.Log
	rows *leat.TypedTable[string, int]

	disk *faultdisk.Disk // of a standalone Log

	cluster      *fixture.Cluster
	node, leader int // log is a follower
}

func standalone(t *testing.T) *world {
	w := &world{t: t, disk: faultdisk.New(1)}
	w.disk.SetCapacity(128 << 20)
	w.log = fixture.Open(t, seam.With(leat.Config{Dir: "data"}, seam.Machine{FS: w.disk.FS(), MergeWindow: window}))
	t.Cleanup(w.disk.Repair)
	return w.open()
}

func clustered(t *testing.T) *world {
	w := &world{t: t, cluster: fixture.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) { seam.Of(cfg).MergeWindow = window }))}
	w.log = w.cluster.Node(1)
	w.open()
	time.Sleep(5 * time.Second) // until the leaders have settled
	w.leader = w.cluster.Leader("rows", 0)
	w.node = 1 + w.leader%3
	w.log = w.cluster.Node(w.node)
	return w.open()
}

func (w *world) open() *world {
	var err error
	w.rows, err = leat.OpenTable(w.t.Context(), w.log, "rows", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{})
	require.NoError(w.t, err)
	for _, name := range []string{"events", "jobs"} {
		_, err := leat.OpenTopic(w.t.Context(), w.log, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(w.t, err)
	}
	return w
}

// connect leaves idle connections to the leader, so that the next commit is sent even if the link is cut. One is not enough,
// because a heartbeat or a probe can take it during the merge window.
func (w *world) connect() {
	if w.cluster != nil {
		const connections, apart = 8, 2 * window
		w.cluster.Slow(w.node, w.leader, replicationtest.Link{Latency: connections * apart}) // the commits overlap
		var puts errgroup.Group
		for i := range connections {
			puts.Go(func() error { return w.rows.Put(w.t.Context(), "connect"+strconv.Itoa(i), 1) })
			time.Sleep(apart)
		}
		require.NoError(w.t, puts.Wait())
		w.cluster.Fast()
		time.Sleep(time.Second) // until the delayed messages have arrived
	}
	// The latest commit must be a fast one, or a call with a short deadline would not be merged.
	require.NoError(w.t, w.rows.Put(w.t.Context(), "connect", 1))
}

// inCluster runs a test on virtual time.
func inCluster(t *testing.T, test func(*testing.T, *world)) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) { test(t, clustered(t)) })
}

func onBothEngines(t *testing.T, test func(*testing.T, *world)) {
	t.Run("standalone", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, standalone(t)) }) })
	t.Run("cluster", func(t *testing.T) { inCluster(t, test) })
}

// call is an Update that also produces its name to "events".
type call struct {
	name string
	runs int
	took time.Duration
	at   leat.Offset // of the event
	err  error
	done sync.WaitGroup
}

// start returns once the call is blocked, so calls join a merged commit in the order of their starts.
func (w *world) start(ctx context.Context, name string, fn func(*leat.Tx) error) *call {
	c, began := &call{name: name}, time.Now()
	c.done.Go(func() {
		var stored []leat.RecordMetadata
		stored, c.err = w.log.UpdateWithMetadata(ctx, func(tx *leat.Tx) error {
			c.runs++
			return errors.Join(tx.Produce(leat.Record{Topic: "events", Value: []byte(name)}), fn(tx))
		})
		if c.took = time.Since(began); c.err == nil {
			c.at = stored[0].Offset
		}
	})
	synctest.Wait()
	return c
}

// startOthers starts n calls on rows of their own.
func (w *world) startOthers(n int) (all []*call) {
	for i := range n {
		name := "other" + strconv.Itoa(i)
		all = append(all, w.start(w.t.Context(), name, w.add(name, 1)))
	}
	return all
}

func (c *call) wait() error {
	c.done.Wait()
	return c.err
}

// requireTook requires that a call has ended at its timeout. A dialed Log then waits briefly for the outcome.
func requireTook(t *testing.T, timeout time.Duration, c *call) {
	t.Helper()
	latest := timeout
	if fixture.Dialed() {
		latest += grace
	}
	require.True(t, timeout <= c.took && c.took <= latest, "%s took %v instead of %v", c.name, c.took, timeout)
}

// add returns a function that adds to a row.
func (w *world) add(key string, n int) func(*leat.Tx) error {
	return func(tx *leat.Tx) error {
		value, _, err := w.rows.GetTx(tx, key)
		return errors.Join(err, w.rows.PutTx(tx, key, value+n))
	}
}

func (w *world) row(key string) int {
	w.t.Helper()
	value, _, err := w.rows.Get(w.t.Context(), key)
	require.NoError(w.t, err)
	return value
}

// events returns the offsets of each event, once all earlier calls are decided.
func (w *world) events() map[string][]leat.Offset {
	w.t.Helper()
	require.NoError(w.t, w.start(w.t.Context(), "last", w.add("last", 1)).wait())
	c := fixture.NewConsumer(w.t, w.log, leat.Assign("events"))
	defer c.Close()
	all := make(map[string][]leat.Offset)
	for r, err := range c.RecordsToEnd(w.t.Context()) {
		require.NoError(w.t, err)
		all[string(r.Value)] = append(all[string(r.Value)], r.Offset)
	}
	return all
}

// requireUndisturbed requires that the calls of startOthers ran once, and are stored once, where they were reported.
func (w *world) requireUndisturbed(calls []*call) {
	w.t.Helper()
	for _, c := range calls {
		require.NoError(w.t, c.wait(), c.name)
	}
	events := w.events()
	for _, c := range calls {
		require.Equal(w.t, 1, c.runs, c.name)
		require.Equal(w.t, []leat.Offset{c.at}, events[c.name], c.name)
		require.Equal(w.t, 1, w.row(c.name), c.name)
	}
}

// takeJobs produces n jobs, and takes them.
func (w *world) takeJobs(n int) (jobs []*leat.Job) {
	worker, err := w.log.NewWorker(w.t.Context(), "workers", []string{"jobs"})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, worker.Close()) })
	fixture.Produce(w.t, w.log, "jobs", 0, make([]string, n)...)
	for len(jobs) < n {
		more, err := worker.Take(w.t.Context(), n)
		require.NoError(w.t, err)
		jobs = append(jobs, more...)
	}
	return jobs
}
