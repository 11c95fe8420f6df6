package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/wire"
)

// pinQueues takes the snapshots of queue state for one round.
func (s *backupSource) pinQueues(ctx context.Context, topics []*backup.Topic) error {
	s.queuesHidden.Store(false)
	err := s.queues.Pin(ctx, topics, s.leader)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return fmt.Errorf("backup of queues requires the read ACL on their groups (leat acl allow USER read 'group:*'): %w", err)
	}
	return err
}

// leader returns the last known leader of a partition, or -1.
func (s *backupSource) leader(t *backup.Topic, partition int32) int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if node, ok := s.leaders[base.TopicPartition{Topic: t.Name, Partition: partition}]; ok {
		return node
	}
	return -1
}

// exportShares sends one request for queue state. For a broker that does not expose any, it sets
// queuesHidden and returns an empty response.
func (s *backupSource) exportShares(ctx context.Context, node int32, export share.ExportRequest) (result share.ExportResponse, err error) {
	if node < 0 {
		return result, kerr.LeaderNotAvailable
	}
	message, err := json.Marshal(export)
	if err != nil {
		return result, err
	}
	ctx, cancel := s.a.withTimeout(ctx)
	defer cancel()
	req, broker := kmsg.NewPtrDescribeShareGroupOffsetsRequest(), s.client.Broker(int(node))
	wire.SetShareExport(&req.UnknownTags, message)
	resp, err := req.RequestWith(ctx, broker)
	if err != nil && !admin.LacksAPI(ctx, broker, kmsg.DescribeShareGroupOffsets) {
		return result, err
	}
	if err == nil {
		if message, ok := wire.ShareExport(&resp.UnknownTags); ok {
			err := json.Unmarshal(message, &result)
			return result, err
		}
		for _, g := range resp.Groups {
			if err := kerr.ErrorForCode(g.ErrorCode); err != nil {
				return result, annotate(err, wire.String(g.ErrorMessage), "broker %d", node)
			}
		}
	}
	s.queuesHidden.Store(true)
	return result, nil
}

// hiddenQueues returns an error that names the share groups whose state the backup lacks, if there are any.
func (s *backupSource) hiddenQueues(ctx context.Context) error {
	if !s.queuesHidden.Load() {
		return nil
	}
	names, err := queueNames(ctx, s.client)
	if err != nil || len(names) == 0 {
		return err
	}
	return unsupported([]error{fmt.Errorf("the brokers do not expose which records are acknowledged in %s", strings.Join(names, ", "))})
}
