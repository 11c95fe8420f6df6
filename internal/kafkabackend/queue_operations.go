package kafkabackend

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queueadmin"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/kafka"
)

// OperateQueue is the optional part of kafka.Backend for package queueapi.
func (b *backend) OperateQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (resp queueapi.Response, err error) {
	switch req.Op {
	case queueapi.ListSchedules, queueapi.SetSchedule, queueapi.DeleteSchedule:
		err = b.o.Calls.Begin(ctx)
	default:
		err = queueadmin.Begin(ctx, b.o.Calls, b.o.Engine, req.Group)
	}
	if err != nil {
		return resp, err
	}
	defer b.o.Calls.End()
	switch req.Op {
	case queueapi.ListJobs:
		return b.o.Jobs.List(ctx, req, authorize)
	case queueapi.RunJob, queueapi.RescheduleJob, queueapi.CancelJob:
		resp.State, err = b.o.Jobs.Act(ctx, req, authorize)
	case queueapi.RunJobs, queueapi.CancelJobs:
		resp, err = b.o.Jobs.Change(ctx, req, authorize)
	case queueapi.DeleteQueue:
		err = b.o.Queues.Delete(ctx, req.Group)
	case queueapi.DetachTopic:
		if err = authorize([]string{req.Topic}, nil); err == nil {
			err = b.o.Queues.Detach(ctx, req.Group, req.Topic)
		}
	case queueapi.ListSchedules:
		resp.Schedules, resp.Next, err = b.o.Schedules.List(ctx, req.Page)
	case queueapi.SetSchedule:
		if err = authorize(nil, []string{req.Schedule.Topic}); err == nil {
			_, err = b.o.Admin.Lookup(ctx, req.Schedule.Topic) // the client may lack the ACL to create it
		}
		if err == nil {
			err = b.o.Schedules.Set(ctx, &req.Schedule, authorize)
		}
	case queueapi.DeleteSchedule:
		err = b.o.Schedules.Delete(ctx, req.Schedule.Name, authorize)
	default:
		err = &kafka.Error{Code: kafka.InvalidRequest, Text: "this version does not support the operation " + base.QuoteShort(string(req.Op))}
	}
	if errors.Is(err, engine.ErrOutcomeUnknown) { // the code of its cause may stand for a rejection
		err = &kafka.Error{Code: kafka.RequestTimedOut, Text: err.Error()}
	}
	return resp, err
}
