package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/queues"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Checkpointer copies the cluster's data, and serves the copies that other nodes make.
type Checkpointer struct {
	core    *core.Core
	queues  *queues.Router
	commits engine.CommitHolder
}

// New returns a Checkpointer, and registers the calls that it serves.
func New(c *core.Core, queues *queues.Router, commits engine.CommitHolder) *Checkpointer {
	cp := &Checkpointer{core: c, queues: queues, commits: commits}
	c.Handle(rpc.KindHold, rpc.ToMembersOnceServing, rpc.JSONHandler(cp.serveHold))
	c.Handle(rpc.KindLastUpdate, rpc.ToMembersOnceServing, rpc.JSONHandler(cp.serveLastUpdate))
	c.Handle(rpc.KindExport, rpc.ToMembersOnceServing, rpc.JSONHandler(cp.serveExport))
	return cp
}

// Checkpoint is engine.Lifecycle.Checkpoint. It copies the whole cluster's data, from local replicas
// where possible.
func (cp *Checkpointer) Checkpoint(ctx context.Context, dir string, progress func(done, total int64)) error {
	var done, total int64
	o := backup.Options{Dir: dir, FS: cp.core.Store.FS(), Clock: cp.core.Clock, Logger: cp.core.Logger,
		Begin: func(_ int, bytes int64) {
			total = bytes
			progress(0, total)
		},
		Progress: func(bytes int64) {
			done += bytes
			progress(done, total)
		},
	}
	return cp.withSource(ctx, func(ctx context.Context, src source) error {
		_, err := backup.Run(ctx, src, o)
		return err
	})
}

// withSource calls use with the source of one backup, and a context that ends when the node closes.
func (cp *Checkpointer) withSource(ctx context.Context, use func(context.Context, source) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(cp.core.Changing, func() { cancel(engine.ErrClosed) })()
	src := source{cp.core, cp, backup.NewQueues(cp.exportFrom)}
	defer src.queues.Release(ctx)
	err := use(ctx, src)
	if err != nil && context.Cause(ctx) == engine.ErrClosed {
		return errors.Join(engine.ErrClosed, err)
	}
	return err
}

// holdRequest asks a node to briefly pause transaction commits, or to resume them.
type holdRequest struct {
	On bool `json:"on"`
}

type holdReply struct{}

func (cp *Checkpointer) serveHold(ctx context.Context, req holdRequest) (holdReply, error) {
	return holdReply{}, cp.commits.HoldCommits(ctx, req.On)
}

func (cp *Checkpointer) serveLastUpdate(context.Context, struct{}) (string, error) {
	return cp.commits.LastUpdate(), nil
}

// lastUpdate makes one attempt to get a node's mark. Node 0 stands for no leader.
func (cp *Checkpointer) lastUpdate(ctx context.Context, node int32) (string, error) {
	switch id := base.NodeID(node); id {
	case 0:
		return "", errNoLeader
	case cp.core.Self:
		return cp.commits.LastUpdate(), nil
	default:
		return rpc.Ask[string](ctx, cp.core.Transport, cp.core.RaftAddr(id), rpc.KindLastUpdate, struct{}{})
	}
}

var errNoLeader = errors.New("a partition has no leader")

// source adapts the cluster to backup.Source.
type source struct {
	core         *core.Core
	checkpointer *Checkpointer
	queues       *backup.Queues
}

var _ backup.Source = source{}

// Contents implements backup.Source.
func (s source) Contents(ctx context.Context) (*backup.Contents, error) {
	all, err := s.list(ctx)
	if err != nil {
		return nil, err
	}
	img := s.core.Machine.Image()
	all.Cluster, all.Queues, all.Defaults = img.ClusterID(), s.queues, s.core.Host.Defaults()
	all.Authentication = access.ClusterRequirement(img.ConfigSet())
	// Node configs and the inter-node secret do not belong in the copy.
	for _, kind := range []raftmeta.ResourceKind{raftmeta.ResourceGroup, raftmeta.ResourceUser, raftmeta.ResourceRules, raftmeta.ResourceQuota} {
		for r := range img.AllConfigured(kind) {
			all.Configured = append(all.Configured, backup.Configured{Kind: r.Kind, Name: r.Name, Configs: r.Configs})
		}
	}
	return all, nil
}

