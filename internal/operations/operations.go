// Package operations has the administrative calls that run where the data is, whoever makes them: the program, a Kafka
// client or a dialed Log. It has no state and no goroutines.
package operations

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/table/aggregate"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/maintenance"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Operator serves those calls. [Local] runs them, and a dialed Log forwards them. The root package documents their results.
type Operator interface {
	// The caller of these methods registers the call with the Log, and validates the group's name.
	OperateQueue(ctx context.Context, req *queueapi.Request) (queueapi.Response, error)
	ListQueues(ctx context.Context) ([]string, error)
	DescribeQueue(ctx context.Context, group string) (queueadmin.Info, error)
	Redrive(ctx context.Context, group string) (sent int, err error)
	worker.Registry

	DeleteRecords(ctx context.Context, p *catalog.Partition, before base.Offset) error
	Retain(ctx context.Context, t *catalog.Topic) (engine.Retained, error)
	Compact(ctx context.Context, t *catalog.Topic) (engine.Compacted, error)
	PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error)

	// AggregateNotice is table.Options.Notice. A client needs no ACLs for the topics and the group that it looks at.
	AggregateNotice(ctx context.Context, rows *catalog.Topic) (string, error)
	DeleteAggregateTable(ctx context.Context, t *catalog.Topic) error
}

// Local is the Operator of the Log that has the directory.
type Local struct {
	Topics      *catalog.Admin
	Calls       *calls.Gate
	Engine      engine.Maintenance
	Maintenance *maintenance.Manager
	Remote      *remote.Service
	Queues      *queueadmin.Admin
	Jobs        *jobadmin.Admin
	DeadLetters *deadletter.Mover
	Schedules   *schedule.Service
	Aggregates  func() aggregate.Env
}

var _ Operator = (*Local)(nil)

// ErrUnknownOperation is returned for a request of a later version.
var ErrUnknownOperation = fmt.Errorf("this version does not support the operation%.0w", errors.ErrUnsupported)

// OperateQueue implements Operator.
func (l *Local) OperateQueue(ctx context.Context, req *queueapi.Request) (queueapi.Response, error) {
	return l.operateQueue(ctx, req, queueapi.AllowAll)
}

// ServeQueue is OperateQueue for the client of a listener. It registers the call itself.
func (l *Local) ServeQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (none queueapi.Response, err error) {
	switch req.Op {
	case queueapi.ListSchedules, queueapi.SetSchedule, queueapi.DeleteSchedule:
		err = l.Calls.Begin(ctx)
	default:
		err = queueadmin.Begin(ctx, l.Calls, req.Group)
	}
	if err != nil {
		return none, err
	}
	defer l.Calls.End()
	if req.Op == queueapi.SetSchedule {
		if err := authorize(nil, []string{req.Schedule.Topic}); err != nil {
			return none, err
		}
		if err := catalog.RejectInternal(req.Schedule.Topic, "cannot be produced to"); err != nil {
			return none, err
		}
		if _, err := l.Topics.Lookup(ctx, req.Schedule.Topic); err != nil { // the client may lack the ACL to create it
			return none, err
		}
	}
	return l.operateQueue(ctx, req, authorize)
}

func (l *Local) operateQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (resp queueapi.Response, err error) {
	switch req.Op {
	case queueapi.ListJobs:
		resp, err = l.Jobs.List(ctx, req, authorize)
	case queueapi.RunJob, queueapi.RescheduleJob, queueapi.CancelJob:
		resp.State, err = l.Jobs.Act(ctx, req, authorize)
	case queueapi.RunJobs, queueapi.CancelJobs:
		resp, err = l.Jobs.Change(ctx, req, authorize)
	case queueapi.DeleteQueue:
		err = l.Queues.Delete(ctx, req.Group)
	case queueapi.DetachTopic:
		if err = authorize([]string{req.Topic}, nil); err == nil {
			err = l.Queues.Detach(ctx, req.Group, req.Topic)
		}
	case queueapi.ListSchedules:
		resp.Schedules, resp.Next, err = l.Schedules.List(ctx, req.Page)
	case queueapi.SetSchedule:
		err = l.Schedules.Set(ctx, &req.Schedule, authorize)
	case queueapi.DeleteSchedule:
		err = l.Schedules.Delete(ctx, req.Schedule.Name, authorize)
	default:
		err = fmt.Errorf("%w %s", ErrUnknownOperation, base.QuoteShort(string(req.Op)))
	}
	return resp, err
}

// ListQueues implements Operator.
func (l *Local) ListQueues(ctx context.Context) ([]string, error) { return l.Queues.List(ctx) }

// DescribeQueue implements Operator.
func (l *Local) DescribeQueue(ctx context.Context, group string) (queueadmin.Info, error) {
	return l.Queues.Describe(ctx, group)
}

// Redrive implements Operator.
func (l *Local) Redrive(ctx context.Context, group string) (int, error) {
	return l.DeadLetters.Redrive(ctx, group, func(string, []string) error { return nil })
}

// AlterQueue implements worker.Registry.
func (l *Local) AlterQueue(ctx context.Context, group string, alter func(*queueadmin.Config)) error {
	return l.Queues.Alter(ctx, group, alter)
}

// AttachTopic implements worker.Registry.
func (l *Local) AttachTopic(ctx context.Context, group, topic string) error {
	return l.Queues.Register(ctx, group, topic)
}

// Announce implements worker.Registry. The engine asks this Log's workers directly.
func (l *Local) Announce(context.Context, string) (withdraw func(), _ error) { return func() {}, nil }

// DeleteRecords implements Operator.
func (l *Local) DeleteRecords(ctx context.Context, p *catalog.Partition, before base.Offset) error {
	return l.Maintenance.DeleteRecords(ctx, p, before)
}

// Retain implements Operator.
func (l *Local) Retain(ctx context.Context, t *catalog.Topic) (engine.Retained, error) {
	return detach.Get(ctx, l.Calls.Offload, t.ID, func() (engine.Retained, error) {
		r, err := l.Maintenance.Retain(ctx, t)
		if err == nil {
			err = l.Remote.Tier(ctx, t)
		}
		return r, err
	})
}

// Compact implements Operator.
func (l *Local) Compact(ctx context.Context, t *catalog.Topic) (engine.Compacted, error) {
	return l.Maintenance.Compact(ctx, t)
}

// PollErasure implements Operator.
func (l *Local) PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error) {
	return l.Engine.PollErasure(ctx, id)
}

// AggregateNotice implements Operator.
func (l *Local) AggregateNotice(ctx context.Context, rows *catalog.Topic) (string, error) {
	return aggregate.Notice(ctx, l.Aggregates(), rows)
}

// DeleteAggregateTable implements Operator.
func (l *Local) DeleteAggregateTable(ctx context.Context, t *catalog.Topic) error {
	return aggregate.DeleteTable(ctx, l.Aggregates(), t)
}
