package dialed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// restartMax is the time in which everything must stop, and continue once both sides are back.
const restartMax = 5 * time.Second

// owner is the server of a program.
type owner struct {
	log               func() *leat.Log
	config            leat.DialConfig
	stop, kill, start func()
	// losesQuorum means that all nodes stop at once. A write in flight then times out, and may not be stored.
	losesQuorum bool
}

func standaloneOwner(t *testing.T, test func(*testing.T, owner)) {
	run(t, func(t *testing.T, s *site) {
		s.net.SlowAll(lan)
		test(t, owner{func() *leat.Log { return s.log }, s.config("a"), s.stop, s.crash, s.start, false})
	})
}

var quiet = leattest.WithConfig(func(c *leat.Config) { c.Logger, c.Cluster = nil, &replication.Config{ShardsPerFactor: 1} })

// clusterOwner restarts some of three nodes, and dials only those.
func clusterOwner(nodes ...int) func(*testing.T, func(*testing.T, owner)) {
	return func(t *testing.T, test func(*testing.T, owner)) {
		synctest.Test(t, func(t *testing.T) {
			c := replicationtest.NewCluster(t, 3, replicationtest.WithSeed(testenv.Seed()), quiet)
			o := owner{log: func() *leat.Log { return c.Node(1) }, config: leat.DialConfig{Dialer: c.Dial, Logger: logger(t)},
				kill: func() { c.Crash(100, nodes...) }, start: func() { c.Start(nodes...) }, losesQuorum: len(nodes) == c.Len()}
			for _, id := range nodes {
				o.config.Addrs = append(o.config.Addrs, c.ClientAddrs()[id-1])
			}
			o.stop = func() {
				var all sync.WaitGroup
				for _, id := range nodes {
					all.Go(func() { c.Stop(id) })
				}
				all.Wait()
			}
			test(t, o)
		})
	}
}

// restart is a case of TestEveryFeatureContinuesAfterRestart.
type restart struct {
	steps   string // in order
	attempt int    // of the job that was running
	gate    bool   // it also runs on a cluster outside the soak
}

var restarts = []restart{
	{"stop owner", 1, false},
	{"kill owner", 1, false},
	{"stop owner, wait", 1, false},
	{"wait, kill owner, wait", 1, false},
	{"stop worker", 1, false},
	{"kill worker", 2, true},
	{"stop worker, stop owner", 1, false},
	{"stop worker, kill owner", 1, false},
	{"kill worker, stop owner", 2, false},
	{"kill worker, kill owner", 2, false},
	{"stop owner, stop worker", 1, true},
	{"stop owner, wait, stop worker", 1, false},
	{"stop owner, kill worker", 1, false},
	{"kill owner, stop worker", 2, false},
	{"kill owner, kill worker", 2, false},
	{"stop owner, start owner, wait, kill worker", 2, false},
	{"stop owner, stop worker, start owner, stop owner", 1, false},
	{"kill worker, wait", 2, false},
	{"stop owner, stop worker, start owner, wait", 1, false},
}

func TestEveryFeatureContinuesAfterRestart(t *testing.T) {
	for name, withOwner := range map[string]func(*testing.T, func(*testing.T, owner)){
		"standalone": standaloneOwner, "node": clusterOwner(2), "cluster": clusterOwner(1, 2, 3),
	} {
		for _, r := range restarts {
			t.Run(name+"/"+r.steps, func(t *testing.T) {
				if name != "standalone" && !r.gate {
					testenv.SoakOnly(t, "the cases together are slow on a cluster")
				}
				withOwner(t, r.run)
			})
		}
	}
}

