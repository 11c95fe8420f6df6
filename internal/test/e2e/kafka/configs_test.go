package kafka

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// configClient describes and alters configs as Kafka's tools do.
type configClient struct {
	t      testing.TB
	client *kgo.Client
	ctx    context.Context
}

// described returns the properties of a resource by name.
func (c *configClient) described(kind kmsg.ConfigResourceType, name string, names ...string) map[string]kmsg.DescribeConfigsResponseResourceConfig {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms, req.IncludeDocumentation = true, true
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName, r.ConfigNames = kind, name, names
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(c.ctx, c.client)
	require.NoError(c.t, err)
	o := resp.Resources[0]
	require.NoError(c.t, kerr.ErrorForCode(o.ErrorCode))
	all := make(map[string]kmsg.DescribeConfigsResponseResourceConfig)
	for _, p := range o.Configs {
		all[p.Name] = p
		require.NotNil(c.t, p.Documentation, p.Name)
		require.NotEmpty(c.t, *p.Documentation, p.Name)
		require.NotZero(c.t, p.ConfigType, p.Name)
	}
	return all
}

// alter applies one change and returns its error.
func (c *configClient) alter(kind kmsg.ConfigResourceType, name string, op kmsg.IncrementalAlterConfigOp, property, value string) error {
	c.t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kind, name
	r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: property, Op: op, Value: &value}}
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(c.ctx, c.client)
	require.NoError(c.t, err)
	return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

const (
	setConfig      = kmsg.IncrementalAlterConfigOpSet
	deleteConfig   = kmsg.IncrementalAlterConfigOpDelete
	appendConfig   = kmsg.IncrementalAlterConfigOpAppend
	subtractConfig = kmsg.IncrementalAlterConfigOpSubtract

	topicKind = kmsg.ConfigResourceTypeTopic
	nodeKind  = kmsg.ConfigResourceTypeBroker
	groupKind = kmsg.ConfigResourceTypeGroupConfig
)

// written lists topic config values as written in a file, and as Kafka describes them.
var written = []struct{ name, value, shown string }{
	{"cleanup.policy", "delete,compact", "delete,compact"},
	{"retention.ms", "0", "0"},
	{"retention.bytes", "1073741824", "1073741824"},
	{"min.cleanable.dirty.ratio", "1", "1.0"},
	{"segment.bytes", "104857600", "104857600"},
	{"segment.jitter.ms", "10", "10"},
	{"flush.messages", "1", "1"},
	{"flush.ms", "1000", "1000"},
	{"index.interval.bytes", "4096", "4096"},
	{"preallocate", "TRUE", "true"},
	{"remote.log.copy.disable", "false", "false"},
	{"remote.copy.lag.ms", "60000", "60000"},
	{"remote.copy.lag.bytes", "-1", "-1"},
	{"max.decompressed.message.bytes", "2147483639", "2147483639"},
	{"errors.deadletterqueue.group.enable", "true", "true"},
	{"unclean.leader.election.enable", "false", "false"},
	{"message.downconversion.enable", "true", "true"},
	{"leader.replication.throttled.replicas", "0:1, 1:1", "0:1,1:1"},
}

