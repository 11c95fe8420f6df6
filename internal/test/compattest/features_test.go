package compattest

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/leattest"
)

// TestTablesTransactionsAndUsers checks what the directories of b91b3f9 hold besides committed
// records and offsets: rows, aborted and open transactions, users, an ACL and a quota. The summaries
// in the JSON files were computed when the directories were written.
func TestTablesTransactionsAndUsers(t *testing.T) {
	const release = "testdata/b91b3f9/"
	for name, summaryFile := range map[string]string{"standalone": "standalone.json", "cluster": "cluster.json", "backup": "cluster.json"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				var want map[string]string
				data, err := os.ReadFile(release + summaryFile)
				require.NoError(t, err)
				require.NoError(t, json.Unmarshal(data, &want))

				a, _ := readContents(t, release+name+".jsonl.zst")
				a.network = faultnet.New(1)
				logs := openAll(t, unpack(t, release+name+".tar.zst"), a)
				reach := []kgo.Opt{kgo.SeedBrokers(clientAddr(1)), kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
					return a.network.Node(host).Dial(ctx, addr)
				})}
				if len(a.Nodes) == 0 {
					addr, dial := leattest.ServeKafkaInMemory(t, logs[0], a.kafkaOptions()...)
					reach = []kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(dial)}
				}
				as := func(user, password string, opts ...kgo.Opt) *kgo.Client {
					c, err := kgo.NewClient(slices.Concat(reach, opts, []kgo.Opt{kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism())})...)
					require.NoError(t, err)
					t.Cleanup(c.Close)
					return c
				}
				root := kadm.NewClient(as("root", "root-password"))

				for _, l := range logs {
					got := summaryOf(ctx, t, l)
					got["users, ACLs and quotas"] = accessSummary(ctx, t, root)
					require.Equal(t, want, got)
					require.Equal(t, 40+20, countUncommitted(ctx, t, l, "transacted"))
					require.Equal(t, 10+10, countUncommitted(ctx, t, l, "pending"))
				}

				// A backup aborts open transactions. Otherwise the transaction stays open until it
				// is fenced.
				open, err := root.ListTransactions(ctx, nil, []string{"Ongoing"})
				require.NoError(t, err)
				if name == "backup" {
					require.Empty(t, open)
				} else {
					require.Equal(t, []string{"unfinished"}, open.TransactionalIDs())
				}
				successor := as("root", "root-password", kgo.TransactionalID("unfinished"))
				_, _, err = successor.ProducerID(ctx)
				require.NoError(t, err)
				require.Equal(t, want["committed records of pending"], summaryOf(ctx, t, logs[0])["committed records of pending"])

				shop := as("shop", "shop-password")
				_, _, err = shop.ProducerID(ctx) // before any sink can wait for it under a sync.Mutex
				require.NoError(t, err)
				require.NoError(t, shop.ProduceSync(ctx, &kgo.Record{Topic: "orders", Timestamp: a.Written}).FirstErr())
				require.ErrorIs(t, shop.ProduceSync(ctx, &kgo.Record{Topic: "receipts", Timestamp: a.Written}).FirstErr(), kerr.TopicAuthorizationFailed)
				require.ErrorIs(t, as("shop", "root-password").Ping(ctx), kerr.SaslAuthenticationFailed)
			})
		})
	}
}

// digest returns the number of lines and their hash.
func digest(lines []string) string {
	return fmt.Sprintf("%d %x", len(lines), sha256.Sum256(fmt.Append(nil, lines)))
}

// summaryOf summarizes the committed records, the rows and the group's offsets.
func summaryOf(ctx context.Context, t *testing.T, l *leat.Log) map[string]string {
	t.Helper()
	summary := make(map[string]string)
	for _, name := range []string{"orders", "pending", "receipts", "transacted"} {
		topic, err := l.Topic(ctx, name)
		require.NoError(t, err)
		var lines []string
		for number := range int32(topic.NumPartitions()) {
			_, _, records := readPartition(ctx, t, l, name, number)
			for _, r := range records {
				lines = append(lines, fmt.Sprintf("%d@%d %d %s %s", r.Partition, r.Offset, r.Time.UnixMilli(), *r.Key, *r.Value))
			}
		}
		slices.Sort(lines)
		summary["committed records of "+name] = digest(lines)
	}

	accounts, err := l.Table(ctx, "accounts")
	require.NoError(t, err)
	var rows []string
	for r, err := range accounts.Scan(ctx, leat.KeyRange{}) {
		require.NoError(t, err)
		rows = append(rows, fmt.Sprintf("%q %q", r.Key, r.Value))
	}
	summary["rows of accounts"] = digest(rows)

	offsets, err := l.GroupOffsets(ctx, "billing")
	require.NoError(t, err)
	var committed []string
	for tp, o := range offsets {
		committed = append(committed, fmt.Sprintf("%s/%d %d", tp.Topic, tp.Partition, o.Offset))
	}
	slices.Sort(committed)
	summary["offsets of billing"] = fmt.Sprint(committed)
	return summary
}

// accessSummary describes the user shop, and all ACLs and quotas.
func accessSummary(ctx context.Context, t *testing.T, adm *kadm.Client) string {
	t.Helper()
	var parts []string
	users, err := adm.DescribeUserSCRAMs(ctx, "shop")
	require.NoError(t, err)
	for _, u := range users {
		parts = append(parts, fmt.Sprintf("%s%v", u.User, u.CredInfos))
	}
	acls, err := adm.DescribeACLs(ctx, kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).
		Allow().AllowHosts().Deny().DenyHosts().Operations())
	require.NoError(t, err)
	for _, result := range acls {
		require.NoError(t, result.Err)
		if len(result.Described) > 0 {
			parts = append(parts, fmt.Sprint(result.Described))
		}
	}
	quotas, err := adm.DescribeClientQuotas(ctx, false, nil)
	require.NoError(t, err)
	for _, q := range quotas {
		parts = append(parts, fmt.Sprint(q.Entity, q.Values))
	}
	return fmt.Sprint(parts)
}

// countUncommitted counts a topic's records, including those of aborted and open transactions.
func countUncommitted(ctx context.Context, t *testing.T, l *leat.Log, topic string) (n int) {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign(topic), leat.WithUncommitted())
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	for _, err := range c.RecordsToEnd(ctx) {
		require.NoError(t, err)
		n++
	}
	return n
}
