package adminclient

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// ErrHidden means that a listing may be incomplete. Brokers filter listings by the ACLs, and report no error for it.
var ErrHidden = errors.New("the brokers omit what this user may not describe")

// Visibility tells whether the user's listings are complete. Each field is nil if they are. It wraps
// ErrHidden if the ACLs may hide something, and another error if that could not be determined.
//
// Only a user who may describe the cluster can know that a listing is complete, so others cannot find out whether
// hidden objects exist. Kafka lists all groups for such a user, and leat also counts the hidden partitions.
// Other brokers are taken to show such a user all topics.
type Visibility struct {
	Topics error // also of aggregates, which are found by their topics
	Groups error // also of queues
}

// AskVisibility returns the Visibility of the client's user.
func AskVisibility(ctx context.Context, client *kgo.Client) Visibility {
	req := kmsg.NewPtrMetadataRequest()
	wire.AskHidden(req)
	m, err := askMetadata(ctx, client, req)
	if err != nil {
		return newVisibility(err, nil)
	}
	return newVisibility(checkDescribesCluster(ctx, client), wire.Hidden(m))
}

// Visibility returns the Visibility of the user for whom the cluster was described.
func (c *Cluster) Visibility(ctx context.Context) Visibility {
	return newVisibility(checkDescribesCluster(ctx, c.Source), c.Hidden)
}

func newVisibility(cluster error, hidden *wire.HiddenPartitions) Visibility {
	topics := cluster
	switch {
	case hidden == nil:
	case hidden.Partitions > 0:
		topics = ErrHidden
	default:
		topics = nil
	}
	return Visibility{Annotate(topics, "", "topics may be missing"), Annotate(cluster, "", "groups and queues may be missing")}
}

// checkDescribesCluster returns ErrHidden if the brokers say that the user may not describe the cluster (KIP-430).
func checkDescribesCluster(ctx context.Context, from kmsg.Requestor) error {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, from)
	switch {
	case err != nil && LacksAPI(ctx, from, kmsg.DescribeCluster):
		return nil
	case err != nil:
		return err
	case resp.ErrorCode == 0 && resp.ClusterAuthorizedOperations == 0: // without Describe, the set is empty
		return ErrHidden
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// CheckOffsets returns ErrHidden if a group has committed offsets in topics that the user may not describe.
// Only leat's brokers tell.
func (v Visibility) CheckOffsets(ctx context.Context, client *kgo.Client, group string) error {
	if v.Topics == nil {
		return nil
	}
	resp, err := OffsetsRequest(group).RequestWith(ctx, client)
	switch {
	case err != nil:
		return err
	case len(resp.Groups) == 0:
		return ErrNoResult
	case wire.Omits(&resp.Groups[0].UnknownTags):
		return ErrHidden
	}
	return kerr.ErrorForCode(resp.Groups[0].ErrorCode)
}

// OffsetsRequest returns a request for all committed offsets of groups. See [wire.Omits] for its response.
func OffsetsRequest(groups ...string) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	for _, name := range groups {
		one := kmsg.NewOffsetFetchRequestGroup()
		one.Group = name
		wire.SetOmits(&one.UnknownTags)
		req.Groups = append(req.Groups, one)
	}
	return req
}
