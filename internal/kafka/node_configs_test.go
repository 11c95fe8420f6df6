package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
)

// drainRequest returns a request that alters a node's config.
func drainRequest(node string, validate bool, changes ...kmsg.IncrementalAlterConfigsRequestResourceConfig) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Version, req.ValidateOnly = 1, validate
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName, r.Configs = kmsg.ConfigResourceTypeBroker, node, changes
	req.Resources = append(req.Resources, r)
	return req
}

func nodeChange(op kmsg.IncrementalAlterConfigOp, name, value string) kmsg.IncrementalAlterConfigsRequestResourceConfig {
	return kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op, Value: &value}
}

func (c *testClient) nodeConfigs(node string, names ...string) *kmsg.DescribeConfigsResponseResource {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName, r.ConfigNames = kmsg.ConfigResourceTypeBroker, node, names
	req.Resources = append(req.Resources, r)
	return &ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0]
}

func TestHoldCommits(t *testing.T) {
	c := newFakeCluster(t, Limits{}).nodes[1].dial(t)
	const set = kmsg.IncrementalAlterConfigOpSet
	code := func(node string, changes ...kmsg.IncrementalAlterConfigsRequestResourceConfig) kafkatype.Code {
		return kafkatype.Code(ask[*kmsg.IncrementalAlterConfigsResponse](c, drainRequest(node, false, changes...)).Resources[0].ErrorCode)
	}
	hold := nodeChange(set, properties.HoldCommits, "true")
	require.Equal(t, kafkatype.None, code("2", hold))
	require.Equal(t, kafkatype.InvalidRequest, code("1", hold), "of another node")
	require.Equal(t, kafkatype.InvalidRequest, code("", hold), "of all nodes")
	require.Equal(t, kafkatype.InvalidRequest, code("2", nodeChange(set, "num.io.threads", "1"), hold))
	require.Equal(t, kafkatype.InvalidConfig, code("2", nodeChange(set, properties.HoldCommits, "1000")))
	require.Equal(t, kafkatype.InvalidConfig, code("2", nodeChange(kmsg.IncrementalAlterConfigOpAppend, properties.HoldCommits, "true")))
}