func (r restart) run(t *testing.T, o owner) {
	for _, topic := range list("in", "out", "jobs", "ticks") {
		fixture.CreateTopic(t, o.log(), topic, leat.TopicConfig{})
	}
	openTable(t, o.log())
	fixture.Produce(t, o.log(), "in", 0, "before")
	fixture.Produce(t, o.log(), "jobs", 0, "long")
	back := make(chan struct{})
	p := startProgram(t, o.config, back)
	await(t, "the start", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return len(p.attempts) == 2
	})
	time.Sleep(2 * time.Second)

	ownerRuns, workerRuns := true, true
	for s := range strings.SplitSeq(r.steps, ", ") {
		switch began := time.Now(); s {
		case "stop owner":
			o.stop()
			ownerRuns = false
			if !o.losesQuorum {
				assert.Less(t, time.Since(began), restartMax, "stopping the owner")
			}
		case "kill owner":
			o.kill()
			ownerRuns = false
		case "start owner":
			o.start()
			ownerRuns = true
		case "stop worker":
			p.stop(!ownerRuns)
			workerRuns = false
		case "kill worker":
			p.kill()
			workerRuns = false
		case "wait":
			time.Sleep(base.ReclaimWindow + time.Second) // also longer than a session lasts
		default:
			t.Fatalf("unknown step %q", s)
		}
		time.Sleep(step / 2)
	}
	if !ownerRuns {
		o.start()
	}
	if !workerRuns {
		p = startProgram(t, o.config, back)
	}
	close(back)
	began, rows := time.Now(), openTable(t, o.log())
	fixture.Produce(t, o.log(), "in", 0, "probe")
	require.NoError(t, o.log().Update(t.Context(), func(tx *leat.Tx) error { return increment(tx, rows, "probe") }))
	for name := range features {
		await(t, name, func() bool { return p.hasContinued(name) })
		if !assert.Less(t, time.Since(began), restartMax, "until %s has continued", name) {
			break
		}
	}
	t.Log("all features have continued after", time.Since(began))
	time.Sleep(time.Second) // for their commits
	p.mu.Lock()
	if stopsBoth := strings.HasPrefix(r.steps, "stop owner") && !workerRuns; !o.losesQuorum || !stopsBoth {
		assert.Equal(t, map[string]int{"work": r.attempt, "worker": r.attempt}, p.attempts)
	}
	p.mu.Unlock()
	p.stop(false)
	assert.Equal(t, 2, count(t, rows, "processed"))
	assert.Equal(t, 1, count(t, rows, "worked"))
}

// holder is a dialed Log that has the partition of the topic "in", and its job.
type holder struct {
	log    *leat.Log
	member *leat.ConsumerGroup
	worker *leat.Worker
	job    *leat.Job
}

func hold(t *testing.T, s *site, ordered bool) holder {
	fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
	require.NoError(t, s.log.AlterQueue(t.Context(), "work", func(c *leat.QueueConfig) { c.OrderByKey = ordered }))
	require.NoError(t, s.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in", Key: []byte("k")}) }))
	cfg := s.config("a")
	process := s.net.Node("a").Process()
	cfg.Dialer = func(ctx context.Context, _, addr string) (net.Conn, error) { return process.Dial(ctx, addr) }
	l, err := leat.Dial(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() }) // it may have been killed
	h := holder{log: l}
	h.member, err = l.JoinGroup(t.Context(), "group", list("in"))
	require.NoError(t, err)
	require.NoError(t, fixture.OnlyError(h.member.Poll(t.Context(), 1)))
	h.worker, err = l.NewWorker(t.Context(), "work", list("in"))
	require.NoError(t, err)
	jobs, err := h.worker.Take(t.Context(), 1)
	require.NoError(t, err)
	h.job = jobs[0]
	return h
}

func TestOwnerTakesOverOnlyFromAWorkerThatHasEnded(t *testing.T) {
	kill := func(s *site) { s.net.Node("a").Crash() }
	for name, x := range map[string]struct {
		fault          func(*site)
		ordered        bool
		partition, job bool // are taken over
	}{
		"killed":               {kill, false, true, true},
		"killed, order by key": {kill, true, true, false},
		"killed with owner":    {func(s *site) { s.crash(); kill(s); s.start() }, false, true, true},
		"owner restarted":      {func(s *site) { s.stop(); time.Sleep(8 * time.Second); s.start() }, false, false, false},
		"connection broken":    {func(s *site) { s.net.ResetAll() }, false, false, false},
		"silent":               {func(s *site) { s.net.Isolate("a"); time.Sleep(15 * time.Second) }, false, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				hold(t, s, x.ordered)
				x.fault(s)
				ctx, cancel := context.WithTimeout(t.Context(), restartMax)
				defer cancel()
				w, err := s.log.NewWorker(ctx, "work", list("in"))
				require.NoError(t, err)
				taken := make(chan error, 1)
				go func() { taken <- fixture.OnlyError(w.Take(ctx, 1)) }()
				polled := fixture.OnlyError(fixture.JoinGroup(t, s.log, "group", list("in")).Poll(ctx, 1))
				assert.Equal(t, x.partition, polled == nil, "the partition: %v", polled)
				err = <-taken
				assert.Equal(t, x.job, err == nil, "the job: %v", err)
			})
		})
	}
}

