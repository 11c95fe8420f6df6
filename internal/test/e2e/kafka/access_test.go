package kafka

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// clientOf returns a client that authenticates with m.
func clientOf(t testing.TB, addr string, m sasl.Mechanism) *kadm.Client {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.SASL(m))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return kadm.NewClient(c)
}

func scramOf(user, password string) sasl.Mechanism {
	return scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
}

// Users and ACLs come from KafkaAccess fields.
func TestKafkaAccessStaticUsersAndRules(t *testing.T) {
	t.Parallel()
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	for _, topic := range []string{"orders", "orders-2", "secrets"} {
		_, err := log.CreateTopic(ctx, topic, leat.TopicConfig{})
		require.NoError(t, err)
	}
	denied := make(chan leat.KafkaDenial, 10)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{
		Users:  []leat.KafkaUser{{Name: "shop", Password: "pass"}},
		Rules:  []leat.KafkaRule{{User: "shop", Operation: "read", Resource: "topic:orders*"}},
		Denied: func(d leat.KafkaDenial) { denied <- d },
	}))
	adm := clientOf(t, addr, scramOf("shop", "pass"))
	topics, err := adm.ListTopics(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"orders", "orders-2"}, topics.Names())
	_, err = adm.DeleteTopic(ctx, "orders")
	require.ErrorIs(t, err, kerr.TopicAuthorizationFailed)
	d := <-denied
	require.Equal(t, "shop", d.Who.User)
	require.Equal(t, leat.KafkaAction{Operation: "delete", Type: "topic", Name: "orders"}, d.Action)
	require.NotEmpty(t, d.Reason)

	// Clients cannot alter statically configured access.
	_, err = adm.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "x", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "x"}})
	require.Error(t, err)
}

// Callbacks implement authentication and authorization.
func TestKafkaAccessCallbacks(t *testing.T) {
	t.Parallel()
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	for _, topic := range []string{"a", "b"} {
		_, err := log.CreateTopic(ctx, topic, leat.TopicConfig{})
		require.NoError(t, err)
	}
	keys, err := leat.NewScramKeys("SCRAM-SHA-256", "word")
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{
		Login: func(_ context.Context, l leat.KafkaLogin) (leat.KafkaIdentity, error) {
			if l.Mechanism != "PLAIN" || l.Password != "token of "+l.User {
				return leat.KafkaIdentity{}, errors.New("who is that?")
			}
			return leat.KafkaIdentity{User: "tenant-" + l.User}, nil
		},
		ScramKeys: func(_ context.Context, user, mechanism string) (leat.ScramKeys, error) {
			if user != "s" || mechanism != "SCRAM-SHA-256" {
				return leat.ScramKeys{}, nil
			}
			return keys, nil
		},
		Allow: func(_ context.Context, who leat.KafkaIdentity, actions []leat.KafkaAction) []bool {
			ok := make([]bool, len(actions))
			for i, a := range actions {
				ok[i] = who.User == "tenant-"+a.Name || who.User == "s"
			}
			return ok
		},
	}))
	for _, tt := range []struct {
		as   sasl.Mechanism
		want []string
	}{
		{plain.Auth{User: "a", Pass: "token of a"}.AsMechanism(), []string{"a"}},
		{scramOf("s", "word"), []string{"a", "b"}},
	} {
		topics, err := clientOf(t, addr, tt.as).ListTopics(ctx)
		require.NoError(t, err)
		require.Equal(t, tt.want, topics.Names())
	}
	for _, bad := range []sasl.Mechanism{plain.Auth{User: "a", Pass: "token of b"}.AsMechanism(), scramOf("s", "wort"), scramOf("nobody", "word")} {
		_, err := clientOf(t, addr, bad).ListTopics(ctx)
		require.ErrorIs(t, err, kerr.SaslAuthenticationFailed)
	}
}

// An unusable access config is rejected with advice.
func TestKafkaAccessInvalidConfig(t *testing.T) {
	t.Parallel()
	log := leattest.New(t)
	for want, access := range map[string]leat.KafkaAccess{
		"set KafkaAccess.Admin":               {},
		"no superuser can authenticate":       {SuperUsers: []string{"root"}},
		`user "root" has no password`:         {Admin: leat.KafkaUser{Name: "root"}},
		`"User:root" must be a user name`:     {SuperUsers: []string{"User:root"}},
		`duplicate user "a"`:                  {Users: []leat.KafkaUser{{Name: "a", Password: "1"}, {Name: "a", Password: "2"}}},
		`Rules[0]: invalid resource "orders"`: {Rules: []leat.KafkaRule{{User: "a", Operation: "read", Resource: "orders"}}},
		`Rules[0]: unknown operation "reed"`:  {Rules: []leat.KafkaRule{{User: "a", Operation: "reed", Resource: "topic:a"}}},
		"field Tokens (--token-keys): ":       {Tokens: &leat.KafkaTokens{Keys: "/there/is/no/such.json"}},
	} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		err = log.ServeKafka(kafkatest.Context(t), ln, leat.WithKafkaAccess(access))
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "WithKafkaAccess")
	}
}

// Cluster nodes reach each other through authenticated listeners, and share the stored users and
// ACLs.
func TestKafkaAccessInACluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(_ int, cfg *leat.Config) {
			access := leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}
			cfg.Cluster = &replication.Config{Kafka: []leat.KafkaOption{leat.WithKafkaAccess(access)}}
		}))
		ctx := kafkatest.Context(t)
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		// Every node produces to leaders on other nodes, and all nodes share a group.
		for id := 1; id <= 3; id++ {
			p, err := c.Node(id).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
			require.NoError(t, err)
			for n := range int32(6) {
				_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: []byte("v")})
				require.NoError(t, err)
			}
			g, err := c.Node(id).JoinGroup(ctx, "g", []string{"t"})
			require.NoError(t, err)
			records, err := g.Poll(ctx, 1)
			require.NoError(t, err)
			g.Mark(records...)
			require.NoError(t, g.Commit(ctx))
			require.NoError(t, g.Close())
		}
		for id := 1; id <= 3; id++ {
			k, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[id-1]), kgo.Dialer(c.Dial), kgo.SASL(scramOf("root", "r00t")))
			require.NoError(t, err)
			topics, err := kadm.NewClient(k).ListTopics(ctx)
			k.Close()
			require.NoError(t, err)
			require.Equal(t, []string{"t"}, topics.Names())
		}
	})
}
