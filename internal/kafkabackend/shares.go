package kafkabackend

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

// The methods in this file are the optional part of kafka.Backend for share groups.

func (b *backend) ShareConfig(group string) (c sharetype.Config, renewable bool, err error) {
	if err := catalog.ValidateGroupID(group); err != nil {
		return c, false, err
	}
	c, _ = queueadmin.ShareConfig(b.o.Engine, group)
	renew := b.o.Engine.Configured(groupconfig.Resource(group))[properties.ShareRenew]
	return c, properties.Group(properties.ShareRenew).Normal(renew) != "false", nil
}

func (b *backend) ShareTopics(ctx context.Context, group string) ([]string, error) {
	if err := b.o.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer b.o.Calls.End()
	c, err := b.o.Groups.Service(ctx, false)
	if c == nil || err != nil {
		return nil, err
	}
	return c.ShareTopics(ctx, group)
}

func (b *backend) ExchangeShare(ctx context.Context, t kafka.Topic, partition int32, group string, r sharetype.Request) (sharetype.Result, error) {
	p, err := t.(topic).entry.Partition(partition)
	if err != nil {
		return sharetype.Result{}, err
	}
	if err := b.o.Calls.Begin(ctx); err != nil {
		return sharetype.Result{}, err
	}
	defer b.o.Calls.End()
	leader, err := b.o.Engine.Share(p.At, group)
	if err != nil {
		return sharetype.Result{}, err
	}
	r.Direct = true
	return leader.Exchange(ctx, r)
}

// ExportShares serves a backup's request for queue state.
func (b *backend) ExportShares(ctx context.Context, req sharetype.ExportRequest) (sharetype.ExportResponse, error) {
	if err := b.o.Calls.Begin(ctx); err != nil {
		return sharetype.ExportResponse{}, err
	}
	defer b.o.Calls.End()
	return b.o.Engine.ExportShares(ctx, req)
}

// Redrive serves leat's extension of AlterShareGroupOffsets.
func (b *backend) Redrive(ctx context.Context, group string, authorize func(from string, to []string) error) (int, error) {
	if err := queueadmin.Begin(ctx, b.o.Calls, group); err != nil {
		return 0, err
	}
	defer b.o.Calls.End()
	return b.o.DeadLetters.Redrive(ctx, group, authorize)
}

func (b *backend) CreatesDeadLetterTopic(group, topic string) bool {
	return b.o.DeadLetters.CreatesTopic(group, topic)
}

func (b *backend) AdoptedDeadLetterTopic(ctx context.Context, group string) (string, error) {
	if b.o.Admin.Catalog.Topic(queueadmin.DefaultDeadLetterTopic(group)) == nil {
		return "", nil
	}
	_, defaults, err := b.o.Queues.Settings(ctx, group)
	return defaults[properties.DeadLetterTopic], err
}

// deadLetters implements coordapi.Server.DeadLetters.
func (b *backend) deadLetters(ctx context.Context, group string) (wire.DeadLetters, error) {
	if err := queueadmin.Begin(ctx, b.o.Calls, group); err != nil {
		return wire.DeadLetters{}, err
	}
	defer b.o.Calls.End()
	var workers int
	var counting sync.WaitGroup
	counting.Go(func() { workers = b.o.Queues.Workers(ctx, group) })
	dead, err := b.o.Queues.DeadLetters(ctx, group)
	counting.Wait()
	if workers >= 0 {
		dead.Workers = &workers
	}
	dead.Paused = queueadmin.ReadConfig(b.o.Engine, group).Paused
	return dead, err
}
