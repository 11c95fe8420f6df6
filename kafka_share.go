package leat

import (
	"context"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/groupconfig"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queueconfig"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/kafka"
)

// The methods in this file are the optional part of kafka.Backend for share groups.

func (b *kafkaBackend) ShareGroups() bool { return b.log.queues.CheckQueues() == nil }

func (b *kafkaBackend) ShareConfig(group string) (c share.Config, renewable bool, err error) {
	if err := public(catalog.ValidateGroupID(group)); err != nil {
		return c, false, err
	}
	c, _ = queueconfig.ForShare(b.log.configs, group)
	renew := b.log.configs.Configured(groupconfig.Resource(group))[properties.ShareRenew]
	return c, properties.Group(properties.ShareRenew).Normal(renew) != "false", nil
}

func (b *kafkaBackend) ShareTopics(ctx context.Context, group string) ([]string, error) {
	if err := b.log.begin(ctx); err != nil {
		return nil, err
	}
	defer b.log.end()
	c, err := b.log.groups.Service(ctx, false)
	if c == nil || err != nil {
		return nil, err
	}
	return c.ShareTopics(ctx, group)
}

func (b *kafkaBackend) ExchangeShare(ctx context.Context, t kafka.Topic, partition int32, group string, r share.Request) (share.Result, error) {
	p, err := t.(kafkaTopic).Partition(partition)
	if err != nil {
		return share.Result{}, err
	}
	if err := b.log.begin(ctx); err != nil {
		return share.Result{}, err
	}
	defer b.log.end()
	leader, err := b.log.queues.Share(p.entry.At, group)
	if err != nil {
		return share.Result{}, err
	}
	r.Direct = true
	return leader.Exchange(ctx, r)
}

// ExportShares serves a backup's request for queue state.
func (b *kafkaBackend) ExportShares(ctx context.Context, req share.ExportRequest) (share.ExportResponse, error) {
	if err := b.log.begin(ctx); err != nil {
		return share.ExportResponse{}, err
	}
	defer b.log.end()
	return b.log.queues.ExportShares(ctx, req)
}