// testTopicConfigs creates a topic with all the written configs and checks how they are described.
func testTopicConfigs(c *configClient) {
	c.t.Helper()
	configs := make(map[string]*string)
	for _, p := range written {
		configs[p.name] = &p.value
	}
	_, err := kadm.NewClient(c.client).CreateTopic(c.ctx, 2, 1, configs, "t")
	require.NoError(c.t, err)
	c.checkWritten()

	require.NoError(c.t, c.alter(topicKind, "t", appendConfig, "leader.replication.throttled.replicas", "1:2"))
	require.Equal(c.t, "0:1,1:1,1:2", *c.described(topicKind, "t")["leader.replication.throttled.replicas"].Value)
	require.NoError(c.t, c.alter(topicKind, "t", subtractConfig, "leader.replication.throttled.replicas", "1:2"))
	for _, tt := range []struct {
		op          kmsg.IncrementalAlterConfigOp
		name, value string
		want        error
	}{
		{setConfig, "unclean.leader.election.enable", "true", kerr.InvalidConfig},
		{setConfig, "remote.storage.enable", "true", kerr.InvalidConfig},
		{setConfig, "message.timestamp.difference.max.ms", "1000", kerr.InvalidConfig},
		{setConfig, "follower.replication.throttled.replicas", "all", kerr.InvalidConfig},
		{setConfig, "max.decompressed.message.bytes", "1000", kerr.InvalidConfig},
		{setConfig, "remote.copy.lag.ms", "-2", kerr.InvalidConfig},
		{setConfig, "flush.messages", "0", kerr.InvalidConfig},
		{setConfig, "preallocate", "maybe", kerr.InvalidConfig},
		{setConfig, "remote.copy.disable", "false", kerr.InvalidConfig},
		{setConfig, "segment.byte", "1000", kerr.InvalidConfig},
		{setConfig, "retention.ms", "never", kerr.InvalidConfig},
		{appendConfig, "flush.ms", "1", kerr.InvalidConfig},
		{deleteConfig, "segment.byte", "", nil},
		{deleteConfig, "follower.replication.throttled.replicas", "", nil},
	} {
		require.ErrorIs(c.t, c.alter(topicKind, "t", tt.op, tt.name, tt.value), tt.want, "%s=%s", tt.name, tt.value)
	}
	c.checkWritten()
}

func (c *configClient) checkWritten() {
	c.t.Helper()
	all := c.described(topicKind, "t")
	for _, p := range written {
		got := all[p.name]
		require.NotNil(c.t, got.Value, p.name)
		require.Equal(c.t, p.shown, *got.Value, p.name)
		require.Equal(c.t, kmsg.ConfigSourceDynamicTopicConfig, got.Source, p.name)
	}
	ratio := all["retention.bytes"].ConfigSynonyms
	require.Len(c.t, ratio, 2)
	require.Equal(c.t, "log.retention.bytes", ratio[1].Name)
	require.Equal(c.t, kmsg.ConfigSourceDefaultConfig, ratio[1].Source)
	require.Equal(c.t, kmsg.ConfigTypeList, all["cleanup.policy"].ConfigType)
	require.Equal(c.t, kmsg.ConfigTypeInt, all["segment.bytes"].ConfigType)
	unset := all["file.delete.delay.ms"]
	require.Equal(c.t, "60000", *unset.Value)
	require.Equal(c.t, kmsg.ConfigSourceDefaultConfig, unset.Source)
	require.NotContains(c.t, all, "message.format.version", "removed from Kafka")
}

// testGroupConfigs sets group overrides and checks that members receive them.
func testGroupConfigs(c *configClient) {
	c.t.Helper()
	const session, heartbeat = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
	for _, tt := range []struct {
		group, name, value string
		want               error
	}{
		{"g", heartbeat, "60000", kerr.InvalidConfig}, // the session timeout is 45 s
		{"g", session, "120000", nil},
		{"g", heartbeat, "60000", nil},
		{"g", session, "60000", kerr.InvalidConfig},
		{"g", session, "x", kerr.InvalidConfig},
		{"g", session, "10", kerr.InvalidConfig},
		{"g", "nonsense", "10", kerr.InvalidConfig},
		{"g", "share.auto.offset.reset", "earliest", nil},
		{"", session, "50000", kerr.InvalidGroupID},
	} {
		require.ErrorIs(c.t, c.alter(groupKind, tt.group, setConfig, tt.name, tt.value), tt.want, "%s=%s", tt.name, tt.value)
	}
	require.Equal(c.t, time.Minute, c.heartbeatInterval("g"))
	require.Equal(c.t, 5*time.Second, c.heartbeatInterval("other"))
	c.checkGroup()

	require.NoError(c.t, c.alter(groupKind, "passing", setConfig, session, "50000"))
	list := kmsg.NewPtrListConfigResourcesRequest()
	list.ResourceTypes = []int8{int8(groupKind)}
	resp, err := list.RequestWith(c.ctx, c.client)
	require.NoError(c.t, err)
	require.Len(c.t, resp.ConfigResources, 2)
	require.Equal(c.t, "g", resp.ConfigResources[0].Name)
	require.NoError(c.t, c.alter(groupKind, "passing", deleteConfig, session, ""))
	require.Equal(c.t, "45000", *c.described(groupKind, "passing")[session].Value)
}

