package torture

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/leatlog/leat"
)

// dialedID takes the place of a node's ID for the clients of the dialed Log.
const dialedID = 0

// dial opens the dialed Log, or replaces it. That Log outlives the nodes, so no crash excuses its results.
func (r *torture) dial() {
	names := []string{"a:9092", "b:9092", "c:9092"} // resolve to the current nodes, as in DNS
	cfg := leat.DialConfig{Addrs: names, Logger: slog.New(slog.NewTextHandler(r.logTailOf(dialedID), nil)),
		Dialer: func(ctx context.Context, network, name string) (net.Conn, error) {
			addrs := r.c.ClientAddrs()
			return r.c.Dial(ctx, network, addrs[slices.Index(names, name)%len(addrs)])
		}}
	var l *leat.Log
	r.eventually("a Log is dialed", func(ctx context.Context, _ *leat.Log) (err error) {
		l, err = leat.Dial(ctx, cfg)
		return err
	})
	r.t.Cleanup(func() {
		if err := l.Close(); err != nil && l == r.dialed.Load() {
			r.t.Errorf("closing the dialed Log: %v", err)
		}
	})
	if old := r.dialed.Swap(l); old != nil {
		_ = old.Close() // it has no server any more
	}
}

// log returns the dialed Log, or that of a node, which is nil while the node is down.
func (r *torture) log(id int) *leat.Log {
	if id == dialedID {
		return r.dialed.Load()
	}
	return r.c.Node(id)
}

// checkDialed requires that the dialed Log works after the faults.
func (r *torture) checkDialed() {
	l := r.log(dialedID)
	for i, step := range tableSteps {
		r.eventually(fmt.Sprintf("table step %d succeeds on the dialed Log", i), func(ctx context.Context, _ *leat.Log) error {
			return r.tables.with(ctx, l, func(c *tableClient) error { return step(c, ctx, r.rng) })
		})
	}
	r.t.Logf("dialed Log: %+v", l.Metrics().Dial)
}