func TestNodeConfigs(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	c := fc.nodes[1].dial(t)
	const set, remove, add = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete, kmsg.IncrementalAlterConfigOpAppend
	draining := nodeChange(set, properties.Draining, "true")
	for i, tt := range []struct {
		node    string
		changes []kmsg.IncrementalAlterConfigsRequestResourceConfig
		code    kafkatype.Code
		want    bool // whether node 3 is draining afterwards
	}{
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(set, properties.Draining, "yes")}, kafkatype.InvalidConfig, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(add, properties.Draining, "true")}, kafkatype.InvalidConfig, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining, nodeChange(set, "log.retention.ms", "1")}, kafkatype.InvalidRequest, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(set, properties.NodeShards, "0")}, kafkatype.InvalidRequest, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining, draining}, kafkatype.InvalidRequest, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: properties.Draining}}, kafkatype.InvalidRequest, false},
		{"", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.InvalidRequest, false},
		{"03", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.InvalidRequest, false},
		{"4294967299", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.InvalidRequest, false},
		{"9", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.BrokerIDNotRegistered, false},
		{"-3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.BrokerIDNotRegistered, false},
		{"3", nil, kafkatype.None, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(remove, "leader.replication.throttled.rate", "")}, kafkatype.None, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(remove, properties.NodeShards, "")}, kafkatype.InvalidRequest, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(remove, "fetch.max.bytes", "")}, kafkatype.InvalidRequest, false},
		{"9", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(remove, "leader.replication.throttled.rate", "")}, kafkatype.BrokerIDNotRegistered, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.None, true},
		{"3", nil, kafkatype.None, true},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(remove, properties.Draining, "")}, kafkatype.None, false},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{draining}, kafkatype.None, true},
		{"3", []kmsg.IncrementalAlterConfigsRequestResourceConfig{nodeChange(set, properties.Draining, "false")}, kafkatype.None, false},
	} {
		was, _ := fc.Member(3)
		for _, validate := range []bool{true, false} {
			o := ask[*kmsg.IncrementalAlterConfigsResponse](c, drainRequest(tt.node, validate, tt.changes...)).Resources[0]
			require.EqualValues(t, tt.code, o.ErrorCode, "case %d", i)
			require.Equal(t, tt.code != kafkatype.None, o.ErrorMessage != nil, "case %d", i)
			m, _ := fc.Member(3)
			if validate {
				require.Equal(t, was, m, "case %d", i)
			} else {
				require.Equal(t, tt.want, m.Draining, "case %d", i)
			}
		}
	}

	// Each node describes the cluster-stored properties of every node, and all of its own.
	require.NoError(t, fc.SetDraining(t.Context(), 3, true))
	for node, want := range map[string]string{"1": "false", "2": "false", "3": "true"} {
		o := c.nodeConfigs(node, properties.Draining, properties.RaftAddress, properties.NodeShards)
		require.Zero(t, o.ErrorCode)
		require.Len(t, o.Configs, 3)
		p := o.Configs[0]
		require.Equal(t, properties.Draining, p.Name)
		require.Equal(t, want, *p.Value)
		require.Equal(t, want == "false", p.Source == kmsg.ConfigSourceDefaultConfig)
		require.False(t, p.ReadOnly)
		require.Equal(t, kmsg.ConfigTypeBoolean, p.ConfigType)
		require.Equal(t, "node-"+node+":7001", *o.Configs[1].Value)
		require.True(t, o.Configs[1].ReadOnly)
		require.True(t, o.Configs[2].ReadOnly)
	}
	all := c.nodeConfigs("2")
	require.Greater(t, len(all.Configs), 5)
	require.True(t, func() bool {
		for _, p := range all.Configs {
			if p.Name == properties.Draining {
				return *p.Value == "false"
			}
		}
		return false
	}(), "included when all properties are requested")
	require.EqualValues(t, kafkatype.InvalidRequest, c.nodeConfigs("3").ErrorCode)
	require.EqualValues(t, kafkatype.InvalidRequest, c.nodeConfigs("3", properties.Draining, "log.dirs").ErrorCode)
	require.EqualValues(t, kafkatype.BrokerIDNotRegistered, c.nodeConfigs("9", properties.Draining).ErrorCode)
}

// TestDefaultReplicationFactor alters the cluster-wide default.replication.factor.
func TestDefaultReplicationFactor(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	fc.factor = 1
	c := fc.nodes[1].dial(t)
	const set, remove, add = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete, kmsg.IncrementalAlterConfigOpAppend
	for i, tt := range []struct {
		node   string
		change kmsg.IncrementalAlterConfigsRequestResourceConfig
		code   kafkatype.Code
		want   int
	}{
		{"", nodeChange(set, factorProperty, "0"), kafkatype.InvalidConfig, 1},
		{"", nodeChange(set, factorProperty, "all"), kafkatype.InvalidConfig, 1},
		{"", nodeChange(add, factorProperty, "2"), kafkatype.InvalidConfig, 1},
		{"", nodeChange(remove, factorProperty, ""), kafkatype.InvalidConfig, 1},
		{"", nodeChange(set, "min.insync.replicas", "2"), kafkatype.InvalidRequest, 1},
		{"1", nodeChange(set, factorProperty, "2"), kafkatype.InvalidRequest, 1},
		{"", nodeChange(set, factorProperty, "3"), kafkatype.None, 3},
		{"", nodeChange(set, factorProperty, "4"), kafkatype.InvalidReplicationFactor, 3},
	} {
		was := fc.ReplicationFactor()
		if tt.code != kafkatype.InvalidReplicationFactor { // detected only when the change is applied
			o := ask[*kmsg.IncrementalAlterConfigsResponse](c, drainRequest(tt.node, true, tt.change)).Resources[0]
			require.EqualValues(t, tt.code, o.ErrorCode, "case %d", i)
			require.Equal(t, was, fc.ReplicationFactor(), "case %d", i)
		}
		o := ask[*kmsg.IncrementalAlterConfigsResponse](c, drainRequest(tt.node, false, tt.change)).Resources[0]
		require.EqualValues(t, tt.code, o.ErrorCode, "case %d", i)
		require.Equal(t, tt.want, fc.ReplicationFactor(), "case %d", i)
	}
	all := c.nodeConfigs("")
	require.Zero(t, all.ErrorCode)
	require.Len(t, all.Configs, 1)
	require.Equal(t, "3", *all.Configs[0].Value)
	require.False(t, all.Configs[0].ReadOnly)
	require.Equal(t, kmsg.ConfigSourceDynamicDefaultBrokerConfig, all.Configs[0].Source)
}

