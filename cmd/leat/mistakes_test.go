package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// requireMessage checks that a message has each of the parts, and neither Kafka's generic text for an error code, nor a Go
// map, nor a time in 1970.
func requireMessage(t *testing.T, message string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		require.Contains(t, message, part)
	}
	for code := range int16(200) {
		require.NotContains(t, message, kerr.TypedErrorForCode(code+1).Description)
	}
	require.NotRegexp(t, `map\[|1970-|%!`, message)
}

func TestErrorCodesHaveNoGenericText(t *testing.T) {
	t.Parallel()
	for n := range int16(200) {
		code := kerr.TypedErrorForCode(n + 1)
		name := "(" + code.Message + ")"
		wrapped := fmt.Errorf("request failed: %w", code)
		requireMessage(t, errorText(errors.Join(code, wrapped)), name+"\nrequest failed: ")
		requireMessage(t, annotate(code, code.Description, "topic").Error(), name) // as Apache Kafka responds
		explained := annotate(wrapped, "topic: "+code.Message+": the cause.", "topic")
		require.EqualError(t, explained, "topic: request failed: the cause "+name)
		require.ErrorIs(t, explained, code)
	}
	require.NoError(t, errortext.OfCode(0, new("no error")))
}

// Each command is refused with its cause, and the command that the message suggests works.
func TestMistakesNameCauseAndRemedy(t *testing.T) {
	t.Parallel()
	mistakes := []struct{ command, cause, remedy string }{
		{"topic alter stock --partitions 4", "must stay 1: the topic is a table", ""},
		{"topic alter orders --partitions 1", "has 2 partitions and cannot be changed to 1", ""},
		{"topic alter orders --partitions 100001", "at most 100000", ""},
		{"topic create big --partitions 100001", "100000", ""},
		{"topic create x --config unclean.leader.election.enable=true", "must be false: to prevent data loss", ""},
		{"topic alter orders --config unclean.leader.election.enable=true", "must be false: to prevent data loss", ""},
		{"topic create x --config segment.index.bytes=1", "Invalid value 1 for configuration segment.index.bytes", ""},
		{"topic create x --config retention=1", "Unknown topic config name: retention", ""},
		{"topic create x --replication-factor 4", "factor", "cluster status"},
		{"topic create orders", "already exists", ""},
		{"topic create a/b", "Topic name is invalid", ""},
		{"topic describe missing", "no such topic", "topic list"},
		{"topic delete missing", `topic "missing"`, "topic list"},
		{"table get missing key", "topic does not exist", "topic list"},
		{"group describe missing", "GROUP_ID_NOT_FOUND", "group list"},
		{"group delete missing", "no such group", "group list"},
		{"queue pause missing", "GROUP_ID_NOT_FOUND", "queue list"},
		{"queue describe missing", "GROUP_ID_NOT_FOUND", "queue list"},
	}
	ofCluster := []struct{ command, cause, remedy string }{
		{"topic create x --replication-factor 4", "the cluster has 3 brokers: 3 active); add a node, or use a lower", ""},
		{"cluster replicate 4", "the cluster has 3 brokers: 3 active); add a node, or use a lower", ""},
		{"cluster drain 9", "node 9 is not in the cluster", "cluster status"},
		{"cluster remove 9", "node 9", "cluster status"},
		{"cluster remove 3", "node 3 has replicas", "cluster drain 3"},
	}
	try := func(t *testing.T, run func(args ...string) result, mistakes []struct{ command, cause, remedy string }) {
		for _, setup := range []string{"topic create stock -p 1 -c cleanup.policy=compact -c leat.table=true", "topic create orders -p 2"} {
			require.Zero(t, run(strings.Fields(setup)...).status)
		}
		for _, m := range mistakes {
			r := run(strings.Fields(m.command)...)
			t.Logf("leat %s\n%s", m.command, r.stderr)
			require.Equal(t, exitFailed, r.status)
			requireMessage(t, r.stderr, m.cause)
			if m.remedy != "" {
				require.Contains(t, r.stderr, `"leat `+m.remedy+`"`)
				require.Zero(t, run(strings.Fields(m.remedy)...).status)
			}
		}
	}
	t.Run("standalone", func(t *testing.T) {
		brokers := leattest.ServeKafka(t, newLog(t))
		try(t, func(args ...string) result {
			return leatIn(t, testContext(t), "", append(args, "--brokers", brokers)...)
		}, mistakes)
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newMemoryCluster(t)
			try(t, func(args ...string) result { return c.run("", args...) }, append(mistakes, ofCluster...))
			c.must("", "cluster", "remove", "3")
		})
	})
}

