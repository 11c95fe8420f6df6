package kafka

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Scripts match Kafka's error messages, and expect TOPIC_ALREADY_EXISTS to take precedence over
// other errors.
func TestErrorMessagesMatchKafka(t *testing.T) {
	log := leattest.New(t)
	c := kafkatest.Dial(t, leattest.ServeKafka(t, log))
	value := "x"
	create := func(name string, change func(*kmsg.CreateTopicsRequestTopic)) (int16, string) {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version = 7
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, 1, 1
		change(&topic)
		req.Topics = append(req.Topics, topic)
		o := c.RoundTrip(req).(*kmsg.CreateTopicsResponse).Topics[0]
		if o.ErrorMessage == nil {
			return o.ErrorCode, ""
		}
		return o.ErrorCode, *o.ErrorMessage
	}
	type topic = *kmsg.CreateTopicsRequestTopic
	config := func(name string) func(topic) {
		return func(t topic) {
			o := kmsg.NewCreateTopicsRequestTopicConfig()
			o.Name, o.Value = name, &value
			t.Configs = append(t.Configs, o)
		}
	}
	replicas := func(ids ...int32) func(topic) {
		return func(t topic) {
			a := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
			a.Replicas = ids
			t.NumPartitions, t.ReplicationFactor, t.ReplicaAssignment = -1, -1, append(t.ReplicaAssignment, a)
		}
	}
	nothing := func(topic) {}
	for _, name := range []string{"t", "c.d"} {
		code, text := create(name, nothing)
		require.Zero(t, code, text)
	}
	for _, tt := range []struct {
		name   string
		change func(topic)
		err    *kerr.Error
		text   string
	}{
		{"t", nothing, kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"t", func(t topic) { t.ReplicationFactor = 3 }, kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"t", func(t topic) { t.ReplicationFactor = 0 }, kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"t", func(t topic) { t.NumPartitions = 0 }, kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"t", config("retention.ms"), kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"t", replicas(9), kerr.TopicAlreadyExists, "Topic 't' already exists."},
		{"c_d", nothing, kerr.InvalidTopicException, "Topic 'c_d' collides with existing topic: c.d"},
		{"", nothing, kerr.InvalidTopicException, "Topic name is invalid: the empty string is not allowed"},
		{"a b", nothing, kerr.InvalidTopicException, "Topic name is invalid: 'a b' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"},
		{"n", func(t topic) { t.ReplicationFactor = 3 }, kerr.InvalidReplicationFactor, "Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because only 1 broker(s) are registered."},
		{"n", func(t topic) { t.ReplicationFactor = 0 }, kerr.InvalidReplicationFactor, "Replication factor must be larger than 0, or -1 to use the default value."},
		{"n", func(t topic) { t.NumPartitions = 0 }, kerr.InvalidPartitions, "Number of partitions was set to an invalid non-positive value."},
		{"n", config("nope"), kerr.InvalidConfig, "Unknown topic config name: nope"},
		{"n", config("retention.ms"), kerr.InvalidConfig, "Invalid value x for configuration retention.ms: "},
		{"n", replicas(9), kerr.InvalidReplicaAssignment, "The manual partition assignment includes broker 9, but no such broker is registered."},
	} {
		code, text := create(tt.name, tt.change)
		require.Equal(t, tt.err.Code, code, "%s: %s", tt.name, text)
		require.Contains(t, text, tt.text)
	}

	// The library API still allows both of the colliding names.
	_, err := log.CreateTopic(t.Context(), "c_d", leat.TopicConfig{})
	require.NoError(t, err)
	_, err = log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.EqualError(t, err, `topic "t": leat: topic exists`)

	grow := func(name string, total int32) (int16, string) {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Version = 3
		topic := kmsg.NewCreatePartitionsRequestTopic()
		topic.Topic, topic.Count = name, total
		req.Topics = append(req.Topics, topic)
		o := c.RoundTrip(req).(*kmsg.CreatePartitionsResponse).Topics[0]
		return o.ErrorCode, *o.ErrorMessage
	}
	remove := func(name string, id [16]byte) (int16, string) {
		req := kmsg.NewPtrDeleteTopicsRequest()
		req.Version = 6
		topic := kmsg.NewDeleteTopicsRequestTopic()
		topic.TopicID = id
		if name != "" {
			topic.Topic = &name
		}
		req.Topics = append(req.Topics, topic)
		o := c.RoundTrip(req).(*kmsg.DeleteTopicsResponse).Topics[0]
		return o.ErrorCode, *o.ErrorMessage
	}
	alter := func(name string) (int16, string) {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Version = 1
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, name
		o := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		o.Name, o.Value = "retention.ms", &value
		r.Configs = append(r.Configs, o)
		req.Resources = append(req.Resources, r)
		got := c.RoundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		return got.ErrorCode, *got.ErrorMessage
	}
	for _, tt := range []struct {
		ask  func() (int16, string)
		err  *kerr.Error
		text string
	}{
		{func() (int16, string) { return grow("t", 1) }, kerr.InvalidPartitions, "Topic already has 1 partition(s)."},
		{func() (int16, string) { return grow("t", 0) }, kerr.InvalidPartitions, "The topic t currently has 1 partition(s); 0 would not be an increase."},
		{func() (int16, string) { return grow("none", 2) }, kerr.UnknownTopicOrPartition, "This server does not host this topic-partition."},
		{func() (int16, string) { return remove("none", [16]byte{}) }, kerr.UnknownTopicOrPartition, "This server does not host this topic-partition."},
		{func() (int16, string) { return remove("", [16]byte{1}) }, kerr.UnknownTopicID, "This server does not host this topic ID."},
		{func() (int16, string) { return remove("", [16]byte{}) }, kerr.InvalidRequest, "Neither topic name nor id were specified."},
		{func() (int16, string) { return remove("t", [16]byte{1}) }, kerr.InvalidRequest, "You may not specify both topic name and topic id."},
		{func() (int16, string) { return alter("none") }, kerr.UnknownTopicOrPartition, "The topic 'none' does not exist."},
		{func() (int16, string) { return alter("t") }, kerr.InvalidConfig, "Invalid value x for configuration retention.ms: "},
	} {
		code, text := tt.ask()
		require.Equal(t, tt.err.Code, code, text)
		require.Contains(t, text, tt.text)
	}
}

