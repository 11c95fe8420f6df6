package dialed

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A handler is in each kind of call while its Log, its server or its node stops in good order. It has one attempt.
func TestOrderlyStopCostsNoAttempt(t *testing.T) {
	redeploy := func(s *site, down time.Duration) { s.stop(); time.Sleep(down); s.start() }
	for name, test := range map[string]func(*testing.T, *site){
		"canceled": func(t *testing.T, s *site) {
			checkStop(t, s.log, func(cancel func()) *leat.Log { cancel(); return s.log })
		},
		"closed": func(t *testing.T, s *site) {
			checkStop(t, s.log, func(func()) *leat.Log { redeploy(s, 0); return s.log })
		},
		"dialed, canceled": func(t *testing.T, s *site) {
			checkStop(t, s.dial("a"), func(cancel func()) *leat.Log { cancel(); return s.log })
		},
		"dialed, closed": func(t *testing.T, s *site) {
			l := s.dial("a")
			checkStop(t, l, func(func()) *leat.Log { require.NoError(t, l.Close()); return s.log })
		},
		"owner redeployed": func(t *testing.T, s *site) {
			checkStop(t, s.dial("a"), func(func()) *leat.Log { redeploy(s, time.Second); return s.log })
		},
		"owner redeployed slowly": func(t *testing.T, s *site) {
			checkStop(t, s.dial("a"), func(func()) *leat.Log { redeploy(s, time.Minute); return s.log })
		},
	} {
		t.Run(name, func(t *testing.T) { run(t, test) })
	}
	for _, dialed := range list(false, true) {
		for name, stop := range map[string]func(*testing.T, *replicationtest.Cluster){
			"stopped": func(_ *testing.T, c *replicationtest.Cluster) { c.Stop(1) },
			"drained": func(t *testing.T, c *replicationtest.Cluster) {
				c.AddNode()
				require.NoError(t, c.Node(2).DrainNode(t.Context(), 1))
			},
		} {
			t.Run(fmt.Sprintf("node %s, dialed=%t", name, dialed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := replicationtest.NewCluster(t, 3)
					l := c.Node(1)
					if dialed {
						l = c.DialLog()
					}
					checkStop(t, l, func(func()) *leat.Log { stop(t, c); return c.Node(2) })
				})
			})
		}
	}
}