func TestQueueDiscardHelpIsAboutDeadLetters(t *testing.T) {
	t.Parallel()
	help := mustLeat(t, "", "queue", "discard", "--help")
	require.Contains(t, help, "select all dead letters")
	require.NotContains(t, help, "all jobs")
}

// A drain that waits gives the same reason everywhere, and finishes once its remedy is carried out.
func TestDrainWaitNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	start := func(c memoryCluster, _, other int) { c.Start(other) }
	repair := func(c memoryCluster, _, other int) { c.RepairDisk(other) }
	drainOther := func(c memoryCluster, _, other int) { c.must("", "cluster", "drain", strconv.Itoa(other)) }
	killOther := func(c memoryCluster, _, other int) { c.Kill(other) }
	for name, tc := range map[string]struct {
		factor int
		// node is the one to drain, and other is neither the controller nor the seed broker. O stands for other in reason.
		fault, remedy func(c memoryCluster, node, other int)
		reason        string
	}{
		"lower the factor": {3, nil, func(c memoryCluster, _, _ int) { c.must("", "cluster", "replicate", "2") },
			`not enough active brokers for replication factor 3 .*"leat cluster replicate 2" lowers`},
		"add a node": {3, nil, func(c memoryCluster, _, _ int) { c.AddNode() }, `"leat cluster join" adds a node`},
		"another drain": {2, drainOther, func(c memoryCluster, _, other int) { c.must("", "cluster", "drain", strconv.Itoa(other), "--cancel") },
			`cancel the drain of a node \(2, 3\)`},
		"own factor": {2, func(c memoryCluster, _, _ int) { c.must("", "topic", "create", "wide", "-r", "3") }, func(c memoryCluster, _, _ int) { c.AddNode() },
			`topic "wide" has its own replication factor`},
		"target was down": {2, func(c memoryCluster, node, other int) { killOther(c, node, other); time.Sleep(10 * time.Second) }, start,
			`start the nodes that are down \(O\)`},
		"target goes down": {2, killOther, start, `waiting for node O, which is down or unreachable: start it`},
		"target hangs":     {2, func(c memoryCluster, _, other int) { c.HangDisk(other) }, repair, `waiting for node O, (whose disk hangs|which is sick).*: repair`},
		"copying": {2, func(c memoryCluster, _, _ int) { c.SlowAll(replicationtest.Link{Latency: 50 * time.Millisecond}) }, func(c memoryCluster, _, _ int) { c.Fast() },
			`being copied to other nodes \(shards left: \d+\)`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newMemoryCluster(t, func(cfg *leat.Config) {
					replication.ConfigOf(cfg.Cluster).ReplicationFactor, replication.ConfigOf(cfg.Cluster).ShardsPerFactor = tc.factor, 3
				})
				c.must("", "topic", "create", "t", "--partitions", "6")
				c.must("a\n", "produce", "t")
				node, other := 2, 3
				if c.status().Controller == 3 {
					node, other = 3, 2
				}
				if tc.fault != nil {
					tc.fault(c, node, other)
				}
				reason, id := regexp.MustCompile(strings.ReplaceAll(tc.reason, "O", strconv.Itoa(other))), strconv.Itoa(node)
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				require.ErrorContains(t, c.Node(1).DrainNode(ctx, uint64(node)), "the drain continues: ")
				awaitMessage(t, reason, func() string { return c.nodeInfo(node).DrainWait })
				awaitMessage(t, reason, func() string { return c.status().Brokers[node-1].DrainWait })
				if name != "copying" { // which would finish meanwhile
					require.Positive(t, *c.status().Brokers[node-1].ShardsLeft)
					awaitMessage(t, reason, func() string { return c.run("", "cluster", "status").stdout })
					refusal := awaitMessage(t, reason, func() string { return c.fail("cluster", "remove", id) })
					require.NotContains(t, refusal, "first", "the node is draining already")
				}
				tc.remedy(c, node, other)
				require.NoError(t, c.Node(1).DrainNode(testContext(t), uint64(node)))
				require.Empty(t, c.nodeInfo(node).DrainWait)
				drained := regexp.MustCompile("is drained and can be removed: leat cluster remove " + id)
				awaitMessage(t, drained, func() string { return c.run("", "cluster", "status").stdout })
			})
		})
	}
}

