package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// NewWorkerID implements engine.WorkerQueues.
func (c *Client) NewWorkerID() string { return sharetype.ReclaimingPrefix + rand.Text() }

// Sickness implements engine.WorkerQueues. A dialed Log leaves a sick node instead.
func (c *Client) Sickness() (sick, hung bool, changed <-chan struct{}) { return false, false, nil }

// Share implements engine.WorkerQueues.
func (c *Client) Share(p engine.Partition, group string) (sharetype.Leader, error) {
	return leader{p.(*partition), group, c.lastID.Add(1), new(atomic.Int64)}, nil
}

// leader implements sharetype.Leader for one worker.
type leader struct {
	in     *partition
	group  string
	signal uint64
	// fetchBytes adapts to the connection, so that the locks of jobs do not expire on their way.
	fetchBytes *atomic.Int64
}

// Exchange implements sharetype.Leader.
func (l leader) Exchange(ctx context.Context, r sharetype.Request) (res sharetype.Result, err error) {
	c := l.in.c
	c.signals.set(l.signal, r.Notify)
	if r.Leave != 0 {
		c.signals.set(l.signal, nil)
	}
	size := max(int(l.fetchBytes.Load()), fetchBytesMin)
	r.MaxBytes = min(r.MaxBytes, size)
	for err = session.ErrNotSent; session.Ended(err); {
		var p pending[sharetype.Result]
		p, err = start(ctx, c, protocol.Exchange, 0, at(l.in, protocol.ExchangeRequest{Group: l.group, Request: r, Signal: l.signal}))
		if err == nil {
			res, err = p.wait(ctx)
			if err == nil {
				l.fetchBytes.Store(int64(nextFetchBytes(size, p.Call)))
			}
		}
	}
	if errors.Is(err, context.Canceled) { // a Log that gives up on its server also ends ctx
		err = cmp.Or(c.Err(), err)
	}
	return res, c.explain(ctx, err, l.in)
}

// Describe sets only Info.Exists.
func (l leader) Describe(ctx context.Context) (info sharetype.Info, err error) {
	info.Exists, err = callAt(ctx, l.in, protocol.HasShare, l.group)
	return info, err
}

// Announce implements worker.Registry. It announces the worker again in each session.
func (c *Client) Announce(ctx context.Context, group string) (withdraw func(), _ error) {
	first, _, err := keep(ctx, c, protocol.AddWorker, group)
	if err != nil {
		return nil, err
	}
	var held atomic.Pointer[session.Call]
	held.Store(first)
	ctx, cancel := context.WithCancel(c.ctx)
	c.repeat(ctx, "worker", func(ctx context.Context) error {
		if changed := c.link.Changed(); c.link.Epoch() == held.Load().Epoch {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			return nil
		}
		next, _, err := keep(ctx, c, protocol.AddWorker, group)
		if err == nil {
			held.Store(next)
			if ctx.Err() != nil { // withdraw may have canceled the previous one
				next.Cancel()
			}
		}
		return err
	})
	return func() {
		cancel()
		held.Load().Cancel()
		// After any round trip, the server has removed the worker. Otherwise the end of the session does.
		if c.State().Down != nil {
			return
		}
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		_ = c.readTime(ctx)
	}, nil
}

// AttachTopic implements worker.Registry.
func (c *Client) AttachTopic(ctx context.Context, group, topic string) error {
	_, err := call(engine.Persistent(ctx), c, protocol.AttachTopic, protocol.QueueTopic{Group: group, Topic: topic})
	return err
}

// AlterQueue implements worker.Registry.
func (c *Client) AlterQueue(ctx context.Context, group string, alter func(*queueadmin.Config)) error {
	q := protocol.GroupConfig{Group: group}
	if alter != nil {
		effective, err := call(ctx, c, protocol.QueueSettings, group)
		if err == nil {
			q.Properties, err = queueadmin.ConfigChanges(queueadmin.ParseConfig(effective), alter)
		}
		if err != nil {
			return err
		}
	}
	_, err := call(ctx, c, protocol.AlterQueue, q)
	return c.changed(ctx, err)
}

// ListQueues implements operations.Operator.
func (c *Client) ListQueues(ctx context.Context) ([]string, error) {
	return call(ctx, c, protocol.ListQueues, none{})
}

// DescribeQueue implements operations.Operator.
func (c *Client) DescribeQueue(ctx context.Context, group string) (queueadmin.Info, error) {
	info, err := call(ctx, c, protocol.DescribeQueue, group)
	if info == nil {
		return queueadmin.UnknownInfo(), err
	}
	return *info, err
}

// Redrive implements operations.Operator.
func (c *Client) Redrive(ctx context.Context, group string) (int, error) {
	return call(ctx, c, protocol.Redrive, group)
}

// OperateQueue implements operations.Operator.
func (c *Client) OperateQueue(ctx context.Context, req *queueapi.Request) (queueapi.Response, error) {
	if protocol.IsListing(req) {
		return call(ctx, c, protocol.QueryQueue, *req)
	}
	resp, err := call(ctx, c, protocol.OperateQueue, *req)
	if req.Op == queueapi.SetSchedule && errors.Is(err, engine.ErrUnknownTopic) && c.Server().AutoCreate {
		if _, err = call(ctx, c, protocol.CreateTopic, protocol.NewTopic{Name: req.Schedule.Topic}); err == nil || errors.Is(err, engine.ErrTopicExists) {
			resp, err = call(ctx, c, protocol.OperateQueue, *req)
		}
	}
	resp.Totals.Uncertain = resp.Totals.Uncertain || errors.Is(err, engine.ErrOutcomeUnknown)
	return resp, err
}