// checkValidateOnly compares the response to a validate-only request with the response to the real
// creation.
func checkValidateOnly(t *testing.T, client *kgo.Client, factor int16) {
	t.Helper()
	ctx, adm := kafkatest.Context(t), kadm.NewClient(client)
	configs := map[string]*string{"retention.ms": kadm.StringPtr("1000")}
	would, err := adm.ValidateCreateTopics(ctx, -1, -1, configs, "t")
	require.NoError(t, err)
	require.NoError(t, would["t"].Err)
	require.Zero(t, would["t"].ID)
	require.EqualValues(t, 1, would["t"].NumPartitions)
	require.Equal(t, factor, would["t"].ReplicationFactor)
	require.Equal(t, "1000", *would["t"].Configs["retention.ms"].Value)
	is, err := adm.CreateTopic(ctx, -1, -1, configs, "t")
	require.NoError(t, err)
	require.NotZero(t, is.ID)
	is.ID = kadm.TopicID{}
	require.Equal(t, is, would["t"])
	again, err := adm.ValidateCreateTopics(ctx, -1, -1, configs, "t")
	require.NoError(t, err)
	require.ErrorIs(t, again["t"].Err, kerr.TopicAlreadyExists)
}

func TestValidateOnly(t *testing.T) {
	checkValidateOnly(t, kafkatest.Client(t, leattest.ServeKafka(t, leattest.New(t))), 1)
}

