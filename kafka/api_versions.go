package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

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
	{"share.version", 1, (*Server).hasShareGroups},
}

// apiVersions lists the supported APIs and features.
func apiVersions(_ context.Context, c *conn, _ *kmsg.ApiVersionsRequest) kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	for i := range apis {
		if apis[i].served(c.server) {
			resp.ApiKeys = append(resp.ApiKeys, apiVersion(&apis[i]))
		}
	}
	resp.FinalizedFeaturesEpoch = 0
	if c.server.hasShareGroups() { // the only feature that can appear while a node runs
		resp.FinalizedFeaturesEpoch = 1
	}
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
	resp.ErrorCode = int16(UnsupportedVersion)
	resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{apiVersion(findAPI(int16(kmsg.ApiVersions)))}
	return resp
}