func (c *configClient) checkGroup() {
	c.t.Helper()
	all := c.described(groupKind, "g")
	require.Len(c.t, all, 24)
	got := all["consumer.heartbeat.interval.ms"]
	require.Equal(c.t, "60000", *got.Value)
	require.Equal(c.t, kmsg.ConfigSourceGroupConfig, got.Source)
	require.Len(c.t, got.ConfigSynonyms, 2)
	require.Equal(c.t, "group.consumer.heartbeat.interval.ms", got.ConfigSynonyms[1].Name)
	require.Equal(c.t, "earliest", *all["share.auto.offset.reset"].Value)
}

// heartbeatInterval joins a group and returns the heartbeat interval that members receive.
func (c *configClient) heartbeatInterval(group string) time.Duration {
	c.t.Helper()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.RebalanceTimeoutMillis = group, "member", 60_000
	req.SubscribedTopicNames, req.Topics = []string{"t"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	resp, err := req.RequestWith(c.ctx, c.client)
	require.NoError(c.t, err)
	require.NoError(c.t, kerr.ErrorForCode(resp.ErrorCode))
	return time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond
}

// testNodeConfigs sets and removes the properties that Kafka's reassignment tool uses.
func testNodeConfigs(c *configClient) {
	c.t.Helper()
	const rate = "leader.replication.throttled.rate"
	for _, tt := range []struct {
		node, name, value string
		want              error
	}{
		{"1", rate, "1000000", nil},
		{"", rate, "2000000", nil},
		{"1", rate, "-1", kerr.InvalidRequest},
		{"1", "num.io.threads", "16", nil},
		{"1", "log.retention.ms", "1000", kerr.InvalidRequest}, // topic defaults are static node configuration
		{"1", "max.connections", "10", kerr.InvalidRequest},
		{"1", "nonsense", "10", kerr.InvalidRequest},
	} {
		require.ErrorIs(c.t, c.alter(nodeKind, tt.node, setConfig, tt.name, tt.value), tt.want, "%q %s=%s", tt.node, tt.name, tt.value)
	}
	got := c.described(nodeKind, "1", rate)[rate]
	require.Equal(c.t, "1000000", *got.Value)
	require.Equal(c.t, kmsg.ConfigSourceDynamicBrokerConfig, got.Source)
	require.False(c.t, got.ReadOnly)
	require.GreaterOrEqual(c.t, len(got.ConfigSynonyms), 2) // a cluster node also has a static rate
	require.Equal(c.t, kmsg.ConfigSourceDynamicDefaultBrokerConfig, got.ConfigSynonyms[1].Source)
	require.Equal(c.t, "2000000", *c.described(nodeKind, "")[rate].Value)
	require.NoError(c.t, c.alter(nodeKind, "1", deleteConfig, rate, ""))
	require.Equal(c.t, "2000000", *c.described(nodeKind, "1", rate)[rate].Value)
	require.NoError(c.t, c.alter(nodeKind, "", deleteConfig, rate, ""))
	for _, static := range c.described(nodeKind, "1", rate) {
		require.Equal(c.t, kmsg.ConfigSourceDefaultConfig, static.Source)
	}
}

// TestConfigsSurviveRestart sets configs like Spring's KafkaAdmin, Terraform and Kafka's own tools,
// which compare the values they set with those they read back, also after a restart.
func TestConfigsSurviveRestart(t *testing.T) {
	t.Parallel()
	cfg := leat.Config{Dir: t.TempDir()}
	for restarted := range 2 {
		log, err := leat.Open(t.Context(), cfg)
		require.NoError(t, err)
		c := &configClient{t, kafkatest.Client(t, leattest.ServeKafka(t, log)), kafkatest.Context(t)}
		if restarted == 0 {
			testTopicConfigs(c)
			testGroupConfigs(c)
			testNodeConfigs(c)
		}
		c.checkWritten()
		c.checkGroup()
		require.Equal(t, "16", *c.described(nodeKind, "1")["num.io.threads"].Value)
		topic, err := log.Topic(t.Context(), "t")
		require.NoError(t, err)
		require.Equal(t, leat.CompactDelete, topic.Config().CleanupPolicy)

		if restarted == 1 { // the application's setting overrides the client's
			require.NoError(t, log.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Compact }))
			require.Equal(t, "compact", *c.described(topicKind, "t")["cleanup.policy"].Value)
			require.Equal(t, "1", *c.described(topicKind, "t")["flush.messages"].Value)
		}
		require.NoError(t, log.Close())
	}
}

