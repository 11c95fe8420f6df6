package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/placement"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

// The controller periodically asks every node for its free space and the sizes of its replicas. Each request
// carries the result of the previous survey, so that any node can plan with it, and the next controller
// continues its history.

// Surveyor runs those surveys, and responds to them.
type Surveyor struct {
	core   *core.Core
	health *health.Monitor
	tasks  core.Tasks

	surveyed atomic.Pointer[survey]
}

// NewSurveyor returns a Surveyor, and registers the calls that it serves.
func NewSurveyor(c *core.Core, health *health.Monitor) *Surveyor {
	sv := &Surveyor{core: c, health: health}
	c.Handle(rpc.KindSpace, rpc.ToMembersOnceServing, rpc.JSONHandler(sv.serveSpace))
	return sv
}

// Start starts surveying whenever this node is the controller.
func (sv *Surveyor) Start() { sv.tasks.Go(sv.surveyUsage) }

// Wait waits for the goroutines of sv, which end once the core is canceled.
func (sv *Surveyor) Wait() { sv.tasks.Wait() }

// surveyHeartbeats is the time between surveys, in heartbeat intervals.
const surveyHeartbeats = 5

// spaceRequest asks a node for a raftmeta.UsageReport on its replicas of Shards.
type spaceRequest struct {
	Shards []base.ShardID `json:"shards"`
	// Usage is the result of the last survey, if any.
	Usage *raftmeta.Usage `json:"usage,omitempty"`
}

// survey is the result of a survey, and when this node learned it.
type survey struct {
	usage *raftmeta.Usage
	at    time.Time
}

func (sv *Surveyor) surveyInterval() time.Duration {
	return surveyHeartbeats * sv.core.Config.HeartbeatInterval
}

// Usage returns the result of the last survey, or nil if three in a row are missing, as without a
// quorum.
func (sv *Surveyor) Usage() *raftmeta.Usage {
	if s := sv.surveyed.Load(); s != nil && sv.core.Clock.Now().Sub(s.at) < 3*(sv.surveyInterval()+rpc.Timeout) {
		return s.usage
	}
	return nil
}

// ForPlanning adds the other inputs of plans to img.
func (sv *Surveyor) ForPlanning(img *raftmeta.Image) *raftmeta.Image {
	if sv.core.Config.ShardsPerFactor == img.Settings().ShardsPerFactor {
		img = img.WithFixedShards()
	}
	if sv.core.Config.DisableBalancing {
		img = img.WithoutBalancing()
	}
	usage := sv.Usage()
	if usage == nil {
		usage = new(raftmeta.Usage) // balancing by count in the meantime would undo the balance of bytes
	}
	for _, node := range sv.core.Eligibility.Table().Unable(eligibility.Replicate) {
		usage = usage.Next(img, map[base.NodeID]raftmeta.UsageReport{node: {Free: placement.HungDisk}}, 0)
	}
	return img.WithUsage(usage)
}

// surveyUsage surveys the nodes while this node is the controller. It is separate from Controller.run,
// so that a slow node does not delay fencing.
func (sv *Surveyor) surveyUsage() {
	timer := sv.core.Clock.NewTimer(sv.surveyInterval())
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-sv.core.Ctx.Done():
			return
		}
		if sv.core.MetaShard().IsLeader() {
			sv.surveyOnce(sv.core.Ctx)
		}
		timer.Reset(sv.surveyInterval())
	}
}

func (sv *Surveyor) surveyOnce(ctx context.Context) {
	img := sv.core.Machine.Image()
	req := spaceRequest{Usage: sv.Usage()}
	for s := range img.Shards() {
		if s.Kind != raftmeta.ShardMetadata {
			req.Shards = append(req.Shards, s.ID)
		}
	}
	reports, err := sv.askSpace(ctx, img, req)
	if err != nil && ctx.Err() == nil {
		sv.core.Logger.Debug("usage survey incomplete", "err", err)
	}
	now := sv.core.Clock.Now()
	last := sv.surveyed.Load()
	if last == nil {
		last = &survey{at: now}
	}
	sv.surveyed.Store(&survey{last.usage.Next(img, reports, max(0, now.Sub(last.at))), now})
}

// askSpace returns the reports of the live nodes, and an error for those that gave none.
func (sv *Surveyor) askSpace(ctx context.Context, img *raftmeta.Image, req spaceRequest) (map[base.NodeID]raftmeta.UsageReport, error) {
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
			if b.ID == sv.core.Self {
				report = sv.Measure(req.Shards)
			} else {
				report, err = rpc.Call[raftmeta.UsageReport](ctx, sv.core.Transport, b.RaftAddr, rpc.KindSpace, req)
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

// ShardBytes asks a node for the size of its replica of a shard.
func (sv *Surveyor) ShardBytes(ctx context.Context, node base.NodeID, shard base.ShardID) (int64, error) {
	report, err := rpc.Call[raftmeta.UsageReport](ctx, sv.core.Transport, sv.core.RaftAddr(node), rpc.KindSpace, spaceRequest{Shards: []base.ShardID{shard}})
	bytes, known := report.Bytes[shard]
	if err == nil && !known {
		err = fmt.Errorf("node %d does not know the size of shard %d", node, shard)
	}
	return bytes, err
}

func (sv *Surveyor) serveSpace(_ context.Context, req spaceRequest) (raftmeta.UsageReport, error) {
	if req.Usage != nil {
		sv.surveyed.Store(&survey{req.Usage, sv.core.Clock.Now()})
	}
	return sv.Measure(req.Shards), nil
}

// Measure reports this node's free space and its replicas of shards. It omits the replicas whose size
// is unknown, because they cannot be read or a Raft snapshot is replacing them.
func (sv *Surveyor) Measure(shards []base.ShardID) raftmeta.UsageReport {
	report := raftmeta.UsageReport{Free: sv.core.Raft.Room(), Bytes: make(map[base.ShardID]int64)}
	if full, _ := sv.core.Store.DiskFull(); full != nil {
		report.Free = 0 // with large memtables, the store's headroom exceeds the reserve of Room
	}
	if m := sv.core.Store.Metrics(); m.DiskBytes > 0 {
		report.Compression = float64(m.UncompressedBytes) / float64(m.DiskBytes)
	}
	for _, id := range shards {
		if sv.core.Shards.Get(id) == nil {
			sv.core.Faults.End(unmeasured(id))
			continue
		}
		switch n, err := sv.core.Store.ShardBytes(id); {
		case err == nil:
			report.Bytes[id] = n
			sv.core.Faults.End(unmeasured(id))
		case !errors.Is(err, storetype.ErrShardImporting) && sv.core.Ctx.Err() == nil:
			sv.core.Faults.Begin(slog.LevelWarn, unmeasured(id), "", err, "cannot measure the size of a replica", "shard", id)
		}
	}
	return report
}

// unmeasured is the key of a replica's fault. Each has its own, because a request may name only some
// shards.
type unmeasured base.ShardID