func TestUnregisterBroker(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	c := fc.nodes[0].dial(t)
	require.True(t, serves(c, kmsg.UnregisterBroker))
	require.NoError(t, fc.SetDraining(t.Context(), 3, true)) // the fake node is then empty
	for node, want := range map[int32]kafkatype.Code{2: kafkatype.InvalidRequest, 3: kafkatype.None, 9: kafkatype.BrokerIDNotRegistered, -1: kafkatype.BrokerIDNotRegistered} {
		req := kmsg.NewPtrUnregisterBrokerRequest()
		req.BrokerID = node
		resp := ask[*kmsg.UnregisterBrokerResponse](c, req)
		require.EqualValues(t, want, resp.ErrorCode)
		require.Equal(t, want != kafkatype.None, resp.ErrorMessage != nil)
	}
}

func serves(c *testClient, key kmsg.Key) bool {
	c.t.Helper()
	for _, k := range ask[*kmsg.ApiVersionsResponse](c, kmsg.NewPtrApiVersionsRequest()).ApiKeys {
		if k.ApiKey == int16(key) {
			return true
		}
	}
	return false
}

// TestNodesNeedAuthorization checks that an unauthorized client is denied changes to nodes, and
// nothing else.
func TestNodesNeedAuthorization(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	fc.refusal = kafkatype.Errorf(kafkatype.ClusterAuthorizationFailed, "not you")
	c := fc.nodes[1].dial(t)
	const set, remove = kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpDelete
	for i, tt := range []struct {
		node   string
		change kmsg.IncrementalAlterConfigsRequestResourceConfig
		code   kafkatype.Code
	}{
		{"3", nodeChange(set, properties.Draining, "true"), kafkatype.ClusterAuthorizationFailed},
		{"", nodeChange(set, factorProperty, "2"), kafkatype.ClusterAuthorizationFailed},
		{"3", nodeChange(remove, "leader.replication.throttled.rate", ""), kafkatype.None}, // as Kafka's reassignment tool does
	} {
		for _, validate := range []bool{true, false} {
			o := ask[*kmsg.IncrementalAlterConfigsResponse](c, drainRequest(tt.node, validate, tt.change)).Resources[0]
			require.EqualValues(t, tt.code, o.ErrorCode, "case %d", i)
		}
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = 3
	resp := ask[*kmsg.UnregisterBrokerResponse](c, req)
	require.EqualValues(t, kafkatype.ClusterAuthorizationFailed, resp.ErrorCode)
	require.Equal(t, "not you", *resp.ErrorMessage)
	require.Zero(t, c.nodeConfigs("3", properties.Draining).ErrorCode)
}

// An empty list of names requests all properties, like a null list.
func TestDescribeConfigsWithoutNames(t *testing.T) {
	c := newFakeCluster(t, Limits{}).nodes[1].dial(t)
	all := c.nodeConfigs("2")
	require.NotEmpty(t, all.Configs)
	require.Equal(t, all, c.nodeConfigs("2", []string{}...))
}
