package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// withTieredTopic runs test with the console of a Log whose topic "old" has 100 records, all in the bucket.
func withTieredTopic(t *testing.T, test func(t *testing.T, v *visitor, b *leattest.Bucket, log *leat.Log)) {
	synctest.Test(t, func(t *testing.T) {
		b := leattest.NewBucket()
		log := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) {
			c.Remote, c.TailCacheBytes, c.RetentionCheckInterval = &leat.RemoteConfig{Bucket: b}, 1, time.Second
		}))
		_, err := log.CreateTopic(t.Context(), "old", leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second})
		require.NoError(t, err)
		p, err := log.NewProducer()
		require.NoError(t, err)
		for i := range 100 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "old", Value: fmt.Appendf(nil, "needle-%d-%s", i, strings.Repeat("x", 100))})
			require.NoError(t, err)
		}
		time.Sleep(time.Minute)
		require.Positive(t, log.Metrics().Remote.TieredBytes)
		test(t, visitInMemory(t, newConsole(t, log)), b, log)
	})
}

func delayReads(b *leattest.Bucket, d time.Duration) {
	b.SetFault(func(ctx context.Context, r leattest.BucketRequest) error {
		if r.Op == "read" {
			select {
			case <-time.After(d):
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
}

func TestTieredRecordsWithSlowDownloads(t *testing.T) {
	for _, page := range []string{"records?topic=old", "record?topic=old&partition=0&offset=99", "find?topic=old&text=needle-99"} {
		withTieredTopic(t, func(t *testing.T, v *visitor, b *leattest.Bucket, log *leat.Log) {
			delayReads(b, 8*time.Second)
			began := time.Now()
			require.Contains(t, v.see(page), "needle-99-x")
			require.GreaterOrEqual(t, time.Since(began), 8*time.Second)
		})
	}
}

func TestTieredRecordsLaterThanPage(t *testing.T) {
	withTieredTopic(t, func(t *testing.T, v *visitor, b *leattest.Bucket, _ *leat.Log) {
		delayReads(b, 25*time.Second)
		began := time.Now()
		v.see("")
		require.Less(t, time.Since(began), 5*time.Second, "the overview does not wait for the bucket")
		status, body, _ := v.open("records?topic=old")
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, body, "downloading them from tiered storage")
		require.Contains(t, v.see("records?topic=old"), "needle-99-x")
	})
}

func TestBucketDown(t *testing.T) {
	withTieredTopic(t, func(t *testing.T, v *visitor, b *leattest.Bucket, log *leat.Log) {
		b.SetFault(func(context.Context, leattest.BucketRequest) error { return errors.New("<b>down</b>") })
		makeTopic(t, log, "unsaved", 1)
		time.Sleep(time.Minute)
		status, body, _ := v.open("records?topic=old")
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, body, "the bucket of tiered storage, is failing")
		_, last := v.find("topic=old&text=needle")
		require.Contains(t, last.End, "the bucket of tiered storage, is failing")
		time.Sleep(time.Second)
		overview := v.see("")
		require.Regexp(t, "The backup is failing.*<b>down</b>.*The last read from tiered storage failed", words(overview))
		require.NotContains(t, overview, "<b>down")
		require.Regexp(t, `last success 2000-01-01 \S+ UTC, 0 failures since the start. Continuous backup: lag 1m\S+, last restorable time 2000-01-01 00:0\S+ UTC, 0 gaps since the start. Node In tiered storage \d+ [\d.]+ KiB`, words(v.see("cluster")))

		b.SetFault(nil)
		time.Sleep(time.Minute)
		require.Contains(t, v.see("records?topic=old"), "needle-99-x")
		time.Sleep(time.Second)
		require.Contains(t, v.see(""), "No alerts.")
	})
}

func TestTieredTopicSettings(t *testing.T) {
	withTieredTopic(t, func(t *testing.T, v *visitor, _ *leattest.Bucket, _ *leat.Log) {
		const page, warning = "topic?name=old", "deletes this topic's records in tiered storage"
		set := func(name, value string, want int) string {
			status, body := v.send(page, "name", "old", "action", "set", "setting", name, "value", value)
			require.Equal(t, want, status, words(body))
			return words(body)
		}
		require.Contains(t, words(v.see(page)), "local.retention.bytes same as retention.bytes (-2)")
		require.Contains(t, set("local.retention.bytes", "2048", http.StatusOK), "local.retention.bytes 2 KiB (2048)")
		set("local.retention.bytes", "-2", http.StatusOK)
		set("local.retention.ms", "-2", http.StatusOK)
		require.NotContains(t, set("remote.log.copy.disable", "true", http.StatusOK), warning)
		require.Regexp(t, "rejected.*remote.log.delete.on.disable", set("remote.storage.enable", "false", http.StatusBadRequest))
		require.Contains(t, set("remote.log.delete.on.disable", "true", http.StatusOK), warning)
		require.NotContains(t, set("remote.storage.enable", "false", http.StatusOK), warning)
	})
}