// handlerCalls returns a function for each kind of call. It runs pause while the call is in progress, or else before it.
func handlerCalls(t *testing.T, l *leat.Log, indexName string) map[string]func(ctx context.Context, pause func()) error {
	text := leat.StringCodec()
	rows, err := leat.OpenTable(t.Context(), l, "rows", text, text, leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	out, err := leat.OpenTopic(t.Context(), l, "out", text, text, leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	index := leat.NewIndex(rows, indexName, text, func(key, _ string) []string { return list(key) })
	return map[string]func(context.Context, func()) error{
		"Get": func(ctx context.Context, pause func()) error {
			pause()
			_, _, err := rows.Get(ctx, "0")
			return err
		},
		"Scan": func(ctx context.Context, pause func()) error {
			for _, err := range rows.All().Scan(ctx) {
				if err != nil {
					return err
				}
				pause()
				pause = func() {}
			}
			return nil
		},
		"Page": func(ctx context.Context, pause func()) error {
			pause()
			return fixture.OnlyError(index.All().Page(ctx, 1))
		},
		"Update": func(ctx context.Context, pause func()) error {
			return l.Update(ctx, func(tx *leat.Tx) error {
				_, _, err := rows.GetTx(tx, "0")
				pause()
				return errors.Join(err, out.ProduceTx(tx, "k", "v"))
			})
		},
		"Produce": func(ctx context.Context, pause func()) error {
			pause()
			return fixture.OnlyError(out.Produce(ctx, "k", "v"))
		},
	}
}

// handlers run fn for the records of the topic "in", with a single attempt, until ctx ends or l closes.
var handlers = map[string]func(ctx context.Context, l *leat.Log, group string, fn func(context.Context) error) error{
	"Work": func(ctx context.Context, l *leat.Log, group string, fn func(context.Context) error) error {
		if err := l.AlterQueue(ctx, group, func(c *leat.QueueConfig) { c.MaxAttempts = 1 }); err != nil {
			return err
		}
		return l.Work(ctx, group, list("in"), func(ctx context.Context, _ *leat.Job) error { return fn(ctx) }, leat.WithShutdownTimeout(time.Second))
	},
	"Process": func(ctx context.Context, l *leat.Log, group string, fn func(context.Context) error) error {
		return l.Process(ctx, group, list("in"), func(tx *leat.Tx, _ leat.Record) error { return fn(tx.Context()) }, leat.WithDeadLetters(""))
	},
}

// checkStop calls stop while handlers run on l. It requires that each handler then succeeds, there or on the Log that stop returns.
func checkStop(t *testing.T, l *leat.Log, stop func(cancel func()) *leat.Log) {
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 1})
	fixture.Produce(t, l, "in", 0, "valid")
	rows, err := leat.OpenTable(t.Context(), l, "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	for i := range 8 { // more than a Scan reads ahead
		require.NoError(t, rows.Put(t.Context(), fmt.Sprint(i), strings.Repeat("x", 300_000)))
	}

	var running sync.WaitGroup
	defer running.Wait()
	var started, succeeded sync.Map
	stopped := make(chan struct{})
	start := func(l *leat.Log, indexName string) (groups []string, cancel func()) {
		ctx, cancel := context.WithCancel(t.Context())
		for name, call := range handlerCalls(t, l, indexName) {
			for kind, handle := range handlers {
				group := kind + "-" + name
				groups = append(groups, group)
				running.Go(func() {
					err := handle(ctx, l, group, func(ctx context.Context) error {
						err := call(ctx, func() {
							started.Store(group, true)
							select {
							case <-stopped:
							case <-ctx.Done():
							case <-time.After(20 * time.Second):
							}
						})
						if err == nil {
							succeeded.Store(group, true)
						}
						return err
					})
					assert.True(t, errors.Is(err, context.Canceled) || errors.Is(err, leat.ErrClosed), "%s: %v", group, err)
				})
			}
		}
		return groups, cancel
	}
	groups, cancel := start(l, "first")
	defer cancel()
	for _, group := range groups {
		await(t, "the start of "+group, func() bool { _, ok := started.Load(group); return ok })
	}
	next := stop(cancel)
	close(stopped)
	_, cancelNext := start(next, "second")
	defer cancelNext()
	for _, group := range groups {
		await(t, "the success of "+group, func() bool { _, ok := succeeded.Load(group); return ok })
	}
	time.Sleep(5 * time.Second)
	topics, err := next.Topics(t.Context())
	require.NoError(t, err)
	for _, topic := range topics {
		if strings.HasPrefix(topic.Name, "dlq.") {
			assert.Empty(t, fixture.CommittedValues(t, next, topic.Name), topic.Name)
		}
	}
}

func TestFinishWithAnOutageCostsNoAttempt(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		fixture.Produce(t, s.log, "in", 0, "valid")
		w, err := s.dial("a").NewWorker(t.Context(), "work", list("in"))
		require.NoError(t, err)
		for _, outcome := range list(leat.ErrUnavailable, leat.ErrOutcomeUnknown, leat.Reject(leat.ErrOutcomeUnknown)) {
			jobs, err := w.Take(t.Context(), 1)
			require.NoError(t, err)
			require.Equal(t, 1, jobs[0].Attempt)
			require.NoError(t, w.Finish(t.Context(), outcome, jobs...))
		}
		time.Sleep(10 * time.Second)
		require.Equal(t, list("valid"), fixture.CommittedValues(t, s.log, "dlq.work"), "Reject is the program's decision")
	})
}
