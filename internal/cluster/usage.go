package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// The controller periodically asks every node for its free space and the sizes of its replicas. Each request
// carries the result of the previous survey, so that any node can plan with it, and the next controller
// continues its history.

// surveyHeartbeats is the time between surveys, in heartbeat intervals.
const surveyHeartbeats = 5

// spaceRequest asks a node for a raftmeta.UsageReport on its replicas of Shards.
type spaceRequest struct {
	Shards []base.ShardID `json:"shards"`
	// Usage is the result of the last survey, if any. Older versions ignore it.
	Usage *raftmeta.Usage `json:"usage,omitempty"`
}

// survey is the result of a survey, and when this node learned it.
type survey struct {
	usage *raftmeta.Usage
	at    time.Time
}

func (c *Node) surveyInterval() time.Duration { return surveyHeartbeats * c.cfg.HeartbeatInterval }

// usage returns the result of the last survey, or nil if three in a row are missing, as without a
// quorum or under a controller of an older version.
func (c *Node) usage() *raftmeta.Usage {
	if s := c.surveyed.Load(); s != nil && c.clock.Now().Sub(s.at) < 3*(c.surveyInterval()+callTimeout) {
		return s.usage
	}
	return nil
}

// forPlanning adds the other inputs of plans to img.
func (c *Node) forPlanning(img *raftmeta.Image) *raftmeta.Image {
	if c.cfg.ShardsPerFactor == img.Settings().ShardsPerFactor {
		img = img.WithFixedShards()
	}
	if c.cfg.DisableBalancing {
		img = img.WithoutBalancing()
	}
	usage := c.usage()
	if usage == nil {
		usage = new(raftmeta.Usage) // balancing by count in the meantime would undo the balance of bytes
	}
	return img.WithUsage(usage)
}

// surveyUsage surveys the nodes while this node is the controller. It is separate from controller.run,
// so that a slow node does not delay fencing.
func (c *Node) surveyUsage() {
	timer := c.clock.NewTimer(c.surveyInterval())
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-c.ctx.Done():
			return
		}
		if c.metaShard().IsLeader() {
			c.surveyOnce(c.ctx)
		}
		timer.Reset(c.surveyInterval())
	}
}

func (c *Node) surveyOnce(ctx context.Context) {
	img := c.machine.Image()
	req := spaceRequest{Usage: c.usage()}
	for s := range img.Shards() {
		if s.Kind != raftmeta.ShardMetadata {
			req.Shards = append(req.Shards, s.ID)
		}
	}
	reports, err := c.askSpace(ctx, img, req)
	if err != nil && ctx.Err() == nil {
		c.logger.Debug("usage survey incomplete", "err", err)
	}
	now := c.clock.Now()
	last := c.surveyed.Load()
	if last == nil {
		last = &survey{at: now}
	}
	c.surveyed.Store(&survey{last.usage.Next(img, reports, max(0, now.Sub(last.at))), now})
}

// askSpace returns the reports of the live nodes, and an error for those that gave none.
func (c *Node) askSpace(ctx context.Context, img *raftmeta.Image, req spaceRequest) (map[base.NodeID]raftmeta.UsageReport, error) {
	reports := make(map[base.NodeID]raftmeta.UsageReport)
	var errs []error
	var mu sync.Mutex
	var all sync.WaitGroup
	for b := range img.Brokers() {
		if !b.Live() {
			continue
		}
		all.Go(func() {
			var report raftmeta.UsageReport
			var err error
			if b.ID == c.self {
				report = c.measure(req.Shards)
			} else {
				report, err = callJSON[raftmeta.UsageReport](ctx, c.transport, b.RaftAddr, callSpace, req)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, fmt.Errorf("node %d did not report its free space: %w", b.ID, err))
			} else {
				reports[b.ID] = report
			}
		})
	}
	all.Wait()
	return reports, errors.Join(errs...)
}

func (c *Node) serveSpace(_ context.Context, req spaceRequest) (raftmeta.UsageReport, error) {
	if req.Usage != nil {
		c.surveyed.Store(&survey{req.Usage, c.clock.Now()})
	}
	return c.measure(req.Shards), nil
}

// measure reports this node's free space and its replicas of shards. It omits the replicas whose size
// is unknown, because they cannot be read or a Raft snapshot is replacing them.
func (c *Node) measure(shards []base.ShardID) raftmeta.UsageReport {
	report := raftmeta.UsageReport{Free: c.node.Room(), Bytes: make(map[base.ShardID]int64)}
	for _, id := range shards {
		if c.shards.get(id) == nil {
			c.faults.End(unmeasured(id))
			continue
		}
		switch n, err := c.store.ShardBytes(id); {
		case err == nil:
			report.Bytes[id] = n
			c.faults.End(unmeasured(id))
		case !errors.Is(err, store.ErrShardImporting) && c.ctx.Err() == nil:
			c.faults.Begin(slog.LevelWarn, unmeasured(id), "", err, "cannot measure the size of a replica", "shard", id)
		}
	}
	return report
}

// unmeasured is the key of a replica's fault. Each has its own, because a request may name only some
// shards.
type unmeasured base.ShardID
