package leatprom_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/leattest"
)

// newBackedUpLog returns a Log whose writes are all in b.
func newBackedUpLog(t *testing.T, b leat.Bucket) *leat.Log {
	l := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Remote = &leat.RemoteConfig{Bucket: b} }))
	require.NoError(t, l.WaitBackup(t.Context()))
	return l
}

// recordBackup records a scheduled backup of l's cluster.
func recordBackup(t *testing.T, l *leat.Log) {
	c, err := kgo.NewClient(kgo.SeedBrokers(leattest.ServeKafka(t, l)))
	require.NoError(t, err)
	defer c.Close()
	_, err = kadm.NewClient(c).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: properties.LastBackup, Value: new(`{"time":"1970-01-01T00:01:00Z","every_ms":1500}`)}})
	require.NoError(t, err)
}

func TestBackupMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		require.Equal(t, []string{"enabled 0"}, samples(t, leatprom.NewCollector(openLog(t, nil)), "leat_backup_"))

		b := leattest.NewBucket()
		l := newBackedUpLog(t, b)
		c := leatprom.NewCollector(l)
		require.Subset(t, samples(t, c, "leat_backup_"), []string{"enabled 1", "lag_seconds 0", "snapshots_total 1",
			"verify_errors_total 0", "verified_timestamp_seconds 9.466848e+08", "restorable_timestamp_seconds 9.466848e+08"})
		b.SetFault(func(context.Context, leattest.BucketRequest) error { return errors.New("down") })
		fillLog(t, l)
		time.Sleep(time.Minute)
		require.Subset(t, samples(t, c, "leat_backup_"), []string{"lag_seconds 60", "restorable_timestamp_seconds 9.466848e+08"})
		require.NotContains(t, samples(t, c, "leat_backup_"), "errors_total 0")
		b.SetFault(nil)
	})
}

func TestRestorableTimeIsAbsentIfUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		b.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if strings.HasPrefix(r.Name, "snapshots/") && r.Op == "create" {
				return errors.New("down")
			}
			return nil
		})
		l := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Remote = &leat.RemoteConfig{Bucket: b} }))
		time.Sleep(time.Minute)
		require.Equal(t, []string{"60"}, samples(t, leatprom.NewCollector(l), "leat_backup_lag_seconds"))
		require.Empty(t, samples(t, leatprom.NewCollector(l), "leat_backup_restorable"))
		b.SetFault(nil)
	})
}

func TestClusterBackupMetrics(t *testing.T) {
	l := newClusterLog(t)
	require.Empty(t, samples(t, leatprom.NewCollector(l), "leat_cluster_backup_"))
	recordBackup(t, l)
	require.Equal(t, []string{"period_seconds 1.5", "timestamp_seconds 60"}, samples(t, leatprom.NewCollector(l), "leat_cluster_backup_"))
}
