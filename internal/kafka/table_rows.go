package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

const (
	// rowsPageBytes is the size at which a page of rows ends, unless Limits.FetchBytes or the
	// client's quota is lower.
	rowsPageBytes = 1 << 20
	// scanPartitionBytes is what a scan buffers for each partition of the table.
	scanPartitionBytes = 256 << 10
	// rowsTimeoutMax caps the timeout of a request for rows.
	rowsTimeoutMax = time.Minute
)

// describeRows serves a DescribeProducers request that has the field of package tableapi.
func describeRows(ctx context.Context, c *conn, field []byte) kmsg.Response {
	page, err := c.readRows(ctx, field)
	resp := kmsg.NewPtrDescribeProducersResponse()
	if err == nil {
		page.Finish(resp)
	} else {
		resp = c.extensionError(err)
	}
	page.AddLayout(resp)
	return resp
}

// extensionError returns the response to a DescribeProducers request whose tagged field has failed.
func (c *conn) extensionError(err error) *kmsg.DescribeProducersResponse {
	resp, p := kmsg.NewPtrDescribeProducersResponse(), kmsg.DescribeProducersResponseTopicPartition{Partition: -1}
	p.ErrorCode, p.ErrorMessage = c.describe(err)
	resp.Topics = []kmsg.DescribeProducersResponseTopic{{Partitions: []kmsg.DescribeProducersResponseTopicPartition{p}}}
	return resp
}

// readRows reads a page with the ACL, the quota and the memory budget of a Fetch. Deleting a stream also needs the
// ACL of a Produce.
func (c *conn) readRows(ctx context.Context, field []byte) (*tableapi.Builder, error) {
	req, err := tableapi.ParseRequest(field)
	if err != nil {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
	}
	// A client that may only write needs the shapes too.
	if req.Op != tableapi.Check || !c.isAllowedQuietly(ctx, access.OnTopic(kmsg.ACLOperationWrite, req.Topic)) {
		if err := c.authorize(ctx, access.OnTopic(kmsg.ACLOperationRead, req.Topic)); err != nil {
			return nil, err
		}
	}
	if req.Op == tableapi.DeleteStream {
		if err := c.authorize(ctx, access.OnTopic(kmsg.ACLOperationWrite, req.Topic)); err != nil {
			return nil, err
		}
	}
	topic := c.server.backend.Topic(req.Topic)
	if topic == nil {
		return nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "topic does not exist")
	}
	if req.Op == tableapi.Check {
		page := tableapi.NewBuilder(0, 0)
		err := c.server.backend.ReadTable(ctx, req, page)
		if page.HasNotice() && !c.isAllowedQuietly(ctx, access.OnTopic(kmsg.ACLOperationRead, req.Topic)) { // it may name a row
			page.SetLayout(tableapi.Layout{})
		}
		return page, err
	}
	limit := c.fetchable(min(rowsPageBytes, c.server.limits.FetchBytes))
	if limit == 0 {
		return nil, kafkatype.Errorf(kafkatype.ThrottlingQuotaExceeded, "consumer_byte_rate is exceeded")
	}
	need := int64(limit)
	if req.Op == tableapi.Scan {
		need += int64(topic.NumPartitions()) * scanPartitionBytes
	}
	c.reserved, err = c.acquire(c.responses, need)
	if err != nil {
		return nil, err
	}
	c.resumeUse()

	ctx, cancel := context.WithTimeout(ctx, min(requestTimeout(req.TimeoutMillis), rowsTimeoutMax))
	defer cancel()
	page := tableapi.NewBuilder(limit, req.Limit)
	// A scan that runs out of time returns the rows that it has found, so that the next one gets further.
	if err := c.server.backend.ReadTable(ctx, req, page); err != nil && (ctx.Err() == nil || !page.Interrupt()) {
		return nil, err
	}
	c.charge(access.ConsumerBytes, float64(page.Size()), maxWait)
	return page, nil
}
