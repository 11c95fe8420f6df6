package main

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/addrtest"
	"github.com/leatlog/leat/internal/kafkatest"
)

// Two nodes of three stop. The survivor cannot fence the second, and its metadata lists it as live.
func TestClusterStatusWithoutQuorum(t *testing.T) {
	t.Parallel()
	addrs := addrtest.FreeN(t, 6)
	nodes := make([]*leat.Log, 3)
	var wg sync.WaitGroup
	for i := range nodes {
		wg.Go(func() {
			log, err := leat.Open(testContext(t), leat.Config{InMemory: true, Cluster: &leat.ClusterConfig{NodeID: uint64(i + 1), ShardsPerFactor: 3,
				RaftAddr: addrs[i], ClientAddr: addrs[i+3], Seeds: map[uint64]string{1: addrs[0], 2: addrs[1], 3: addrs[2]}}})
			if assert.NoError(t, err) {
				nodes[i] = log
				t.Cleanup(func() { assert.NoError(t, log.Close()) })
			}
		})
	}
	wg.Wait()
	require.NotContains(t, nodes, (*leat.Log)(nil))
	probe := func(path string) int {
		w := httptest.NewRecorder()
		metricsHandler(nodes[0], false, slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Code
	}
	mustLeat(t, "", "topic", "create", "t", "-p", "3", "--brokers", addrs[3])
	require.Eventually(t, func() bool { return probe("/readyz") == http.StatusOK }, defaultTimeout*4, reassignPoll)

	require.NoError(t, nodes[1].Close())
	require.NoError(t, nodes[2].Close())
	require.Equal(t, http.StatusServiceUnavailable, probe("/readyz"))
	require.Equal(t, http.StatusOK, probe("/healthz"))
	var r result
	require.Eventually(t, func() bool {
		r = leatIn(t, t.Context(), "", "cluster", "status", "--timeout", "5s", "--brokers", addrs[3])
		return r.status == exitFailed && r.stdout != ""
	}, defaultTimeout*4, reassignPoll)
	require.Contains(t, r.stdout, "NO QUORUM, broker 2 is down, broker 3 is down")
	require.Contains(t, r.stdout, "at least 3 partitions are under-replicated")
	require.NotContains(t, r.stdout, "recover")
}

// The first broker that is asked is isolated, or an election is in progress.
func TestClusterStatusFindsController(t *testing.T) {
	t.Parallel()
	p, responses := kafkatest.NewProxy(t, threeBrokers(t).addr), 0
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if m, ok := resp.(*kmsg.MetadataResponse); ok {
			if responses++; responses <= 3 {
				m.ControllerID = -1
			}
		}
	})
	require.True(t, parse[clusterStatus](t, mustLeat(t, "", "cluster", "status", "--json", "--timeout", "1m", "--brokers", p.Addr())).Quorum)
}
