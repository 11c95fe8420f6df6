package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// In describedSettings, a property can also be missing from the response, have no value, or have any value but "".
const absent, withheld, anyValue = "(absent)", "(withheld)", "(any)"

// describedSettings has each property's value on a standalone Log with the defaults, and on a node with configureAll.
var describedSettings = map[string][2]string{
	"log.dirs":                                  {anyValue, anyValue},
	"auto.create.topics.enable":                 {"false", "true"},
	"delete.topic.enable":                       {"true", "false"},
	"num.partitions":                            {"1", "3"},
	"log.retention.check.interval.ms":           {"-1", "60000"}, // leattest turns it off
	"log.cleaner.backoff.ms":                    {"-1", "20000"},
	"log.cleaner.io.max.bytes.per.second":       {"6.7108864E7", "1.7976931348623157E308"},
	"producer.id.expiration.ms":                 {"86400000", "86400000"}, // a cluster ignores the setting
	"transaction.max.timeout.ms":                {"3600000", "120000"},
	"group.consumer.heartbeat.interval.ms":      {"5000", "4000"},
	"group.consumer.session.timeout.ms":         {"45000", "40000"},
	"group.consumer.max.size":                   {"1000", "7"},
	"group.initial.rebalance.delay.ms":          {"3000", "0"},
	"group.min.session.timeout.ms":              {"6000", "2000"},
	"group.max.session.timeout.ms":              {"1800000", "600000"},
	"offsets.topic.num.partitions":              {"50", "2"},
	"offsets.retention.minutes":                 {"2147483647", "120"},
	"node.id":                                   {"1", "1"},
	"cluster.id":                                {anyValue, "blue"},
	"broker.rack":                               {"", "r1"},
	"listeners":                                 {"PLAINTEXT://127.0.0.1:9092", "SASL_PLAINTEXT://127.0.0.1:9092"},
	"advertised.listeners":                      {"PLAINTEXT://127.0.0.1:9092", anyValue},
	"controller.quorum.voters":                  {absent, anyValue},
	"default.replication.factor":                {"1", "1"},
	"broker.heartbeat.interval.ms":              {absent, "500"},
	"broker.session.timeout.ms":                 {absent, "8000"},
	"leader.replication.throttled.rate":         {absent, "9223372036854775807"},
	"max.connections":                           {anyValue, "20"}, // the default depends on the open file limit
	"max.connections.per.ip":                    {anyValue, "10"},
	"max.incremental.fetch.session.cache.slots": {"1000", "11"},
	"group.share.max.share.sessions":            {"2000", "12"},
	"socket.request.max.bytes":                  {"104857600", "2000000"},
	"fetch.max.bytes":                           {"16777216", "1000000"},
	"queued.max.request.bytes":                  {"268435456", "9000000"},
	"connections.max.idle.ms":                   {"600000", "60000"},
	"super.users":                               {withheld, withheld},
	"allow.everyone.if.no.acl.found":            {"true", "false"},
	"connections.max.reauth.ms":                 {"0", "3600000"},
	"ssl.principal.mapping.rules":               {"DEFAULT", "RULE:^CN=(.*)$/$1/"},
	"sasl.enabled.mechanisms":                   {"", "SCRAM-SHA-512,OAUTHBEARER"},
	"sasl.oauthbearer.jwks.endpoint.url":        {withheld, withheld},
	"sasl.oauthbearer.expected.issuer":          {"", "issuer"},
	"sasl.oauthbearer.expected.audience":        {"", "a,b"},
	"sasl.oauthbearer.sub.claim.name":           {"", "sub"},
}

func configureAll(cfg *leat.Config) {
	cfg.AutoCreateTopics, cfg.DisableTopicDeletion, cfg.TopicDefaults.Partitions = true, true, 3
	cfg.RetentionCheckInterval, cfg.CompactionInterval, cfg.CompactionBytesPerSecond = time.Minute, 20*time.Second, -1
	cfg.ProducerIDExpiration, cfg.MaxTransactionTimeout = time.Hour, 2*time.Minute
	cfg.Groups = leat.GroupsConfig{HeartbeatInterval: 4 * time.Second, SessionTimeout: 40 * time.Second, MaxMembers: 7, InitialRebalanceDelay: -1,
		MinSessionTimeout: 2 * time.Second, MaxSessionTimeout: 10 * time.Minute, OffsetsPartitions: 2, OffsetsRetention: 2 * time.Hour}
	cfg.Cluster = &replication.Config{ClusterID: "blue", Rack: "r1", HeartbeatInterval: 500 * time.Millisecond, SessionTimeout: 8 * time.Second, SnapshotBytesPerSecond: -1}
}