// The same in a cluster, where every node describes the configs.
func TestConfigsInCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := replicationtest.NewCluster(t, 2, leattest.WithoutLeakCheck())
		ctx := kafkatest.Context(t)
		for i, addr := range cluster.ClientAddrs() {
			client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.Dialer(cluster.Dial))
			require.NoError(t, err)
			defer client.Close()
			c := &configClient{t, client, ctx}
			if i == 0 {
				testTopicConfigs(c)
				testGroupConfigs(c)
				testNodeConfigs(c)
			}
			c.checkWritten()
			c.checkGroup()
		}
	})
}

// A Log's topic defaults appear as node properties to Kafka's tools.
func TestConfigsTopicDefaults(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.TopicDefaults.Retention = time.Hour }))
	c := &configClient{t, kafkatest.Client(t, leattest.ServeKafka(t, log)), kafkatest.Context(t)}
	_, err := log.CreateTopic(c.ctx, "t", leat.TopicConfig{})
	require.NoError(t, err)
	got := c.described(topicKind, "t")["retention.ms"]
	require.Equal(t, "3600000", *got.Value)
	require.Equal(t, kmsg.ConfigSourceStaticBrokerConfig, got.Source)
	require.Len(t, got.ConfigSynonyms, 2)
	require.Equal(t, "log.retention.ms", got.ConfigSynonyms[0].Name)
	require.Equal(t, "-1", *got.ConfigSynonyms[1].Value)
	node := c.described(nodeKind, "1")["log.retention.ms"]
	require.Equal(t, "3600000", *node.Value)
	require.True(t, node.ReadOnly)
}

