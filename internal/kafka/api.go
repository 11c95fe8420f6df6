package kafka

import (
	"context"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// api is an entry in the table of supported APIs.
type api struct {
	*wire.API
	// handle serves a request. It is nil for Produce and Fetch, which conn dispatches directly.
	handle func(ctx context.Context, c *conn, req kmsg.Request) kmsg.Response
	// clustered is true for an API that a standalone Log does not serve.
	clustered bool
	// transactional is true for an API that requires a backend with transactions.
	transactional bool
}

func newAPI(key kmsg.Key, handle func(context.Context, *conn, kmsg.Request) kmsg.Response) api {
	a := api{API: wire.Find(int16(key)), handle: handle}
	if a.API == nil {
		panic(key.Name() + " is missing from internal/wire/api.go; add its versions and layouts")
	}
	return a
}

func clusteredAPI(key kmsg.Key, handle func(context.Context, *conn, kmsg.Request) kmsg.Response) api {
	a := newAPI(key, handle)
	a.clustered = true
	return a
}

func transactionalAPI(key kmsg.Key, handle func(context.Context, *conn, kmsg.Request) kmsg.Response) api {
	a := newAPI(key, handle)
	a.transactional = true
	return a
}

// typed adapts a handler for a concrete request type to the generic handler signature.
func typed[Req kmsg.Request](handle func(ctx context.Context, c *conn, req Req) kmsg.Response) func(context.Context, *conn, kmsg.Request) kmsg.Response {
	return func(ctx context.Context, c *conn, req kmsg.Request) kmsg.Response { return handle(ctx, c, req.(Req)) }
}

// apis lists the supported APIs in ascending key order: wire.APIs with their handlers. The result is immutable.
//
// It is built on first use. An initializer would link all handlers into programs that never serve Kafka clients.
func apis() []api {
	apiTable.once.Do(func() { apiTable.all = buildAPIs() })
	return apiTable.all
}

var apiTable struct {
	once sync.Once
	all  []api
}

func buildAPIs() []api {
	return []api{
		newAPI(kmsg.Produce, nil),
		newAPI(kmsg.Fetch, nil),
		newAPI(kmsg.ListOffsets, typed(listOffsets)),
		newAPI(kmsg.Metadata, typed(metadata)),
		newAPI(kmsg.OffsetCommit, serveGroup),
		newAPI(kmsg.OffsetFetch, serveGroup),
		newAPI(kmsg.FindCoordinator, typed(findCoordinator)),
		newAPI(kmsg.JoinGroup, serveGroup),
		newAPI(kmsg.Heartbeat, serveGroup),
		newAPI(kmsg.LeaveGroup, serveGroup),
		newAPI(kmsg.SyncGroup, serveGroup),
		newAPI(kmsg.DescribeGroups, serveGroup),
		newAPI(kmsg.ListGroups, serveGroup),
		newAPI(kmsg.SASLHandshake, typed(saslHandshake)),
		newAPI(kmsg.ApiVersions, typed(apiVersions)),
		newAPI(kmsg.CreateTopics, typed(createTopics)),
		newAPI(kmsg.DeleteTopics, typed(deleteTopics)),
		newAPI(kmsg.DeleteRecords, typed(deleteRecords)),
		newAPI(kmsg.InitProducerID, typed(initProducerID)),
		newAPI(kmsg.OffsetForLeaderEpoch, typed(offsetForLeaderEpoch)),
		transactionalAPI(kmsg.AddPartitionsToTxn, serveTransaction),
		transactionalAPI(kmsg.AddOffsetsToTxn, serveTransaction),
		transactionalAPI(kmsg.EndTxn, serveTransaction),
		transactionalAPI(kmsg.WriteTxnMarkers, serveTransaction),
		transactionalAPI(kmsg.TxnOffsetCommit, serveGroup),
		newAPI(kmsg.DescribeACLs, typed(describeACLs)),
		newAPI(kmsg.CreateACLs, typed(createACLs)),
		newAPI(kmsg.DeleteACLs, typed(deleteACLs)),
		newAPI(kmsg.DescribeConfigs, typed(describeConfigs)),
		newAPI(kmsg.AlterConfigs, typed(alterConfigs)),
		newAPI(kmsg.DescribeLogDirs, typed(describeLogDirs)),
		newAPI(kmsg.SASLAuthenticate, typed(saslAuthenticate)),
		newAPI(kmsg.CreatePartitions, typed(createPartitions)),
		newAPI(kmsg.DeleteGroups, serveGroup),
		newAPI(kmsg.ElectLeaders, typed(electLeaders)),
		newAPI(kmsg.IncrementalAlterConfigs, typed(incrementalAlterConfigs)),
		newAPI(kmsg.AlterPartitionAssignments, typed(alterPartitionReassignments)),
		newAPI(kmsg.ListPartitionReassignments, typed(listPartitionReassignments)),
		newAPI(kmsg.OffsetDelete, serveGroup),
		newAPI(kmsg.DescribeClientQuotas, typed(describeClientQuotas)),
		newAPI(kmsg.AlterClientQuotas, typed(alterClientQuotas)),
		newAPI(kmsg.DescribeUserSCRAMCredentials, typed(describeUserSCRAMCredentials)),
		newAPI(kmsg.AlterUserSCRAMCredentials, typed(alterUserSCRAMCredentials)),
		newAPI(kmsg.DescribeCluster, typed(describeCluster)),
		newAPI(kmsg.DescribeProducers, typed(describeProducers)),
		clusteredAPI(kmsg.UnregisterBroker, typed(unregisterBroker)),
		transactionalAPI(kmsg.DescribeTransactions, serveTransaction),
		transactionalAPI(kmsg.ListTransactions, serveTransaction),
		newAPI(kmsg.ConsumerGroupHeartbeat, serveGroup),
		newAPI(kmsg.ConsumerGroupDescribe, serveGroup),
		newAPI(kmsg.ListConfigResources, typed(listConfigResources)),
		newAPI(kmsg.DescribeTopicPartitions, typed(describeTopicPartitions)),
		newAPI(kmsg.ShareGroupHeartbeat, typed(shareGroupHeartbeat)),
		newAPI(kmsg.ShareGroupDescribe, typed(shareGroupDescribe)),
		newAPI(kmsg.ShareFetch, typed(shareFetch)),
		newAPI(kmsg.ShareAcknowledge, typed(shareAcknowledge)),
		newAPI(kmsg.DescribeShareGroupOffsets, typed(describeShareGroupOffsets)),
		newAPI(kmsg.AlterShareGroupOffsets, typed(alterShareGroupOffsets)),
		newAPI(kmsg.DeleteShareGroupOffsets, typed(deleteShareGroupOffsets)),
	}
}

// findAPI returns the entry for an API key, or nil.
func findAPI(key int16) *api {
	i, ok := slices.BinarySearchFunc(apis(), key, func(a api, key int16) int { return int(a.Key) - int(key) })
	if !ok {
		return nil
	}
	return &apis()[i]
}

// served reports whether the server's backend and options support the API.
func (a *api) served(s *Server) bool {
	if a.Key == kmsg.SASLAuthenticate {
		return s.auth != nil
	}
	return (!a.clustered || s.backend.Membership() != nil) && (!a.transactional || s.backend.Transactions() != nil)
}

// features lists the feature flags from which clients and tools infer versions (KIP-584). Each has
// a single supported level: the Kafka 4.1 protocol, KIP-848 groups, KIP-890 transactions and KIP-932
// share groups. Unsupported features are omitted, which means level 0.
var features = []struct {
	name      string
	level     int16
	supported func(*Server) bool // nil for always
}{
	{"metadata.version", 27, nil}, // 4.1-IV1
	{"group.version", 1, nil},
	{"transaction.version", 2, func(s *Server) bool { return s.backend.Transactions() != nil }},
	{"share.version", 1, nil},
}

// apiVersions lists the supported APIs and features.
func apiVersions(_ context.Context, c *conn, req *kmsg.ApiVersionsRequest) kmsg.Response {
	c.lookup.identify(req)
	resp := kmsg.NewPtrApiVersionsResponse()
	if _, asked := kafkatype.DialOffer(&req.UnknownTags); asked {
		kafkatype.SetDialOffer(&resp.UnknownTags, c.server.opts.Dial != nil)
	}
	for i := range apis() {
		if apis()[i].served(c.server) {
			resp.ApiKeys = append(resp.ApiKeys, apiVersion(&apis()[i]))
		}
	}
	resp.FinalizedFeaturesEpoch = 1
	for _, f := range features {
		if f.supported != nil && !f.supported(c.server) {
			continue
		}
		supported, finalized := kmsg.NewApiVersionsResponseSupportedFeature(), kmsg.NewApiVersionsResponseFinalizedFeature()
		supported.Name, supported.MinVersion, supported.MaxVersion = f.name, f.level, f.level
		finalized.Name, finalized.MinVersionLevel, finalized.MaxVersionLevel = f.name, f.level, f.level
		resp.SupportedFeatures = append(resp.SupportedFeatures, supported)
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, finalized)
	}
	return resp
}

func apiVersion(a *api) kmsg.ApiVersionsResponseApiKey {
	k := kmsg.NewApiVersionsResponseApiKey()
	k.ApiKey, k.MinVersion, k.MaxVersion = int16(a.Key), a.Min, a.Max
	return k
}

// unsupportedVersions returns the response to an ApiVersions request of an unknown version. Per
// KIP-511 it is sent as version 0 and lists the ApiVersions range, from which the client picks a
// version.
func unsupportedVersions() kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.ErrorCode = int16(kafkatype.UnsupportedVersion)
	resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{apiVersion(findAPI(int16(kmsg.ApiVersions)))}
	return resp
}