// In a cluster, a validate-only request fails whenever the real request would.
func TestValidateOnlyInCluster(t *testing.T) {
	t.Parallel()
	c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck())
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
	require.NoError(t, err)
	t.Cleanup(client.Close)
	checkValidateOnly(t, client, 3)

	ctx, adm := kafkatest.Context(t), kadm.NewClient(client)
	created, err := adm.ValidateCreateTopics(ctx, 1, 4, nil, "u")
	require.NoError(t, err)
	require.ErrorIs(t, created["u"].Err, kerr.InvalidReplicationFactor)
	large := kadm.StringPtr("268435456") // a batch of this size exceeds the frame limit between nodes
	created, err = adm.ValidateCreateTopics(ctx, 1, -1, map[string]*string{"max.message.bytes": large}, "u")
	require.NoError(t, err)
	require.ErrorIs(t, created["u"].Err, kerr.InvalidConfig)
	altered, err := adm.ValidateAlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "max.message.bytes", Value: large}}, "t")
	require.NoError(t, err)
	require.ErrorIs(t, altered[0].Err, kerr.InvalidConfig)
}

// A standalone node reports itself as the only replica.
func TestOneNode(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	adm := kadm.NewClient(kafkatest.Client(t, addr))

	var req kadm.AlterPartitionAssignmentsReq
	req.Assign("t", 0, []int32{1})
	req.Assign("t", 1, []int32{2})
	req.Assign("t", 2, []int32{1})
	req.Assign("gone", 0, []int32{1})
	resp, err := adm.AlterPartitionAssignments(ctx, req)
	require.NoError(t, err)
	require.NoError(t, resp["t"][0].Err)
	require.ErrorIs(t, resp["t"][1].Err, kerr.InvalidReplicaAssignment)
	require.Contains(t, resp["t"][1].ErrMessage, "broker 2, but no such broker")
	require.ErrorIs(t, resp["t"][2].Err, kerr.UnknownTopicOrPartition)
	require.ErrorIs(t, resp["gone"][0].Err, kerr.UnknownTopicOrPartition)
	req = nil
	req.CancelAssign("t", 0)
	resp, err = adm.AlterPartitionAssignments(ctx, req)
	require.NoError(t, err)
	require.ErrorIs(t, resp["t"][0].Err, kerr.NoReassignmentInProgress)
	list, err := adm.ListPartitionReassignments(ctx, nil)
	require.NoError(t, err)
	require.Empty(t, list)

	var set kadm.TopicsSet
	set.Add("t", 0, 5)
	elected, err := adm.ElectLeaders(ctx, kadm.ElectPreferredReplica, set)
	require.NoError(t, err)
	require.ErrorIs(t, elected["t"][0].Err, kerr.ElectionNotNeeded)
	require.ErrorIs(t, elected["t"][5].Err, kerr.UnknownTopicOrPartition)

	// Replicas of new topics and partitions.
	c := kafkatest.Dial(t, addr)
	for node, want := range map[int32]error{1: nil, 2: kerr.InvalidReplicaAssignment} {
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Version = 7
		rt := kmsg.NewCreateTopicsRequestTopic()
		rt.Topic, rt.NumPartitions, rt.ReplicationFactor = fmt.Sprint("assigned-to-", node), -1, -1
		for n := range int32(2) {
			ra := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
			ra.Partition, ra.Replicas = n, []int32{node}
			rt.ReplicaAssignment = append(rt.ReplicaAssignment, ra)
		}
		create.Topics = append(create.Topics, rt)
		o := c.RoundTrip(create).(*kmsg.CreateTopicsResponse).Topics[0]
		require.ErrorIs(t, kerr.ErrorForCode(o.ErrorCode), want)
		if want == nil {
			require.EqualValues(t, 2, o.NumPartitions)
			require.EqualValues(t, 1, o.ReplicationFactor)
		}
	}
	for i, tt := range []struct {
		replicas [][]int32
		want     error
	}{
		{[][]int32{{2}}, kerr.InvalidReplicaAssignment}, {[][]int32{{1}, {1}}, kerr.InvalidReplicaAssignment},
		{[][]int32{{}}, kerr.InvalidReplicaAssignment}, {[][]int32{{1}}, nil},
	} {
		grow := kmsg.NewPtrCreatePartitionsRequest()
		grow.Version = 3
		rt := kmsg.NewCreatePartitionsRequestTopic()
		rt.Topic, rt.Count = "t", 3
		for _, replicas := range tt.replicas {
			rt.Assignment = append(rt.Assignment, kmsg.CreatePartitionsRequestTopicAssignment{Replicas: replicas})
		}
		grow.Topics = append(grow.Topics, rt)
		o := c.RoundTrip(grow).(*kmsg.CreatePartitionsResponse).Topics[0]
		require.ErrorIs(t, kerr.ErrorForCode(o.ErrorCode), tt.want, "case %d", i)
	}
}

