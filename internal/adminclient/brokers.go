package adminclient

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"
)

const (
	brokersRefreshInterval = time.Second
	// brokersRefreshesMax bounds the refreshes in flight. They overlap because one may wait for a dead broker.
	brokersRefreshesMax = 8
)

// RefreshBrokers keeps the client's list of brokers current, and returns once the client is closed.
//
// kgo does not refresh the list while it waits for a broker or retries a request to it, so it would do
// that until its timeout although the broker has been fenced. A refresh that no longer lists the broker
// fails those requests.
func RefreshBrokers(client *kgo.Client) {
	ctx := client.Context()
	var inFlight errgroup.Group
	inFlight.SetLimit(brokersRefreshesMax)
	ticker := time.NewTicker(brokersRefreshInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			inFlight.TryGo(func() error { return refreshBrokers(ctx, client) })
		case <-ctx.Done():
			_ = inFlight.Wait() // the client's other requests report an unreachable cluster
			return
		}
	}
}

func refreshBrokers(ctx context.Context, client *kgo.Client) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil means all topics
	_, err := req.RequestWith(ctx, client)
	return err
}

// LacksAPI reports whether a broker is known not to serve an API. kgo sends no request for such an API, and
// returns an error that cannot be matched.
func LacksAPI(ctx context.Context, broker kmsg.Requestor, key kmsg.Key) bool {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "leat", "1" // Kafka rejects empty values
	resp, err := req.RequestWith(ctx, broker)
	return err == nil && resp.ErrorCode == 0 &&
		!slices.ContainsFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == key.Int16() })
}