// A program that crashes as it starts may send nothing after the heartbeat that joins its group.
func TestOwnerTakesOverFromAMemberThatHasOnlyJoined(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		require.NoError(t, s.log.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in"}) }))
		c := s.connect("a").open()
		joined := must(c, protocol.Heartbeat, coordinator.HeartbeatRequest{
			Group: "group", Member: coordinator.DialedMemberID(), RebalanceTimeout: time.Minute, Topics: list("in")})
		require.NotEmpty(t, joined.Assignment.Topics)
		require.NoError(t, c.Close())

		ctx, cancel := context.WithTimeout(t.Context(), restartMax)
		defer cancel()
		require.NoError(t, fixture.OnlyError(fixture.JoinGroup(t, s.log, "group", list("in")).Poll(ctx, 1)))
	})
}

// A worker of 0.5.0 renews its locks only every 10 s.
func TestWorkerOfAnEarlierVersionNeedNotReclaim(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		require.NoError(t, prepare(s.log, s.connect("a")).Close())
		time.Sleep(10 * time.Second)
		s.stop()
		s.start()
		time.Sleep(10 * time.Second)
		c := s.connect("a").open()
		assert.Empty(t, must(c, protocol.Exchange, work(0, ack(0, queue.Accept))).AckErrs)
		require.NoError(t, c.Close())
	})
}

func TestCloseWithoutAServerReportsWhatIsLost(t *testing.T) {
	for name, x := range map[string]struct {
		leave func(*testing.T, holder)
		want  error
	}{
		"nothing": {func(t *testing.T, h holder) {
			require.NoError(t, h.worker.Finish(t.Context(), nil, h.job))
			require.NoError(t, h.member.Commit(t.Context())) // the offset at which the group has started
		}, nil},
		"job": {func(*testing.T, holder) {}, leat.ErrUnavailable},
		"mark": {func(t *testing.T, h holder) {
			require.NoError(t, h.worker.Finish(t.Context(), nil, h.job))
			h.member.Mark(h.job.Record)
		}, leat.ErrUnavailable},
	} {
		for _, how := range list("stopped", "killed", "killed, then silent", "silent") {
			t.Run(fmt.Sprint(name, "/", how), func(t *testing.T) {
				run(t, func(t *testing.T, s *site) {
					h := hold(t, s, false)
					x.leave(t, h)
					switch how {
					case "stopped":
						s.stop()
					case "killed":
						s.crash()
					case "killed, then silent": // as when a container's address disappears
						s.crash()
						synctest.Wait()
						s.net.Isolate("server")
					case "silent":
						s.net.Isolate("server")
						s.crash()
					}
					began := time.Now()
					assert.ErrorIs(t, h.log.Close(), x.want)
					assert.Less(t, time.Since(began), restartMax)
					s.start()
				})
			})
		}
	}
}

func TestCloseWaitsForAQuickRestart(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		h := hold(t, s, false)
		h.member.Mark(h.job.Record)
		s.stop()
		closed := make(chan error, 1)
		go func() { closed <- h.log.Close() }()
		time.Sleep(time.Second)
		s.start()
		assert.NoError(t, <-closed)
	})
}

func TestCloseLeavesASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, replicationtest.WithSeed(testenv.Seed()), quiet)
		l := c.DialLog()
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		p, err := l.NewProducer()
		require.NoError(t, err)
		c.Kill(1) // a power loss of the Log's server
		p.Produce(t.Context(), leat.Record{Topic: "in"}, nil)
		assert.NoError(t, p.Close())
		assert.Len(t, fixture.CommittedValues(t, l, "in"), 1)
	})
}

func TestOutcomeIsStoredAfterAnOutage(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		h := hold(t, s, false)
		s.stop()
		require.ErrorIs(t, h.worker.Finish(t.Context(), nil, h.job), leat.ErrUnavailable)
		s.start()
		assert.Less(t, await(t, "the outcome", func() bool { return s.log.Metrics().Queues.Acknowledged == 1 }), restartMax)
	})
}

func TestDialWaitsForItsServer(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.stop()
		cfg := s.config("a")
		require.ErrorIs(t, fixture.OnlyError(leat.Dial(t.Context(), cfg)), leat.ErrUnavailable)

		cfg.Wait = true
		brief, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := leat.Dial(brief, cfg)
		assert.True(t, errors.Is(err, leat.ErrUnavailable) && errors.Is(err, context.DeadlineExceeded), "%v", err)
		assert.ErrorContains(t, err, "refused")

		dialed := make(chan *leat.Log)
		go func() {
			l, err := leat.Dial(t.Context(), cfg)
			assert.NoError(t, err)
			dialed <- l
		}()
		time.Sleep(10 * time.Minute)
		s.start()
		began, l := time.Now(), <-dialed
		assert.Less(t, time.Since(began), restartMax)
		assert.NoError(t, errors.Join(l.Ready(t.Context()), l.Close()))
	})
}
