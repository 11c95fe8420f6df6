package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The limits of an Exchange, and the size of a page of jobs or schedules.
const (
	jobsMax, jobsBytesMax = 4096, 512 << 10
	listingBytes          = 4 << 20
)

func (s *Server) handleQueues() {
	onPartition(s, protocol.Exchange, aclRead, (*call).exchange)
	onPartition(s, protocol.HasShare, aclRead, func(c *call, p *catalog.Partition, group string) (bool, error) {
		leader, err := c.share(p, group)
		if err != nil {
			return false, err
		}
		info, err := leader.Describe(c.Ctx)
		return info.Exists, err
	})
	handle(s, protocol.AddWorker, func(c *call, group *string) (none, error) {
		err := cmp.Or(c.needQueue(aclRead, *group), c.Stand())
		if err == nil {
			c.Keep(true, c.Workers.AddRemote(*group, func(job queueapi.JobID) { c.events.cancelJob(*group, job) }))
		}
		return none{}, err
	})
	handle(s, protocol.AttachTopic, func(c *call, q *protocol.QueueTopic) (none, error) {
		if err := cmp.Or(c.needQueue(aclRead, q.Group), c.needTopic(aclRead, q.Topic), catalog.RejectInternal(q.Topic, "cannot be a queue")); err != nil {
			return none{}, err
		}
		return none{}, c.Operator.AttachTopic(c.Ctx, q.Group, q.Topic)
	})
	handle(s, protocol.QueueSettings, func(c *call, group *string) (effective map[string]string, err error) {
		if err = c.needQueue(aclDescribe, *group); err == nil {
			effective, _, err = c.Operator.Queues.Settings(c.Ctx, *group)
		}
		return effective, err
	})
	handle(s, protocol.AlterQueue, func(c *call, q *protocol.GroupConfig) (none, error) {
		return none{}, c.alterQueue(q.Group, q.Properties)
	})
	handle(s, protocol.ListQueues, func(c *call, _ *none) ([]string, error) {
		all, err := c.Operator.ListQueues(c.Ctx)
		if !c.Conn.Allows(c.Ctx, access.OnCluster(aclDescribe)) {
			all = slices.DeleteFunc(all, c.hidesGroup)
		}
		return all, err
	})
	handle(s, protocol.DescribeQueue, (*call).describeQueue)
	handle(s, protocol.Redrive, (*call).redrive)
	handle(s, protocol.OperateQueue, (*call).operateQueue)
	handle(s, protocol.QueryQueue, func(c *call, q *queueapi.Request) (none queueapi.Response, _ error) {
		if !protocol.IsListing(q) { // it could run twice
			return none, malformed("request is not a listing")
		}
		return c.operateQueue(q)
	})
}

func (c *call) needQueue(acl kmsg.ACLOperation, group string) error {
	return c.needGroup(acl, group)
}

func (c *call) share(p *catalog.Partition, group string) (sharetype.Leader, error) {
	if err := cmp.Or(c.needQueue(aclRead, group), catalog.RejectInternal(p.Topic.Name, "cannot be a queue")); err != nil {
		return nil, err
	}
	return c.Engine.Share(p.At, group)
}

// checkAcks rejects the values that no worker sends.
func checkAcks(acks []queue.Ack) error {
	for _, a := range acks {
		if a.First < 0 || a.Last < a.First || a.Lock < 0 || a.Type < queue.Accept || a.Type > queue.Lose {
			return malformed("invalid acknowledgement of offsets %d to %d", a.First, a.Last)
		}
	}
	return nil
}