// List-valued configs, and the legacy AlterConfigs, which replaces a whole config.
func TestAlterConfigs(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	topic, err := log.CreateTopic(ctx, "t", leat.TopicConfig{MaxMessageBytes: 5000})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	c := kafkatest.Dial(t, addr)
	alter := func(version int16, validate bool, changes ...kmsg.IncrementalAlterConfigsRequestResourceConfig) *kmsg.IncrementalAlterConfigsResponseResource {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Version, req.ValidateOnly = version, validate
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName, r.Configs = kmsg.ConfigResourceTypeTopic, "t", changes
		req.Resources = append(req.Resources, r)
		return &c.RoundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	}
	change := func(op kmsg.IncrementalAlterConfigOp, name, value string) kmsg.IncrementalAlterConfigsRequestResourceConfig {
		return kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op, Value: &value}
	}
	policy := func() string { return topic.Config().CleanupPolicy.String() }
	const set, remove, add, subtract = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete,
		kmsg.IncrementalAlterConfigOpAppend, kmsg.IncrementalAlterConfigOpSubtract
	for i, tt := range []struct {
		op    kmsg.IncrementalAlterConfigOp
		value string
		want  string
		code  int16
	}{
		{add, "compact", "compact,delete", 0},
		{add, "compact", "compact,delete", 0}, // already present
		{subtract, "delete", "compact", 0},
		{subtract, "delete", "compact", 0}, // not present
		{add, "delete, compact", "compact,delete", 0},
		{add, "nonsense", "compact,delete", kerr.InvalidConfig.Code},
		{subtract, "delete,compact", "compact,delete", kerr.InvalidConfig.Code}, // the list would be empty
		{remove, "", "delete", 0},
		{set, "compact", "compact", 0},
		{7, "compact", "compact", kerr.InvalidRequest.Code},
		{-1, "compact", "compact", kerr.InvalidRequest.Code},
	} {
		r := alter(int16(i%2), true, change(tt.op, "cleanup.policy", tt.value))
		require.Equal(t, tt.code, r.ErrorCode, "step %d", i)
		r = alter(int16(i%2), false, change(tt.op, "cleanup.policy", tt.value))
		require.Equal(t, tt.code, r.ErrorCode, "step %d", i)
		require.Equal(t, tt.want, policy(), "step %d", i)
		require.Equal(t, tt.code != 0, r.ErrorMessage != nil)
	}
	require.Equal(t, kerr.InvalidConfig.Code, alter(1, false, change(add, "retention.ms", "5")).ErrorCode, "not a list")
	require.Equal(t, kerr.InvalidConfig.Code, alter(1, false, change(add, "nonsense", "5")).ErrorCode)
	require.Equal(t, kerr.InvalidRequest.Code, alter(1, false, change(set, "retention.ms", "5"), change(remove, "retention.ms", "")).ErrorCode)
	require.Equal(t, kerr.InvalidRequest.Code, alter(1, false, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "retention.ms"}).ErrorCode)
	require.Equal(t, 5000, topic.Config().MaxMessageBytes, "the others stay")

	for version := int16(0); version <= 2; version++ {
		replace := kmsg.NewPtrAlterConfigsRequest()
		replace.Version = version
		r := kmsg.NewAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, "t"
		value := "12345"
		p := kmsg.NewAlterConfigsRequestResourceConfig()
		p.Name, p.Value = "retention.ms", &value
		r.Configs = append(r.Configs, p)
		broker := kmsg.NewAlterConfigsRequestResource()
		broker.ResourceType, broker.ResourceName = kmsg.ConfigResourceTypeBroker, "1"
		gone := kmsg.NewAlterConfigsRequestResource()
		gone.ResourceType, gone.ResourceName = kmsg.ConfigResourceTypeTopic, "gone"
		replace.Resources = append(replace.Resources, r, broker, gone)
		replace.ValidateOnly = true
		before := topic.Config()
		require.Zero(t, c.RoundTrip(replace).(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode)
		require.Equal(t, before, topic.Config())
		replace.ValidateOnly = false
		results := c.RoundTrip(replace).(*kmsg.AlterConfigsResponse).Resources
		require.Zero(t, results[0].ErrorCode)
		require.Zero(t, results[1].ErrorCode)
		require.Equal(t, kerr.UnknownTopicOrPartition.Code, results[2].ErrorCode)
		require.Equal(t, "12345", topic.Config().Properties()["retention.ms"])
		require.NotEqual(t, 5000, topic.Config().MaxMessageBytes, "an omitted property reverts to its inherited value")
		require.Equal(t, "delete", policy())

		replace.Resources = append(replace.Resources, r)
		results = c.RoundTrip(replace).(*kmsg.AlterConfigsResponse).Resources
		require.Len(t, results, 3, "each once")
		require.Equal(t, kerr.InvalidRequest.Code, results[0].ErrorCode)
		replace.Resources = []kmsg.AlterConfigsRequestResource{r}
		replace.Resources[0].Configs[0].Value = nil
		if version == 2 {
			require.Equal(t, kerr.InvalidRequest.Code, c.RoundTrip(replace).(*kmsg.AlterConfigsResponse).Resources[0].ErrorCode)
		}
	}
}

// Every node reports the cluster's replication factor.
func TestNodeConfigOfCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 2, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) { cfg.TopicDefaults.MinInSyncReplicas = 2 }))
		ctx := kafkatest.Context(t)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
		require.NoError(t, err)
		defer client.Close()
		described := func(name string) map[string]string {
			t.Helper()
			req := kmsg.NewPtrDescribeConfigsRequest()
			r := kmsg.NewDescribeConfigsRequestResource()
			r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, name
			req.Resources = append(req.Resources, r)
			resp, err := client.Broker(2).Request(ctx, req)
			require.NoError(t, err)
			configs := make(map[string]string)
			for _, p := range resp.(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
				configs[p.Name] = wire.String(p.Value)
			}
			return configs
		}
		require.Equal(t, "2", described("2")["default.replication.factor"])
		require.Equal(t, "2", described("2")["min.insync.replicas"])

		adm := kadm.NewClient(client)
		one := "1"
		set := func() error {
			altered, err := adm.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "default.replication.factor", Value: &one}})
			require.NoError(t, err)
			return altered[0].Err
		}
		require.NoError(t, set())
		require.Equal(t, map[string]string{"default.replication.factor": "1"}, described(""))
		info, err := c.Node(1).ClusterInfo(ctx)
		require.NoError(t, err)
		require.Equal(t, 1, info.ReplicationFactor)
	})
}