func TestDeletedTopicDoesNotBlockADrain(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		factor string
		isDead bool
	}{"only replica on a dead node": {"1", true}, "a replica on every node": {"3", false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newMemoryCluster(t, func(cfg *leat.Config) {
					replication.ConfigOf(cfg.Cluster).ReplicationFactor, replication.ConfigOf(cfg.Cluster).ShardsPerFactor = 2, 3
				})
				c.must("", "topic", "create", "t", "--partitions", "3", "-r", tc.factor)
				c.must("", "topic", "delete", "t")
				require.Positive(t, c.nodeInfo(3).Replicas)
				if tc.isDead {
					c.Kill(3)
					time.Sleep(10 * time.Second)
				}
				require.NoError(t, c.Node(1).DrainNode(testContext(t), 3))
				c.must("", "cluster", "remove", "3")
				c.must("", "topic", "create", "t", "--partitions", "3", "-r", "1")
				c.must("a\nb\nc\n", "produce", "t")
			})
		})
	}
}

func TestTimeoutBoundsTheWaitForAStartingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var readers sync.WaitGroup
		defer readers.Wait()
		c := newMemoryCluster(t)
		c.dial = func(context.Context, string, string) (net.Conn, error) {
			client, node := net.Pipe()
			readers.Go(func() { _, _ = io.Copy(io.Discard, node) }) // until the command closes the connection
			return client, nil
		}
		began := time.Now()
		require.Contains(t, c.fail("topic", "list", "--timeout", "3s"), "may still be starting")
		require.LessOrEqual(t, time.Since(began), 3*time.Second+probeStep)
	})
}

// awaitMessage returns the first result of get that matches want. The nodes learn of a fault at different times.
func awaitMessage(t *testing.T, want *regexp.Regexp, get func() string) string {
	t.Helper()
	for tries := 0; ; tries++ {
		message := get()
		if want.MatchString(message) {
			requireMessage(t, message)
			return message
		}
		require.Less(t, tries, 100, "want %s, got %s", want, message)
		time.Sleep(200 * time.Millisecond)
	}
}

func TestReplicateNamesTheNodeThatItWaitsFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).ReplicationFactor, replication.ConfigOf(cfg.Cluster).ShardsPerFactor = 1, 1
		})
		c.must("", "topic", "create", "t")
		s := c.status()
		target := 2
		if s.Controller == 2 || s.Brokers[1].Replicas > 0 {
			target = 3
		}
		require.NoError(t, c.Node(1).SetDefaultReplicationFactor(t.Context(), 3))
		c.Kill(target) // before any time has passed in which it could have received the replica
		time.Sleep(10 * time.Second)
		var stderr bytes.Buffer
		a := c.app("", io.Discard, &stderr)
		a.client.brokers, a.client.timeout = c.ClientAddrs()[:1], time.Second
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		client, err := kgo.NewClient(kgo.SeedBrokers(a.client.brokers...), kgo.Dialer(c.dial))
		require.NoError(t, err)
		defer client.Close()
		require.ErrorContains(t, a.awaitReplicas(ctx, kadm.NewClient(client)), "reassignment")
		requireMessage(t, stderr.String(), fmt.Sprintf("are down (%d); start them", target))
	})
}