func connectInMemory(t *testing.T, log *leat.Log, opts ...leat.KafkaOption) *kafkatest.Conn {
	addr, dial := leattest.ServeKafkaInMemory(t, log, opts...)
	conn, err := dial(t.Context(), "tcp", addr)
	require.NoError(t, err)
	return kafkatest.Wrap(t, conn)
}

// describeNode returns the properties of node 1, and checks that the response has no secret.
func describeNode(t *testing.T, conn *kafkatest.Conn) map[string]kmsg.DescribeConfigsResponseResourceConfig {
	resp := conn.RoundTrip(&kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true, IncludeDocumentation: true,
		Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"}}}).(*kmsg.DescribeConfigsResponse)
	require.Zero(t, resp.Resources[0].ErrorCode)
	require.NotContains(t, string(resp.AppendTo(nil)), "secret")
	all := make(map[string]kmsg.DescribeConfigsResponseResourceConfig)
	for _, p := range resp.Resources[0].Configs {
		require.NotContains(t, all, p.Name, "described twice")
		all[p.Name] = p
	}
	return all
}

func TestDescribeConfigsListsEverySetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		standalone := describeNode(t, connectInMemory(t, leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = 0 }))))

		c := replicationtest.NewCluster(t, 1, leattest.WithoutLeakCheck(), leattest.WithConfig(configureAll))
		conn := connectInMemory(t, c.Node(1),
			leat.WithKafkaLimits(leat.KafkaLimits{Connections: 20, ConnectionsPerAddr: 10, FetchSessions: 11, ShareSessions: 12,
				RequestBytes: 2_000_000, FetchBytes: 1_000_000, MemoryBytes: 9_000_000, IdleTimeout: time.Minute}),
			leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, SuperUsers: []string{"ANONYMOUS", "secret-user"}, Session: time.Hour,
				Admin: leat.KafkaUser{Name: "secret-admin", Password: "secret-password"}, CertificateNames: "RULE:^CN=(.*)$/$1/",
				Mechanisms: []string{"SCRAM-SHA-512", "OAUTHBEARER"},
				// The keys are loaded only for the first token.
				Tokens: &leat.KafkaTokens{Keys: "https://keys.invalid/?key=secret", Issuer: "issuer", Audience: "a, b"}}))
		node := describeNode(t, conn)

		for _, s := range properties.Settings {
			if s.Name == "" {
				continue
			}
			require.Contains(t, describedSettings, s.Name)
			for i, described := range []map[string]kmsg.DescribeConfigsResponseResourceConfig{standalone, node} {
				want := describedSettings[s.Name][i]
				p, ok := described[s.Name]
				require.Equal(t, want != absent, ok, "whether %s is described", s.Name)
				if !ok {
					continue
				}
				require.NotZero(t, p.ConfigType, s.Name)
				require.NotEmpty(t, p.Documentation, s.Name)
				require.Equal(t, s.Name != properties.LeaderRate, p.ReadOnly, s.Name)
				require.Equal(t, want == withheld, p.IsSensitive, s.Name)
				switch want {
				case withheld:
					require.Nil(t, p.Value, s.Name)
				case anyValue:
					require.NotEmpty(t, *p.Value, s.Name)
				default:
					require.Equal(t, want, *p.Value, s.Name)
				}
			}
		}
		require.Equal(t, kmsg.ConfigSourceDefaultConfig, standalone["transaction.max.timeout.ms"].Source)
		require.Equal(t, kmsg.ConfigSourceStaticBrokerConfig, node["transaction.max.timeout.ms"].Source)
		require.Equal(t, "SASL_PLAINTEXT://"+c.ClientAddrs()[0], *node["advertised.listeners"].Value)
		require.Equal(t, "1@"+*node[properties.RaftAddress].Value, *node["controller.quorum.voters"].Value)

		// A dynamic value precedes the static one.
		conn.RoundTrip(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker,
			ResourceName: "1", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: properties.LeaderRate, Value: new("500000")}}}}})
		var rates []string
		for _, synonym := range describeNode(t, conn)[properties.LeaderRate].ConfigSynonyms {
			rates = append(rates, *synonym.Value)
		}
		require.Equal(t, []string{"500000", "9223372036854775807", "117440512"}, rates)
	})
}
