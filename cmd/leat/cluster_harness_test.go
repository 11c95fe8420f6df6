package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// memoryCluster is three in-memory nodes, for commands that run in a testing/synctest bubble. Its
// default replication factor is 2.
type memoryCluster struct {
	*replicationtest.Cluster
	t      *testing.T
	probes *serve.Probes // of node 1
	dial   adminclient.DialFunc
}

func newMemoryCluster(t *testing.T, changes ...func(*leat.Config)) memoryCluster {
	p := &serve.Probes{Serving: t.Context()}
	p.Accepting.Store(true)
	c := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, ReplicationFactor: 2}
		cfg.TopicDefaults.Spread = true // as in leat serve
		for _, change := range changes {
			change(cfg)
		}
	}), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
		if node == 1 {
			cfg.Health = &p.Health
		}
	}))
	return memoryCluster{c, t, p, c.Dial}
}

func (c memoryCluster) app(stdin string, stdout, stderr io.Writer) *app {
	a := newApp(strings.NewReader(stdin), stdout, stderr, func(string) string { return "" })
	a.client.dial = c.dial
	return a
}

// run runs the program with node 1 as its seed broker.
func (c memoryCluster) run(stdin string, args ...string) result {
	var stdout, stderr lockedBuffer
	status := c.app(stdin, &stdout, &stderr).run(testContext(c.t), append(args, "--brokers", c.ClientAddrs()[0]))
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

// status returns the status, even if it reports a fault.
func (c memoryCluster) status() clusterStatus {
	c.t.Helper()
	return parse[clusterStatus](c.t, c.run("", "cluster", "status", "--json").stdout)
}
