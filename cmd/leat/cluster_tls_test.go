package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// slowHandshakes raises the limit for connecting, which is an eighth of the timeout. Beside the parallel
// simulations, the round trips of a TLS handshake can take seconds.
const slowHandshakes = "--timeout=4m"

// openNode opens the node that serve's flags describe.
func openNode(t *testing.T, args ...string) (*leat.Log, error) {
	var c serve.Config
	var cmd cobra.Command
	c.AddFlagsTo(&cmd)
	if err := cmd.Flags().Parse(append(args, "--dir", t.TempDir())); err != nil {
		return nil, err
	}
	cfg, err := c.LogConfig(slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	if cfg.Cluster, err = c.ClusterConfig(); err != nil {
		return nil, err
	}
	l, err := leat.Open(testContext(t), cfg)
	if err == nil {
		t.Cleanup(func() { require.NoError(t, l.Close()) })
	}
	return l, err
}

// TestServeClusterClientCA opens two nodes whose clients use a different CA than the nodes. Each
// node can reach the partitions that the other leads.
func TestServeClusterClientCA(t *testing.T) {
	t.Parallel()
	cert, key, ca := certtest.New(t).Files(t)
	clientCert, clientKey, clientCA := certtest.New(t).Files(t)
	addrs := addrtest.FreeN(t, 4)
	logs := make([]*leat.Log, 2)
	errs := make([]error, len(logs))
	var wg sync.WaitGroup
	for i := range logs {
		wg.Go(func() {
			logs[i], errs[i] = openNode(t, "--node-id", fmt.Sprint(i+1), "--raft-listen", addrs[i], "--listen", addrs[i+2],
				"--seeds", fmt.Sprintf("1=%s,2=%s", addrs[0], addrs[1]), "--tls-cert", cert, "--tls-key", key, "--raft-tls-ca", ca, "--tls-client-ca", clientCA)
		})
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs...))

	brokers := []string{"--brokers", strings.Join(addrs[2:], ","), "--tls-ca", ca}
	mustLeat(t, "", append([]string{"topic", "create", "t", "--partitions", "6", slowHandshakes, "--tls-cert", clientCert, "--tls-key", clientKey}, brokers...)...)
	for _, l := range logs {
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for n := range int32(6) {
			_, err := p.ProduceSync(testContext(t), leat.Record{Topic: "t", Partition: n})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
	}
	failLeat(t, exitFailed, append([]string{"topic", "list", "--timeout", "2s"}, brokers...)...) // without a certificate
}

// TestClusterDrainNeedsCertificate checks that cluster administration requires a client certificate
// even if other requests do not.
func TestClusterDrainNeedsCertificate(t *testing.T) {
	t.Parallel()
	authority := certtest.New(t)
	cert, key, ca := authority.Files(t)
	addrs := addrtest.FreeN(t, 2)
	_, err := openNode(t, "--node-id", "1", "--raft-listen", addrs[0], "--listen", addrs[1], "--seeds", "1="+addrs[0],
		"--tls-cert", cert, "--tls-key", key, "--raft-tls-ca", ca)
	require.NoError(t, err)
	brokers := []string{"--brokers", addrs[1], "--tls-ca", ca, slowHandshakes}
	mustLeat(t, "", append([]string{"topic", "create", "t"}, brokers...)...)
	for _, args := range [][]string{{"cluster", "drain", "1"}, {"cluster", "remove", "1"}, {"cluster", "replicate", "1"}} {
		require.Contains(t, failLeat(t, exitFailed, append(args, brokers...)...), "or with --tls-cert and --tls-key", args)
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	require.NoError(t, err)
	for want, certificates := range map[int16][]tls.Certificate{kerr.ClusterAuthorizationFailed.Code: nil, 0: {pair}} {
		client := kafkatest.Client(t, addrs[1], kgo.DialTLSConfig(&tls.Config{RootCAs: authority.Pool, Certificates: certificates}))
		reassigned, err := kmsg.NewPtrAlterPartitionAssignmentsRequest().RequestWith(testContext(t), client)
		require.NoError(t, err)
		require.Equal(t, want, reassigned.ErrorCode)
		elected, err := kmsg.NewPtrElectLeadersRequest().RequestWith(testContext(t), client)
		require.NoError(t, err)
		require.Equal(t, want, elected.ErrorCode)
	}
	mustLeat(t, "", append([]string{"cluster", "drain", "1", "--wait=false", "--tls-cert", cert, "--tls-key", key}, brokers...)...)
}
