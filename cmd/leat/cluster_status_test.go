package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/leattest"
)

// Two nodes of three stop. The survivor cannot fence the second, and its metadata lists it as live.
func TestClusterStatusWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		probe := func(path string) int {
			w := httptest.NewRecorder()
			c.probes.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			return w.Code
		}
		c.must("", "topic", "create", "t", "-p", "3", "-r", "3")
		require.Eventually(t, func() bool { return probe("/readyz") == http.StatusOK }, time.Minute, reassignPoll)
		c.must("a\n", "produce", "t")
		require.Eventually(t, func() bool {
			s := c.status()
			return len(s.ShardBytes) == 3 && s.Brokers[2].Bytes != nil && *s.Brokers[2].Bytes > 0
		}, time.Minute, reassignPoll)
		require.Regexp(t, `\nshard sizes at the last measurement: smallest 0 B, largest \d+ B\nmetadata voters: 1,2,3\n`, c.must("", "cluster", "status"))

		c.Kill(3)
		require.Eventually(t, func() bool { return c.status().Brokers[2].Down }, time.Minute, reassignPoll)
		require.Nil(t, c.status().Brokers[2].Bytes)
		require.Regexp(t, `: 3 brokers, .*, broker 3 is down\n(?s:.*)\n3 +node3:9092 .* down\n`, c.must("", "cluster", "status"))
		require.Contains(t, c.fail("cluster", "reassign", "t", "--to", "1,2,3"), "broker 3 is down")
		require.Contains(t, c.fail("cluster", "reassign", "t", "--to", "1,2,4"), "broker 4 does not exist")

		c.Stop(2)
		require.Equal(t, http.StatusServiceUnavailable, probe("/readyz"))
		require.Equal(t, http.StatusOK, probe("/healthz"))
		var r result
		require.Eventually(t, func() bool {
			r = c.run("", "cluster", "status", "--timeout", "5s")
			return r.status == exitFailed && r.stdout != ""
		}, time.Minute, reassignPoll)
		require.Contains(t, r.stdout, "NO QUORUM, broker 2 is down, broker 3 is down")
		require.Contains(t, r.stdout, "at least 3 partitions are under-replicated")
		require.NotContains(t, r.stdout, "recover")
		require.Equal(t, 3, strings.Count(r.stdout, "\nt partition "), "each partition is listed once:\n%s", r.stdout)
	})
}

// The first broker queried is isolated, or an election is in progress.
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

func TestClusterStatusUsesOneSizePerShard(t *testing.T) {
	t.Parallel()
	s := clusterStatus{Brokers: make([]brokerStatus, 4), ShardBytes: make(map[uint64]int64)}
	s.addSizes([]map[uint64]int64{{16: 7, 17: -1}, {16: 100, 17: 5}, {16: 7, 18: -1}, nil})
	require.Equal(t, []brokerStatus{{Bytes: new(int64(105))}, {Bytes: new(int64(105))}, {}, {}}, s.Brokers)
}

func TestClusterStatusLimitsPartitionLines(t *testing.T) {
	t.Parallel()
	list := make([]unhealthyPartition, 50)
	for i := range list {
		list[i].Topic = "__transaction_state"
	}
	var out strings.Builder
	writePartitions(&out, append(list, unhealthyPartition{Topic: "t"}), "under-replicated")
	require.Regexp(t, `^t partition 0: .*\n(__transaction_state .*\n){9}and 41 more under-replicated; --json lists all\n$`, out.String())
}

func TestResumedTransferShowsRateAndRemainingTime(t *testing.T) {
	t.Parallel()
	all, err := adminclient.TransfersTo(4, map[string]string{
		properties.Transfers: `[{"shard":17,"node":1,"incoming":true,"bytes":300,"resumed":200,"total":600,"ms":20000,"remaining_ms":60001}]`,
	})
	require.NoError(t, err)
	require.Len(t, all, 1)
	var out strings.Builder
	writeTransfer(&out, all[0])
	require.Equal(t, "transferring shard 17 from broker 1 to broker 4: 300 B of 600 B, 50 %, 5 B/s, 1m1s left\n", out.String())
	out.Reset()
	writeTransfer(&out, adminclient.Transfer{Shard: 17, From: 1, To: 4, Seconds: 0.1})
	require.Equal(t, "transferring shard 17 from broker 1 to broker 4: starting\n", out.String())
}

func TestClusterStatusOfOverdueBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		c := newMemoryCluster(t, func(cfg *leat.Config) { cfg.Remote = &leat.RemoteConfig{Bucket: b} })
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[0]), kgo.Dialer(c.dial))
		require.NoError(t, err)
		defer client.Close()
		alter := func(op kadm.IncrementalOp, value string, nodes ...int32) error {
			results, err := kadm.NewClient(client).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Op: op, Name: properties.LastBackup, Value: &value}}, nodes...)
			require.NoError(t, err)
			time.Sleep(time.Second)
			return results[0].Err
		}
		require.Nil(t, c.status().LastBackup)
		now := time.Now().UTC().Format(time.RFC3339)
		value := `{"time":"` + now + `","every_ms":2000}`
		for _, bad := range []string{"", "null", "{}", `{"time":"today"}`, strings.Replace(value, ":2000}", ":-1}", 1), strings.Replace(value, ":2000}", ":9223372036854775807}", 1)} {
			require.Error(t, alter(kadm.SetConfig, bad), bad)
		}
		require.Error(t, alter(kadm.SetConfig, value, 1))

		now = time.Now().UTC().Format(time.RFC3339)
		require.NoError(t, alter(kadm.SetConfig, `{"time":"`+now+`","every_ms":2000}`))
		require.Contains(t, c.must("", "cluster", "status"), "tiered storage of broker 3: 0 B\nlast cluster backup: "+now+", scheduled every 2s\n")
		require.Empty(t, c.status().Alerts)
		time.Sleep(6 * time.Second)
		alerts := c.status().Alerts
		require.Len(t, alerts, 1)
		require.Contains(t, alerts[0], "the cluster backup is overdue")
		info, err := c.Node(2).ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Equal(t, alerts, info.Alerts)

		require.NoError(t, alter(kadm.SetConfig, `{"time":"`+now+`","every_ms":0}`))
		require.Empty(t, c.status().Alerts)
		require.NoError(t, alter(kadm.DeleteConfig, ""))
		require.Nil(t, c.status().LastBackup)
	})
}

func TestClusterStatusOfContinuousBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		b.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Op == "create" && strings.HasPrefix(r.Name, "snapshots/") {
				return errors.New("denied")
			}
			return nil
		})
		log := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) { cfg.Remote = &leat.RemoteConfig{Bucket: b} }))
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		status := func(args ...string) string {
			var out strings.Builder
			a := memoryCluster{dial: dial}.app("", &out, &out)
			require.Zero(t, a.run(t.Context(), append(args, "cluster", "status", "--brokers", addr)), out.String())
			return out.String()
		}
		time.Sleep(time.Minute)
		require.Regexp(t, `continuous backup: lag 1m0s, last restorable time unknown, 0 gaps since the start\n(?s:.*)the backup is failing.*denied`, status())
		require.Equal(t, &adminclient.Remote{Backup: true, BackupLag: time.Minute}, parse[clusterStatus](t, status("--json")).Brokers[0].Remote)
		b.SetFault(nil)
		require.NoError(t, log.WaitBackup(t.Context()))
		require.Contains(t, status(), "lag 0s, last restorable time 2000-01-01T")
		require.Contains(t, status(), "backup verification: last success 2000-01-01T")
		require.NotContains(t, status(), "failing")
	})
}

func TestClusterStatusNamesAnOldMetadataVersion(t *testing.T) {
	t.Parallel()
	for version, want := range map[int]bool{10: true, 11: false, 12: false} {
		var out strings.Builder
		(&clusterStatus{MetadataVersion: &version}).write(&out)
		require.Equal(t, want, strings.Contains(out.String(), "upgrade or remove"), version)
	}
}
