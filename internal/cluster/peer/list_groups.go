package peer

import (
	"context"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// listedTag is a leat-specific tagged field of ListGroups, which other implementations skip. Kafka
// numbers its own tags from 0. In a request, it asks for the same tag in the response. There it
// lists, as int32s, the __consumer_offsets partitions that the response covers. Without it, a
// partition with no groups would be indistinguishable from a partition with another leader.
const listedTag = 1 << 20

// ListGroups returns the groups that a node coordinates, and the __consumer_offsets partitions that
// the list covers. states and types filter the groups; an empty filter matches all.
func (p *Pool) ListGroups(ctx context.Context, id base.NodeID, states, types []string) (groups []kmsg.ListGroupsResponseGroup, of []int32, err error) {
	resp, err := do[*kmsg.ListGroupsResponse](ctx, p, id, NewListGroupsRequest(states, types))
	if err != nil {
		return nil, nil, err
	}
	if err := (responseErrors{id, kmsg.ListGroups}).code(resp.ErrorCode, nil); err != nil {
		return nil, nil, err
	}
	return resp.Groups, ListedPartitions(resp), nil
}

// NewListGroupsRequest returns a request that also asks for ListedPartitions.
func NewListGroupsRequest(states, types []string) *kmsg.ListGroupsRequest {
	req := kmsg.NewPtrListGroupsRequest()
	req.StatesFilter, req.TypesFilter = states, types
	req.UnknownTags.Set(listedTag, nil)
	return req
}

// ListedPartitions returns the __consumer_offsets partitions that a response covers, or nil if the
// broker does not report them.
func ListedPartitions(resp *kmsg.ListGroupsResponse) (of []int32) {
	resp.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == listedTag {
			of = make([]int32, len(b)/4)
			for i := range of {
				of[i] = int32(binary.BigEndian.Uint32(b[4*i:]))
			}
		}
	})
	return of
}

// SetListedPartitions adds the __consumer_offsets partitions that a ListGroups response covers to
// that response, if the request asked for them.
func SetListedPartitions(req *kmsg.ListGroupsRequest, resp *kmsg.ListGroupsResponse, of []int32) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) {
		if tag == listedTag {
			b := make([]byte, 0, 4*len(of))
			for _, n := range of {
				b = binary.BigEndian.AppendUint32(b, uint32(n))
			}
			resp.UnknownTags.Set(listedTag, b)
		}
	})
}