// list is backup.List. It starts over while a leader is unavailable for a snapshot of its queues.
func (s source) list(ctx context.Context) (all *backup.Contents, err error) {
	for range s.core.Attempts(ctx) {
		again := false
		all, err = backup.List(func() ([]*backup.Topic, error) { return s.topics(ctx) },
			func(topics []*backup.Topic) error { return s.ask(ctx, topics) },
			func(topics []*backup.Topic) error {
				if !s.core.HasVersion(core.QueuesVersion) {
					return nil
				}
				err := s.queues.Pin(ctx, topics, s.leader)
				again = err != nil && isTransientExportError(err)
				return err
			},
			func(topics []*backup.Topic) backup.Marks { return s.marks(ctx, topics) })
		if !again {
			return all, err
		}
	}
	return nil, engine.Interrupted(context.Cause(ctx), err)
}

// marks returns the marks of the leaders, if the cluster has one-phase commits. A node may use a new
// metadata version before this one does.
func (s source) marks(ctx context.Context, topics []*backup.Topic) backup.Marks {
	if !s.core.HasVersion(core.OnePhaseVersion) && s.core.CatchUp(ctx) == nil && !s.core.HasVersion(core.OnePhaseVersion) {
		return backup.Marks{} // other nodes may not know the call
	}
	return backup.ReadMarks(ctx, topics, s.leader, s.checkpointer.lastUpdate)
}

// leader returns the node that leads a partition, or 0.
func (s source) leader(t *backup.Topic, number int32) int32 {
	p, err := s.partition(t, number)
	if err != nil {
		return 0 // the next listing lacks the topic
	}
	return int32(p.Leader().Node)
}

// topics returns the current topics.
func (s source) topics(ctx context.Context) (all []*backup.Topic, err error) {
	if err := s.core.CatchUp(ctx); err != nil {
		return nil, err
	}
	// The image may be newer than the one that CatchUp adopted. A partition that the node does not
	// know yet would look like one of a deleted topic.
	img := s.core.Machine.Image()
	s.core.AdoptTopics(img)
	for t := range img.Topics() {
		rules := s.core.Host.Rules(core.TopicOf(t))
		all = append(all, &backup.Topic{Name: t.Name, ID: t.ID, Created: core.TopicOf(t).Created, Properties: t.Configs,
			Compacts: rules.Compacts, TombstonesKept: rules.TombstonesKept, Partitions: make([]backup.Bounds, len(t.Partitions))})
	}
	return all, nil
}

func (s source) partition(t *backup.Topic, number int32) (*core.Partition, error) {
	if known := s.core.TopicByID(t.ID); known != nil {
		if p := known.Partition(number); p != nil {
			return p, nil
		}
	}
	return nil, backup.ErrGone
}

// ask fetches the bounds of the topics' partitions.
func (s source) ask(ctx context.Context, topics []*backup.Topic) error {
	into := make(boundsByPartition)
	for _, t := range topics {
		for i := range t.Partitions {
			t.Partitions[i] = backup.Bounds{Gone: true} // unless a leader reports the bounds
			if p, err := s.partition(t, int32(i)); err == nil {
				into[p] = &t.Partitions[i]
			}
		}
	}
	return s.checkpointer.fetchBounds(ctx, into)
}

func gone(err error) bool {
	return errors.Is(err, backup.ErrGone) || errors.Is(err, engine.ErrTopicDeleted) || errors.Is(err, storetype.ErrPartitionDropped)
}

// Fetch implements backup.Source.
func (s source) Fetch(ctx context.Context, t *backup.Topic, number int32, from base.Offset, maxBytes int, in *backup.Memory) (backup.Fetched, error) {
	p, err := s.partition(t, number)
	if err != nil {
		return backup.Fetched{}, err
	}
	if r := p.Here(); r != nil && from < r.HighWatermark() {
		// The local replica may be damaged or replaced during the read. The leader then has the batches, or the error.
		f, err := readFrom(ctx, r, from, maxBytes, in)
		if err == nil && len(f.Batches) > 0 {
			return f, nil
		}
	}
	var f backup.Fetched
	err = p.AskLeader(ctx, func() (err error) {
		if r := p.Here(); r != nil {
			f, err = readFrom(ctx, r, from, maxBytes, in)
		}
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		low, _, err := p.ListOffset(ctx, node, peer.OffsetEarliest)
		if err != nil {
			return err
		}
		got, err := s.core.Peers.Fetch(ctx, node, peer.FetchRequest{MinBytes: 1, Raw: true, Partitions: []peer.FetchPartition{
			{PartitionRef: p.Ref(), Offset: max(from, low), LeaderEpoch: -1, MaxBytes: maxBytes}}})
		if err == nil {
			f, err = backup.Fetched{Batches: got[0].Batches}, got[0].Err
		}
		if err == nil && f.NeedsTombstonesFrom(t, from) {
			f.TombstonesFrom, err = s.tombstonesFrom(ctx, node, p)
		}
		return err
	})
	if gone(err) {
		return backup.Fetched{}, backup.ErrGone
	}
	return f, err
}

