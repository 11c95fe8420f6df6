package compattest

import (
	"context"
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat/internal/test/kafkatest"
)

var brokers = flag.String("leat.brokers", "", "addresses of the cluster being upgraded, for the steps of tools/upgrade.sh")

// TestTransactionsOfUpgrade is a step of tools/upgrade.sh.
func TestTransactionsOfUpgrade(t *testing.T) {
	if *brokers == "" {
		t.Skip("-leat.brokers is not set")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, versions := range []*kversion.Versions{kversion.V3_5_0(), kversion.Stable()} { // both protocols
		transact(ctx, t, kgo.MaxVersions(versions))
	}
}

func client(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(strings.Split(*brokers, ",")...))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// transact commits a transaction, aborts a second, commits a third, and reads the committed
// records.
func transact(ctx context.Context, t *testing.T, versions kgo.Opt) {
	const topic = "transactions"
	admin := kadm.NewClient(client(t))
	if _, err := admin.DeleteTopic(ctx, topic); err != nil && err != kerr.UnknownTopicOrPartition {
		t.Fatal(err)
	}
	if _, err := admin.CreateTopic(ctx, 1, 3, nil, topic); err != nil {
		t.Fatal(err)
	}
	p := client(t, versions, kafkatest.AwaitPartitions(), kgo.TransactionalID("upgrade"), kgo.DefaultProduceTopic(topic))
	for _, value := range []string{"first", "aborted", "last"} {
		if err := p.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := p.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if err := p.EndTransaction(ctx, value != "aborted"); err != nil {
			t.Fatal(err)
		}
	}
	reader := client(t, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	var got []string
	for len(got) == 0 || got[len(got)-1] != "last" {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %q: %v", got, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if len(got) != 2 || got[0] != "first" {
		t.Errorf("unexpected committed records: %q", got)
	}
}
