package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// concurrentRuns is high because runs mostly wait for the client's backoff.
const concurrentRuns = 24

// shortTimeout returns the context and flags for a run in which retries cannot succeed. The run may
// end at any point, so a slow machine only makes it check less.
func shortTimeout(t *testing.T) (context.Context, []string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx, []string{"--timeout", "600ms"}
}

// paceFetches keeps a client whose fetches return nothing from spinning.
func paceFetches(_ kmsg.Request, resp kmsg.Response) {
	if _, ok := resp.(*kmsg.FetchResponse); ok {
		time.Sleep(50 * time.Millisecond)
	}
}

// eachScenario runs a subtest for each scenario. The subtests run concurrently regardless of
// -parallel, and would slow down other tests: callers must not be parallel.
func eachScenario(t *testing.T, test func(t *testing.T, s *scenario)) {
	var all errgroup.Group
	all.SetLimit(5)
	for _, s := range scenarios {
		all.Go(func() error {
			t.Run(s.line, func(t *testing.T) { test(t, &s) })
			return nil
		})
	}
	require.NoError(t, all.Wait())
}

// Each response that a command depends on fails, is emptied or is truncated: once, and from its
// first occurrence on. The command prints the correct result, fails, or marks what is unknown.
func TestCommandsWithFaultyResponses(t *testing.T) {
	eachScenario(t, func(t *testing.T, s *scenario) {
		g := s.on(t)
		recorder := kafkatest.NewProxy(t, g.addr)
		want := s.run(t, testContext(t), g, recorder, newName())
		require.Equal(t, s.fails, want.status != exitOK, want.stderr)
		essence := func(r result) []string {
			if s.compared != "" {
				return regexp.MustCompile(s.compared).FindAllString(r.stdout, -1)
			}
			return slices.Sorted(strings.Lines(r.stdout)) // partitions are consumed in any order
		}
		unknowns := func(r result) int { return len(regexp.MustCompile(s.marksUnknown).FindAllString(r.stdout, -1)) }
		check := func(f kafkatest.Fault) {
			p := kafkatest.NewProxy(t, g.addr)
			p.Inject(f)
			p.Rewrite(paceFetches)
			ctx, flags := testContext(t), []string{"--timeout", "4s"}
			if f.Repeat {
				ctx, flags = shortTimeout(t)
			}
			got := s.run(t, ctx, g, p, newName(), flags...)
			switch {
			case ctx.Err() != nil:
				assert.True(t, f.Repeat, "%v: the command hangs:\n%s", f, got.stderr)
			case got.status != exitOK:
				assert.NotEmpty(t, got.stderr, "%v", f)
			case s.fails, f.Repeat && f.Key == s.write && f.Key != kmsg.Produce && p.Injected() && !(s.resends && f.Kind == kafkatest.Truncate):
				t.Errorf("%v: exit status 0 without evidence of success:\n%s", f, got.stdout)
			case s.marksUnknown == "" || unknowns(got) <= unknowns(want):
				assert.Equal(t, essence(want), essence(got), "%v", f)
			}
		}
		var runs errgroup.Group
		runs.SetLimit(concurrentRuns)
		for i, f := range recorder.Faults() {
			if f.Undetectable || i%testenv.Size(13, 1) != 0 {
				continue
			}
			runs.Go(func() error { check(f); return nil })
			if again := f; f.Skip == 0 {
				again.Repeat = true
				runs.Go(func() error { check(again); return nil })
			}
		}
		require.NoError(t, runs.Wait())
	})
}

func TestFindClusterWithFaultyResponses(t *testing.T) {
	t.Parallel()
	g := oneNode(t)
	find := func(p *kafkatest.Proxy) (cluster []string, err error) {
		a := &app{client: connection{brokers: []string{p.Addr()}, timeout: defaultTimeout}, waits: waiting.NewReporter(errorText, hintOf)}
		id, seeds, err := a.queryCluster(testContext(t), serve.JoiningNode{Id: 2})
		return append(seeds, id), err
	}
	p := kafkatest.NewProxy(t, g.addr)
	want, err := find(p)
	require.NoError(t, err)
	for _, f := range p.Faults() {
		p.Inject(f)
		if got, err := find(p); err == nil {
			require.Equal(t, want, got, "%v", f)
		}
	}
}

// Kafka responds without records and without an error while its remote storage is slow.
func TestConsumeDoesNotEndAtEmptyFetch(t *testing.T) {
	t.Parallel()
	addr := leattest.ServeKafka(t, newLog(t))
	mustLeat(t, "a\nb\n", "produce", "t", "--create", "--brokers", addr)
	for name, timeout := range map[string]string{"recovers": "1m", "times out": "1s"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, probes := kafkatest.NewProxy(t, addr), 0
			p.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
				fetch, ok := resp.(*kmsg.FetchResponse)
				if !ok || len(fetch.Topics) == 0 || name == "recovers" && probes > 1 {
					return
				}
				if req.(*kmsg.FetchRequest).MaxWaitMillis == 0 { // from nextRecord
					probes++
				}
				fetch.Topics[0].Partitions[0].RecordBatches = nil
				paceFetches(req, resp)
			})
			r := leatIn(t, testContext(t), "", "consume", "t", "--exit-at-end", "--timeout", timeout, "--brokers", p.Addr())
			if name == "recovers" {
				require.Equal(t, result{stdout: "a\nb\n"}, r)
			} else {
				require.Equal(t, exitFailed, r.status)
			}
		})
	}
}

// A context that ends during the client's backoff leaves a description with unknown offsets, and no error.
func TestGroupDescribeIsNotSilentWhenInterrupted(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, withData(t).addr)
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	p.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
		if list, ok := resp.(*kmsg.ListOffsetsResponse); ok && req.(*kmsg.ListOffsetsRequest).Topics[0].Partitions[0].Timestamp == -1 {
			list.Topics[0].Partitions[0].ErrorCode = kerr.NotLeaderForPartition.Code
			time.AfterFunc(50*time.Millisecond, cancel)
		}
	})
	r := leatIn(t, ctx, "", "group", "describe", "idle", "--brokers", p.Addr())
	require.True(t, r.status == exitFailed || strings.Contains(r.stdout, "unknown"), "%+v", r)
}

// No broker lists the groups in a partition of the offsets topic that has no leader.
func TestGroupListWithOfflineCoordinator(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, withData(t).addr)
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if m, ok := resp.(*kmsg.MetadataResponse); ok && len(m.Topics) > 0 {
			m.Topics[0].Partitions[0].Leader = -1
		}
	})
	failLeat(t, exitFailed, "group", "list", "--timeout", "500ms", "--brokers", p.Addr())
}

// While a coordinator moves, the old leader has unloaded its groups and the new one has not begun to load them.
func TestGroupListWhileCoordinatorMoves(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, withQueue(t).addr)
	var moved atomic.Bool
	p.Rewrite(func(req kmsg.Request, resp kmsg.Response) {
		if list, ok := resp.(*kmsg.ListGroupsResponse); ok && !moved.Swap(true) {
			list.Groups = nil
			peer.SetListedPartitions(req.(*kmsg.ListGroupsRequest), list, nil)
		}
	})
	in, _ := leatOn(t, p.Addr())
	require.Contains(t, in("", "queue", "list"), "mailer")
}