// tombstonesFrom asks another node for backup.Fetched.TombstonesFrom.
func (s source) tombstonesFrom(ctx context.Context, node base.NodeID, p *core.Partition) (*base.Offset, error) {
	got, err := s.checkpointer.listOffsets(ctx, node, []*core.Partition{p}, peer.OffsetEarliest)
	if err != nil {
		return nil, err
	}
	if got[0].Err != nil || got[0].Deletions == nil {
		return nil, got[0].Err
	}
	return new(base.Offset(got[0].Deletions.TombstonesFrom)), nil
}

// checkpointReadBytes is the approximate size of one replica read, during which a CPU is
// unavailable to clients.
const checkpointReadBytes = 512 << 10

// readFrom reads from an offset, or from the log start offset if that has moved past it.
func readFrom(ctx context.Context, r *store.Partition, from base.Offset, maxBytes int, in *backup.Memory) (backup.Fetched, error) {
	for {
		f := storetype.Fetch{Alloc: in.Alloc, Raw: true}
		err := r.ReadWait(ctx, &f, max(from, r.LogStart()), min(maxBytes, checkpointReadBytes))
		beyond, outOfRange := errors.AsType[*storetype.OffsetOutOfRangeError](err)
		if outOfRange && beyond.Offset < beyond.LogStart {
			continue // retention has advanced the log start offset since the line above read it
		}
		return backup.Fetched{Batches: slices.Clip(f.Batches), TombstonesFrom: new(r.TombstonesFrom())}, err
	}
}

// Hold implements backup.Source.
func (s source) Hold(ctx context.Context, on bool) error {
	req := holdRequest{on}
	var all errgroup.Group
	for b := range s.core.Machine.Image().Brokers() {
		if !b.Live() {
			continue
		}
		all.Go(func() (err error) {
			if b.ID == s.core.Self {
				_, err = s.checkpointer.serveHold(ctx, req)
			} else {
				_, err = rpc.Call[holdReply](ctx, s.core.Transport, b.RaftAddr, rpc.KindHold, req)
			}
			if err != nil {
				return fmt.Errorf("node %d: %w", b.ID, err)
			}
			return nil
		})
	}
	return all.Wait()
}

func (cp *Checkpointer) serveExport(ctx context.Context, req sharetype.ExportRequest) (sharetype.ExportResponse, error) {
	resp, err := cp.queues.ExportShares(ctx, req)
	if err != nil && !errors.Is(err, storetype.ErrCorrupt) {
		err = &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return resp, err
}

// exportFrom makes one attempt to have a node serve a request. Node 0 stands for no leader.
func (cp *Checkpointer) exportFrom(ctx context.Context, node int32, req sharetype.ExportRequest) (sharetype.ExportResponse, error) {
	switch id := base.NodeID(node); id {
	case 0:
		return sharetype.ExportResponse{}, errNoLeader
	case cp.core.Self:
		return cp.queues.ExportShares(ctx, req)
	default:
		return rpc.Ask[sharetype.ExportResponse](ctx, cp.core.Transport, cp.core.RaftAddr(id), rpc.KindExport, req)
	}
}

// isTransientExportError reports whether another attempt of exportFrom, or another leader, may succeed.
func isTransientExportError(err error) bool {
	if remote, ok := errors.AsType[*multiraft.RemoteError](err); ok {
		return remote.Code == rpc.CodeRetry
	}
	return rpc.IsTransient(err) && !rpc.IsPermanentRejection(err) && !errors.Is(err, storetype.ErrCorrupt)
}