func TestDescribeOneNode(t *testing.T) {
	log, err := leat.Open(t.Context(), leat.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	ctx := kafkatest.Context(t)
	_, err = log.CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for range 3 {
		require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "t", Partition: 1, Value: make([]byte, 500)}).FirstErr())
	}
	adm := kadm.NewClient(kafkatest.Client(t, addr))
	dirs, err := adm.DescribeAllLogDirs(ctx, nil)
	require.NoError(t, err)
	size, ok := dirs[1].LookupPartition("t", 1)
	require.True(t, ok)
	require.Positive(t, size.Size)
	empty, ok := dirs[1].LookupPartition("t", 0)
	require.True(t, ok)
	require.Zero(t, empty.Size)
	logdirs := kmsg.NewPtrDescribeLogDirsRequest()
	logdirs.Version = 4
	dir := kafkatest.Dial(t, addr).RoundTrip(logdirs).(*kmsg.DescribeLogDirsResponse).Dirs[0]
	require.Positive(t, dir.UsableBytes)
	require.Greater(t, dir.TotalBytes, dir.UsableBytes)

	var set kadm.TopicsSet
	set.Add("t", 0, 1)
	producers, err := adm.DescribeProducers(ctx, set)
	require.NoError(t, err)
	require.Empty(t, producers["t"].Partitions[0].ActiveProducers)
	active := producers["t"].Partitions[1].ActiveProducers.Sorted()
	require.Len(t, active, 1)
	require.EqualValues(t, 2, active[0].LastSequence)

	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.ResponsePartitionLimit = 2
	described := kafkatest.Dial(t, addr).RoundTrip(req).(*kmsg.DescribeTopicPartitionsResponse)
	require.Len(t, described.Topics[0].Partitions, 2)
	require.Equal(t, []int32{1}, described.Topics[0].Partitions[0].ISR)
	require.NotNil(t, described.Topics[0].Partitions[0].EligibleLeaderReplicas)
	require.NotNil(t, described.Topics[0].Partitions[0].LastKnownELR)
	require.EqualValues(t, 2, described.NextCursor.Partition)

	brokers, err := adm.DescribeBrokerConfigs(ctx, 1)
	require.NoError(t, err)
	configs := make(map[string]string)
	for _, c := range brokers[0].Configs {
		configs[c.Key] = c.MaybeValue()
	}
	require.Equal(t, "false", configs["auto.create.topics.enable"])
	require.Equal(t, "1", configs["default.replication.factor"])
	require.NotEmpty(t, configs["log.dirs"])
	require.Equal(t, "4.0", configs["inter.broker.protocol.version"])
}

// A standalone Log has no nodes to drain and does not serve UnregisterBroker.
func TestStandaloneRejectsDrain(t *testing.T) {
	addr := leattest.ServeKafka(t, leattest.New(t))
	c := kafkatest.Dial(t, addr)
	versions := c.RoundTrip(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse)
	for _, k := range versions.ApiKeys {
		require.NotEqual(t, int16(kmsg.UnregisterBroker), k.ApiKey)
	}
	for _, node := range []string{"1", "2", ""} {
		value := "true"
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, node
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "leat.node.draining", Value: &value})
		req.Resources = append(req.Resources, r)
		o := c.RoundTrip(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		require.Equal(t, kerr.InvalidRequest.Code, o.ErrorCode)
		require.Contains(t, *o.ErrorMessage, "standalone")
	}
	_, err := c.Write(kafkatest.Frame(kmsg.NewPtrUnregisterBrokerRequest()))
	require.NoError(t, err)
	c.AwaitClosed()
}
