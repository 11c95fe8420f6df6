package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// groupOperationOf is what a request needs on its group. A client that may consume from a queue could finish any job itself.
var groupOperationOf = map[queueapi.Op]kmsg.ACLOperation{
	queueapi.ListJobs: kmsg.ACLOperationDescribe,
	queueapi.RunJob:   kmsg.ACLOperationRead, queueapi.RescheduleJob: kmsg.ACLOperationRead, queueapi.CancelJob: kmsg.ACLOperationRead,
	queueapi.RunJobs: kmsg.ACLOperationRead, queueapi.CancelJobs: kmsg.ACLOperationRead,
	queueapi.DeleteQueue: kmsg.ACLOperationDelete, queueapi.DetachTopic: kmsg.ACLOperationDelete,
}

// queueResponseBytes is the memory reserved for a page of jobs or schedules, with its JSON.
const queueResponseBytes = 4 << 20

// operateQueue serves a DescribeShareGroupOffsets request that has the field of package queueapi.
func operateQueue(ctx context.Context, c *conn, req *queueapi.Request, malformed error) kmsg.Response {
	var result queueapi.Response
	var err error
	if malformed != nil {
		err = kafkatype.Errorf(kafkatype.InvalidRequest, "%v", malformed)
	} else {
		result, err = c.authorizedOperation(ctx, func(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (resp queueapi.Response, err error) {
			if req.Op == queueapi.ListJobs || req.Op == queueapi.ListSchedules {
				c.reserved, err = c.acquire(c.responses, queueResponseBytes)
				if err != nil {
					return resp, err
				}
				c.resumeUse()
			}
			return c.server.backend.OperateQueue(ctx, req, authorize)
		}, req)
	}
	result.ErrorCode, _ = c.describe(err)
	if err != nil {
		result.Error = err.Error() // the backend's wording is for Kafka's own requests
	}
	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	queueapi.Set(&resp.UnknownTags, &result)
	return resp
}

func (c *conn) authorizedOperation(ctx context.Context, operate queueapi.Operate, req *queueapi.Request) (resp queueapi.Response, err error) {
	if op, ok := groupOperationOf[req.Op]; ok {
		if err := c.authorize(ctx, access.OnGroup(op, req.Group)); err != nil {
			return resp, err
		}
	}
	err = c.onBehalf(ctx, func(ctx context.Context) (err error) {
		resp, err = operate(ctx, req, func(read, write []string) error { return c.authorizeCopy(ctx, read, write) })
		return err
	})
	if s := &req.Schedule; req.Op == queueapi.SetSchedule && err == nil {
		c.charge(access.ProducerBytes, float64(recordbatch.RecordSizeMax(s.Key, s.Value, s.Headers)), maxWait)
	}
	listed := len(resp.Schedules)
	resp.Schedules = visible(ctx, c, resp.Schedules, func(s *queueapi.ScheduleInfo) access.Action {
		return access.OnTopic(kmsg.ACLOperationRead, s.Topic)
	})
	resp.Omits = len(resp.Schedules) < listed
	bytes := 0
	for _, j := range resp.Jobs {
		bytes += recordbatch.RecordSizeMax(j.Key, j.Value, j.Headers)
	}
	for _, s := range resp.Schedules {
		bytes += recordbatch.RecordSizeMax(s.Key, s.Value, s.Headers)
	}
	c.charge(access.ConsumerBytes, float64(bytes), maxWait)
	return resp, err
}

// authorizeCopy implements queueapi.Authorize. Its error names no topic that the client may not describe.
func (c *conn) authorizeCopy(ctx context.Context, read, write []string) error {
	if err := c.authorizeQueueTopics(ctx, slices.Concat(read, write)); err != nil {
		return err
	}
	if err := cmp.Or(c.authorizeTopics(ctx, kmsg.ACLOperationRead, len(read), func(i int) string { return read[i] })...); err != nil {
		return err
	}
	return cmp.Or(c.authorizeTopics(ctx, kmsg.ACLOperationWrite, len(write), func(i int) string { return write[i] })...)
}