func (c *call) exchange(p *catalog.Partition, q protocol.ExchangeRequest) (none sharetype.Result, _ error) {
	r, events, signal := q.Request, c.events, q.Signal
	leader, err := c.share(p, q.Group)
	if err = cmp.Or(err, checkAcks(r.Acks)); err != nil {
		return none, err
	}
	if r.Leave != 0 && r.Leave != queue.Return || r.MaxRecords < 0 || r.MaxBytes < 1 || r.NextLock < 0 {
		return none, malformed("invalid request for jobs")
	}
	r.Presence.Reclaims = strings.HasPrefix(r.Member.ID, sharetype.ReclaimingPrefix)
	r.Member, r.Independent, r.Notify = c.worker(r.Member.ID), true, func() { events.signal(signal) }
	r.MaxRecords, r.MaxBytes = min(r.MaxRecords, jobsMax), min(r.MaxBytes, jobsBytesMax)
	// The worker's renewals wait for this call, so it gets no jobs rather than wait long for its quota.
	throttled := false
	if r.MaxRecords > 0 {
		brief, cancel := context.WithTimeout(c.Ctx, 250*time.Millisecond)
		defer cancel()
		throttled = cmp.Or(c.Conn.Throttle(brief, access.ConsumerBytes), c.Conn.Throttle(brief, access.RequestTime)) != nil
		if throttled {
			r.MaxRecords = 0
		} else if err := c.Reserve(r.MaxBytes); err != nil {
			return none, err
		}
	}
	res, err := leader.Exchange(c.Ctx, r)
	if err == nil {
		c.holders.noteExchange(p, q.Group, &r, &res)
	}
	size := 0
	for i := range res.Deliveries {
		size += res.Deliveries[i].Size()
	}
	c.Conn.Charge(access.ConsumerBytes, float64(size))
	res.More = res.More || throttled
	return res, err
}

// alterQueue needs only the ACL of a worker if it stores nothing. A new queue's defaults hold records back from retention
// and copy them to a topic, so they need the same ACLs as a change.
func (c *call) alterQueue(group string, changes map[string]string) error {
	if err := c.needQueue(aclDescribe, group); err != nil {
		return err
	}
	effective, defaults, err := c.Operator.Queues.Settings(c.Ctx, group)
	if err != nil {
		return err
	}
	known := new(queueadmin.Config).Properties()
	for name := range changes {
		if _, ok := known[name]; !ok {
			return &engine.ConfigError{Property: name, Value: changes[name], Rule: "is not a setting of the server's queues"}
		}
	}
	stored := make(map[string]string)
	maps.Copy(stored, defaults)
	maps.Copy(stored, changes)
	maps.Copy(effective, changes)
	if len(stored) == 0 {
		err = c.needGroup(aclRead, group)
	} else if err = denied(c.Conn.AuthorizeGroupConfig(c.Ctx, group, stored)); err != nil && len(changes) == 0 {
		err = fmt.Errorf("creating queue %q: %w", group, err)
	}
	if err = cmp.Or(err, new(queueadmin.ParseConfig(effective)).Validate(changes)); err != nil {
		return err
	}
	return c.Operator.Queues.Store(c.Ctx, group, defaults, changes)
}

func (c *call) describeQueue(group *string) (*queueadmin.Info, error) {
	if err := c.needQueue(aclDescribe, *group); err != nil {
		return nil, err
	}
	info, err := c.Operator.DescribeQueue(c.Ctx, *group)
	if slices.ContainsFunc(info.Partitions, func(p queueadmin.PartitionInfo) bool { return c.hidesTopic(p.Topic) }) {
		return nil, errHiddenTopics
	}
	if topic := info.Config.DeadLetterTopic; topic != "" && c.hidesTopic(topic) {
		info.DeadLetters = -1
	}
	return &info, err
}

func (c *call) redrive(group *string) (sent int, err error) {
	if err := c.needQueue(aclRead, *group); err != nil {
		return 0, err
	}
	if err := cmp.Or(c.Conn.Throttle(c.Ctx, access.ProducerBytes), c.Reserve(listingBytes)); err != nil {
		return 0, err
	}
	err = c.Conn.OnBehalf(c.Ctx, func(ctx context.Context, authorize queueapi.Authorize) (err error) {
		sent, err = c.Operator.DeadLetters.Redrive(ctx, *group, func(from string, to []string) error { return authorize([]string{from}, to) })
		return err
	})
	return sent, err
}

func (c *call) operateQueue(q *queueapi.Request) (none queueapi.Response, _ error) {
	quota := access.ProducerBytes
	if protocol.IsListing(q) {
		quota = access.ConsumerBytes
	}
	if err := cmp.Or(c.Conn.Throttle(c.Ctx, quota), c.Reserve(listingBytes)); err != nil { // a change reads jobs too
		return none, err
	}
	return c.Conn.OperateQueue(c.Ctx, q, c.Operator.ServeQueue)
}