func (c memoryCluster) nodeInfo(node int) leat.NodeInfo {
	info, err := c.Node(1).ClusterInfo(c.t.Context())
	require.NoError(c.t, err)
	return info.Nodes[node-1]
}

// Racks are a preference, so too few of them hold up no drain.
func TestDrainOfOnlyNodeInRack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ReplicationFactor: 2, Rack: strconv.Itoa(node / 3)}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2})
		require.NoError(t, err)
		require.NoError(t, c.Node(1).DrainNode(testContext(t), 3))
	})
}

// The advice for the dead machine of one of three nodes leads to a whole cluster.
func TestReplacedMachineAdviceHasNoCircle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ReplicationFactor = 3 })
		c.must("", "topic", "create", "t")
		c.must("a\n", "produce", "t")
		c.Kill(3)
		time.Sleep(15 * time.Second)
		requireMessage(t, c.fail("cluster", "remove", "3"), `drain it first, as with "leat cluster drain 3"`)
		const remedy = `run "leat cluster drain 3 --cancel", and start the node with its id, its addresses and an empty directory`
		requireMessage(t, c.must("", "cluster", "drain", "3", "--wait=false"), remedy)
		requireMessage(t, c.must("", "cluster", "status"), "down, draining", remedy)
		refusal := c.fail("cluster", "remove", "3")
		requireMessage(t, refusal, remedy)
		require.NotContains(t, refusal, "first")
		for _, b := range c.status().Brokers {
			require.Equal(t, new(buildinfo.Version()), b.Version, "also of the node that is down")
		}
		require.Equal(t, buildinfo.Version(), c.nodeInfo(3).Version)

		c.must("", "cluster", "drain", "3", "--cancel")
		c.Wipe(3)
		c.Start(3)
		time.Sleep(15 * time.Second)
		require.Empty(t, c.status().UnderReplicated)
	})
}

func TestRemovalOfOnlyNodeDoesNotAdviseADrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		err := replicationtest.NewCluster(t, 1).Node(1).RemoveNode(t.Context(), 1)
		require.Error(t, err)
		requireMessage(t, err.Error(), "node 1 is the only voter", "add another node")
		require.NotContains(t, err.Error(), "drain")
	})
}

func TestClusterStatusShowsVersions(t *testing.T) {
	t.Parallel()
	require.Empty(t, buildinfo.VersionOf("leat/0"), "what 0.5.0 and earlier register")
	// Node 2 has just been rolled back, and nodes 3 and 4 are down.
	s := clusterStatus{Brokers: []brokerStatus{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}},
		health: map[int32]adminclient.Health{1: {Versions: map[int32]string{1: "v0.7.0", 2: "v0.7.0", 3: "v0.6.0"}}, 2: {}}}
	s.addVersions()
	var out bytes.Buffer
	s.write(&out)
	require.Regexp(t, `VERSION.*\n1\t.*\tv0.7.0\t.*\n2\t.*\tunknown\t.*\n3\t.*\tv0.6.0\t.*\n4\t.*\tunknown\t`, out.String())
	require.Contains(t, mustLeat(t, "", "cluster", "status", "--brokers", leattest.ServeKafka(t, newLog(t))), buildinfo.Version())
}

// A node that waits for the others says so to the CLI and to a probe.
func TestStartingNodeSaysWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	addrs := addrtest.FreeN(t, 4)
	testenv.NeedsCluster(t)
	ctx, cancel := context.WithCancel(testContext(t))
	p := &serve.Probes{Serving: ctx}
	opened := make(chan error)
	go func() {
		_, err := leat.Open(ctx, leat.Config{InMemory: true, Health: &p.Health, Cluster: &replication.Config{NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1],
			Seeds: map[uint64]string{1: addrs[0], 2: addrs[2], 3: addrs[3]}}})
		opened <- err
	}()
	defer func() {
		cancel()
		require.Error(t, <-opened)
	}()
	readyz := func() string {
		w := httptest.NewRecorder()
		p.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/readyz", nil))
		return w.Body.String()
	}
	require.Eventually(t, func() bool { return strings.Contains(readyz(), "starting: waiting to join the cluster") }, time.Minute, 20*time.Millisecond)
	requireMessage(t, readyz(), addrs[2])
	requireMessage(t, failLeat(t, exitFailed, "topic", "list", "--brokers", addrs[1], "--timeout", "1s"), "accepts connections, but does not respond", "still be starting", "/readyz")
	requireMessage(t, failLeat(t, exitFailed, "topic", "list", "--brokers", addrs[0]), "this is the Raft address", "--listen")
}

func TestWrongAddressNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	certFile, keyFile, _, _ := certtest.SelfSignedFiles(t)
	plain, secure, free := leattest.ServeKafka(t, newLog(t)), serveTLSLog(t, certFile, keyFile), addrtest.FreeN(t, 1)[0]
	web := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(web.Close)
	page := web.Listener.Addr().String()
	for name, tc := range map[string]struct{ command, cause, remedy string }{
		"nothing listens": {"topic list --brokers " + free, free + ": connection refused: nothing listens", "use --brokers"},
		"HTTP":            {"topic list --timeout 2s --brokers " + page, page + ": this is an HTTP port", "the broker's --listen"},
		"HTTP with TLS":   {"topic list --tls --brokers " + page, page + ": this is an HTTP port", "the broker's --listen"},
		"needless TLS":    {"topic list --tls --brokers " + plain, plain + ": this listener does not use TLS", "omit --tls"},
		"missing TLS":     {"topic list --brokers " + secure, secure + ": this listener requires TLS", "add --tls"},
		"unknown CA":      {"topic list --tls --brokers " + secure, "certificate", "set --tls-ca"},
		"needless login":  {"topic list --user u --password-file " + testenv.File(t, "password", "p") + " --brokers " + plain, "cannot log in", "omit --user"},
		"two seeds":       {"cluster status --brokers " + free + "," + secure, "nothing listens on this port; at " + secure, "add --tls"},
		"mirror target":   {"mirror groups m g --topic t --brokers " + plain + " --target-brokers " + secure, "target: cannot reach a broker at " + secure, "add --target-tls"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requireMessage(t, failLeat(t, exitFailed, strings.Fields(tc.command)...), tc.cause, tc.remedy)
		})
	}
	require.Equal(t, "[]\n", mustLeat(t, "", "topic", "list", "--brokers", secure, "--tls-ca", certFile, slowHandshakes, "--json"))
}

// The seed broker may be reachable while the address that it advertises is not.
func TestFailedDialNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		err           error
		seed, command string
		want          []string
	}{
		"mistyped host":      {&net.DNSError{Err: "no such host", IsNotFound: true}, "other:9092", "topic list", []string{"does not resolve", "check the spelling"}},
		"firewall":           {context.DeadlineExceeded, "other:9092", "topic list", []string{"no connection can be made", "firewall"}},
		"advertised, admin":  {&net.DNSError{Err: "no such host", IsNotFound: true}, "seed:9092", "topic create x", []string{"cannot connect to broker ", "--advertise"}},
		"advertised, wait":   {&net.DNSError{Err: "no such host", IsNotFound: true}, "seed:9092", "consume t", []string{"warning: still waiting: this machine cannot connect to broker 1", "--advertise"}},
		"advertised, record": {&net.DNSError{Err: "no such host", IsNotFound: true}, "seed:9092", "produce t", []string{"cannot connect to broker ", "--advertise"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := replicationtest.NewCluster(t, 1)
				_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				var stdout, stderr bytes.Buffer
				a := memoryCluster{dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
					if addr == "seed:9092" {
						return c.Dial(ctx, network, c.ClientAddrs()[0])
					}
					return nil, &net.OpError{Op: "dial", Net: network, Err: tc.err}
				}}.app("a\n", &stdout, &stderr)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute) // ends a consumer
				defer cancel()
				a.run(ctx, append(strings.Fields(tc.command), "--brokers", tc.seed))
				t.Log(stderr.String())
				requireMessage(t, stderr.String(), tc.want...)
			})
		})
	}
}
