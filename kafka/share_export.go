package kafka

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/wire"
)

// shareExportBytesMax limits a backup's request, and so the memory for decoding it.
const shareExportBytesMax = 8 << 20

// shareExporter is an optional interface of a Backend.
type shareExporter interface {
	ExportShares(ctx context.Context, req share.ExportRequest) (share.ExportResponse, error)
}

// exportShares serves a backup's request for queue state; see wire.ShareExport.
func exportShares(ctx context.Context, c *conn, backend shareExporter, message []byte) kmsg.Response {
	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	result, err := c.authorizedExport(ctx, backend, message)
	if err == nil {
		message, err = json.Marshal(result)
	}
	if err != nil {
		var g kmsg.DescribeShareGroupOffsetsResponseGroup
		g.ErrorCode, g.ErrorMessage = c.describe(err)
		resp.Groups = append(resp.Groups, g)
		return resp
	}
	wire.SetShareExport(&resp.UnknownTags, message)
	return resp
}

// authorizedExport returns the ID of a snapshot only to a client that may read all its topics and groups.
// The ID then authorizes reading the pages.
func (c *conn) authorizedExport(ctx context.Context, backend shareExporter, message []byte) (none share.ExportResponse, err error) {
	if err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribe)); err != nil {
		return none, err
	}
	var req share.ExportRequest
	if len(message) > shareExportBytesMax || json.Unmarshal(message, &req) != nil {
		return none, errorf(InvalidRequest, "request for queue state is malformed, or exceeds %d bytes", shareExportBytesMax)
	}
	for _, t := range req.Pin {
		name := c.topicName(t.ID)
		if name == "" {
			return none, errorf(UnknownTopicOrPartition, "topic does not exist")
		}
		if err := c.authorize(ctx, access.OnTopic(kmsg.ACLOperationRead, name)); err != nil {
			return none, err
		}
	}
	resp, err := backend.ExportShares(ctx, req)
	if err != nil {
		return none, err
	}
	groups := resp.Groups()
	denied := c.authorizeEach(ctx, len(groups), func(i int) access.Action { return access.OnGroup(kmsg.ACLOperationRead, groups[i]) })
	if denied != nil {
		_, err := backend.ExportShares(ctx, share.ExportRequest{Release: resp.Snapshot})
		return none, cmp.Or(append(denied, err)...)
	}
	return resp, nil
}
