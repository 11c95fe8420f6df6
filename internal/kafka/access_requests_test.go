package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/properties"
)

// guardedAPIs holds the test requests of each API.
var guardedAPIs = map[kmsg.Key][]guarded{
	kmsg.ApiVersions:      {{req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrApiVersionsRequest() }}},
	kmsg.SASLHandshake:    nil, // authentication, not authorization
	kmsg.SASLAuthenticate: nil,
	kmsg.DescribeUserSCRAMCredentials: {{permissions: describesCluster, code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
		req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "u"}} // without a user, Apache Kafka 4.3.1 never responds to an unauthorized client
		return req
	}}},
	kmsg.AlterUserSCRAMCredentials: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{{Name: "u", Mechanism: 1, Iterations: 4096, Salt: []byte("salt"), SaltedPassword: []byte("salted")}}
		return req
	}}},
	kmsg.DescribeCluster: {{req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeClusterRequest() }}},
	kmsg.Produce: {
		{name: "by name", permissions: "write on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return produceRequest(12, n.topic, 0, emptyBatch) }},
		{name: "by id", permissions: "write on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return produceRequest(13, n.topic, 0, emptyBatch) }},
	},
	kmsg.Fetch: {
		{name: "by name", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return fetchRequest(12, n.topic, 0) }},
		{name: "by id", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return fetchRequest(13, n.topic, 0) }},
	},
	kmsg.ListOffsets: {{permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return listRequest(1, offsetLatest, n.topic, 0) }}},
	kmsg.Metadata: {
		{name: "all", permissions: describesT, req: func(*guardedNode) kmsg.Request { return metadataOf(nil) }},
		{name: "by name", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("t")}}) }},
		{name: "by id", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request {
			return metadataOf([]kmsg.MetadataRequestTopic{{TopicID: n.topic.id}})
		}},
		{name: "making it", with: "describe on topic:new", permissions: "create on topic:new, create on cluster", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			return metadataOf([]kmsg.MetadataRequestTopic{{Topic: new("new")}})
		}},
	},
	kmsg.DescribeTopicPartitions: {
		{name: "all", permissions: describesT, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeTopicPartitionsRequest() }},
		{name: "by name", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrDescribeTopicPartitionsRequest()
			req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "t"}}
			return req
		}},
	},
	kmsg.OffsetForLeaderEpoch: {{permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrOffsetForLeaderEpochRequest()
		req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}}}}
		return req
	}}},
	kmsg.DescribeProducers: {{permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		return req
	}}},
	kmsg.CreateTopics: {{permissions: "create on topic:new, create on cluster", code: kafkatype.TopicAuthorizationFailed, with: "describe-configs on topic:new", req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}
		return req
	}}},
	kmsg.DeleteTopics: {
		{name: "by name", permissions: "delete on topic:t, delete on cluster", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrDeleteTopicsRequest()
			req.Version, req.TopicNames = 5, []string{"t"}
			return req
		}},
		{name: "by id", permissions: "delete on topic:t, delete on cluster", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request {
			req := kmsg.NewPtrDeleteTopicsRequest()
			req.Version, req.Topics = 6, []kmsg.DeleteTopicsRequestTopic{{TopicID: n.topic.id}}
			return req
		}},
	},
	kmsg.DeleteRecords: {{permissions: "delete on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}
		return req
	}}},
	kmsg.CreatePartitions: {{permissions: "alter on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2}}
		return req
	}}},
	kmsg.InitProducerID: {{permissions: "idempotent-write on cluster, write on topic:t, write on topic:new", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrInitProducerIDRequest() }}},

	kmsg.FindCoordinator: {
		{name: "one", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.Version, req.CoordinatorKey = 3, "g"
			return req
		}},
		{name: "several", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.Version, req.CoordinatorKeys = 4, []string{"g"}
			return req
		}},
	},
	kmsg.DescribeGroups: {{permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups = []string{"g"}
		return req
	}}},
	kmsg.ConsumerGroupDescribe: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: describeConsumerGroup},
		{name: "its topics", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: describeConsumerGroup},
	},
	kmsg.JoinGroup: {{permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrJoinGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.SyncGroup: {{permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrSyncGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.Heartbeat: {{permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.LeaveGroup: {{permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Group = "g"
		return req
	}}},
	kmsg.ConsumerGroupHeartbeat: {
		{name: "the group", with: "describe on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: heartbeat},
		{name: "its topics", with: "read on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: heartbeat},
	},
	kmsg.ShareGroupHeartbeat: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: shareHeartbeat},
		{name: "its topics", with: "read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: shareHeartbeat},
	},
	kmsg.ShareGroupDescribe: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: describeShareGroup},
		{name: "its topics", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: describeShareGroup},
	},
	kmsg.ShareFetch: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: shareFetchRequest},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: shareFetchRequest},
	},
	kmsg.ShareAcknowledge: { // the topic needs a session; see TestShareAcknowledgeNeedsReadOnTopic
		{with: "read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: shareAcknowledgeRequest},
	},
	kmsg.DescribeShareGroupOffsets: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: describeShareOffsets},
		{name: "the topic", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: describeShareOffsets},
		{name: "all", with: "describe on group:g", permissions: describesT, req: func(*guardedNode) kmsg.Request {
			return &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}}
		}},
	},
	kmsg.AlterShareGroupOffsets: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: alterShareOffsets},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: alterShareOffsets},
	},
	kmsg.DeleteShareGroupOffsets: {
		{name: "the group", with: "read on topic:t", permissions: "delete on group:g", code: kafkatype.GroupAuthorizationFailed, req: deleteShareOffsets},
		{name: "the topic", with: "delete on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: deleteShareOffsets},
	},
	kmsg.OffsetCommit: {
		{name: "the group", with: "read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 9) }},
		{name: "the topic", with: "read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 9) }},
		{name: "the topic by id", with: "read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return commitRequest(n, 10) }},
	},
	kmsg.OffsetFetch: {
		{name: "the group", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 9) }},
		{name: "the group before groups", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 7) }},
		{name: "the group at first", with: "describe on topic:t", permissions: describesG, code: kafkatype.GroupAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 1) }},
		{name: "the topic", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 9) }},
		{name: "the topic by id", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 10) }},
		{name: "the topic before groups", with: "describe on group:g", permissions: describesT, code: kafkatype.TopicAuthorizationFailed, req: func(n *guardedNode) kmsg.Request { return offsetsRequest(n, 7) }},
		{name: "all", with: "describe on group:g", permissions: describesT, req: func(n *guardedNode) kmsg.Request {
			req := offsetsRequest(n, 9)
			req.Groups[0].Topics = nil
			return req
		}},
		{name: "all before groups", with: "describe on group:g", permissions: describesT, req: func(n *guardedNode) kmsg.Request {
			req := offsetsRequest(n, 7)
			req.Topics = nil
			return req
		}},
	},
	kmsg.OffsetDelete: {
		{name: "the group", with: "read on topic:t", permissions: "delete on group:g", code: kafkatype.GroupAuthorizationFailed, req: deleteOffsets},
		{name: "the topic", with: "delete on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: deleteOffsets},
	},
	kmsg.DeleteGroups: {{permissions: "delete on group:g", code: kafkatype.GroupAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteGroupsRequest()
		req.Groups = []string{"g"}
		return req
	}}},
	kmsg.ListGroups: {{permissions: describesG + ", " + describesCluster, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrListGroupsRequest() }}},

	kmsg.DescribeConfigs: {
		{name: "topic", permissions: "describe-configs on topic:t, alter-configs on topic:t", code: kafkatype.TopicAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeTopic, "t")},
		{name: "group", permissions: "describe-configs on group:g, alter-configs on group:g", code: kafkatype.GroupAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeGroupConfig, "g")},
		{name: "node", permissions: "describe-configs on cluster, alter-configs on cluster", code: kafkatype.ClusterAuthorizationFailed, req: configsOf(kmsg.ConfigResourceTypeBroker, "1")},
	},
	kmsg.AlterConfigs: {{permissions: "alter-configs on topic:t", code: kafkatype.TopicAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}
		return req
	}}},
	kmsg.IncrementalAlterConfigs: {
		{name: "topic", permissions: "alter-configs on topic:t", code: kafkatype.TopicAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeTopic, "t", "retention.ms", "1")},
		{name: "group", permissions: "alter-configs on group:g", code: kafkatype.GroupAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeGroupConfig, "g", "consumer.session.timeout.ms", "1")},
		{name: "node", permissions: "alter-configs on cluster", code: kafkatype.ClusterAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeBroker, "1", "leader.replication.throttled.rate", "1")},
		{name: "node's replicas", with: "alter-configs on cluster", permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: alterConfig(kmsg.ConfigResourceTypeBroker, "1", properties.Draining, "true")},
	},
	kmsg.ListConfigResources: {{permissions: "describe-configs on cluster, alter-configs on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrListConfigResourcesRequest()
		req.Version = 1
		return req
	}}},
	kmsg.DescribeLogDirs: {{permissions: describesCluster, code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Version = 4
		return req
	}}},
	kmsg.ListPartitionReassignments: {{permissions: describesCluster, code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrListPartitionReassignmentsRequest() }}},
	kmsg.DescribeACLs:               {{permissions: describesCluster, code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return describeAll(3) }}},
	kmsg.CreateACLs: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrCreateACLsRequest()
		req.Creations = []kmsg.CreateACLsRequestCreation{{ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "other", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Principal: "User:x", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow}}
		return req
	}}},
	kmsg.DeleteACLs: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDeleteACLsRequest()
		req.Filters = []kmsg.DeleteACLsRequestFilter{{ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: new("other"), ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}}
		return req
	}}},
	kmsg.ElectLeaders: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrElectLeadersRequest()
		req.Version = 2
		return req
	}}},
	kmsg.AlterPartitionAssignments: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		req.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t", Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{1}}}}}
		return req
	}}},
	kmsg.DescribeClientQuotas: {{permissions: "describe-configs on cluster, alter-configs on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrDescribeClientQuotasRequest() }}},
	kmsg.AlterClientQuotas: {{permissions: "alter-configs on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAlterClientQuotasRequest()
		req.Entries = make([]kmsg.AlterClientQuotasRequestEntry, 1)
		return req
	}}},
	kmsg.UnregisterBroker: {{permissions: "alter on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrUnregisterBrokerRequest() }}},
}

// The permissions that imply Describe on a topic, a group and the cluster.
const (
	describesT       = "describe on topic:t, read on topic:t, write on topic:t, delete on topic:t, alter on topic:t"
	describesG       = "describe on group:g, read on group:g, write on group:g, delete on group:g, alter on group:g"
	describesCluster = "describe on cluster, read on cluster, write on cluster, delete on cluster, alter on cluster"
)

// emptyBatch is an invalid batch, for which an authorized producer gets a validation error.
var emptyBatch = make([]byte, 61)

func metadataOf(topics []kmsg.MetadataRequestTopic) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.Topics, req.AllowAutoTopicCreation = 12, topics, true
	return req
}

func describeConsumerGroup(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{"g"}
	return req
}

func heartbeat(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.SubscribedTopicNames = "g", []string{"t"}
	return req
}

func shareHeartbeat(*guardedNode) kmsg.Request {
	return &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", SubscribedTopicNames: []string{"t"}}
}

func describeShareGroup(*guardedNode) kmsg.Request {
	return &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"g"}}
}

func describeShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
		{GroupID: "g", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{0}}}}}}
}

func alterShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: "t", Partitions: make([]kmsg.AlterShareGroupOffsetsRequestTopicPartition, 1)}}}
}

func deleteShareOffsets(*guardedNode) kmsg.Request {
	return &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "t"}}}
}

func commitRequest(n *guardedNode, version int16) kmsg.Request {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group = version, "g"
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", TopicID: n.topic.id, Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}}
	return req
}

func offsetsRequest(n *guardedNode, version int16) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = version, "g"
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	req.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", TopicID: n.topic.id, Partitions: []int32{0}}}}}
	return req
}

func deleteOffsets(*guardedNode) kmsg.Request {
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group, req.Topics = "g", []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, 1)}}
	return req
}

func configsOf(kind kmsg.ConfigResourceType, name string) func(*guardedNode) kmsg.Request {
	return func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name}}
		return req
	}
}

func alterConfig(kind kmsg.ConfigResourceType, name, property, value string) func(*guardedNode) kmsg.Request {
	return func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kind, name
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: property, Value: &value}}
		req.Resources = append(req.Resources, r)
		return req
	}
}
