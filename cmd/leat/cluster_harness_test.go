package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// memoryCluster is three in-memory nodes, for commands that run in a testing/synctest bubble. Its
// default replication factor is 2.
type memoryCluster struct {
	*leattest.Cluster
	t      *testing.T
	probes *probes // of node 1
}

func newMemoryCluster(t *testing.T) memoryCluster {
	p := &probes{serving: t.Context()}
	p.accepting.Store(true)
	return memoryCluster{leattest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Cluster = &leat.ClusterConfig{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, ReplicationFactor: 2}
	}), leattest.WithNodeConfig(func(node int, cfg *leat.Config) {
		if node == 1 {
			cfg.Health = &p.health
		}
	})), t, p}
}

// run runs the program with node 1 as its seed broker.
func (c memoryCluster) run(stdin string, args ...string) result {
	var stdout, stderr bytes.Buffer
	a := newApp(strings.NewReader(stdin), &stdout, &stderr, func(string) string { return "" })
	a.client.dial = c.Dial
	status := a.run(testContext(c.t), append(args, "--brokers", c.ClientAddrs()[0]))
	return result{status, stdout.String(), stderr.String()}
}

// must runs the program, which must succeed, and returns its stdout.
func (c memoryCluster) must(stdin string, args ...string) string {
	c.t.Helper()
	r := c.run(stdin, args...)
	require.Zero(c.t, r.status, "leat %q: %s", args, r.stderr)
	return r.stdout
}

// fail runs the program, which must fail, and returns its stderr.
func (c memoryCluster) fail(args ...string) string {
	c.t.Helper()
	r := c.run("", args...)
	require.Equal(c.t, exitFailed, r.status, "leat %q: %s%s", args, r.stdout, r.stderr)
	return r.stderr
}

func (c memoryCluster) status() clusterStatus {
	c.t.Helper()
	return parse[clusterStatus](c.t, c.must("", "cluster", "status", "--json"))
}
