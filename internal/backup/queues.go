package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// releaseTimeout limits Queues.Release.
const releaseTimeout = time.Second

// errSnapshotRead marks the failure to read a page, which a new snapshot may avoid.
var errSnapshotRead = errors.New("reading queue state")

// Queues holds the snapshots of share partitions that a Source has at its nodes. It is not safe for
// concurrent use.
type Queues struct {
	export func(ctx context.Context, node int32, req sharetype.ExportRequest) (sharetype.ExportResponse, error)
	nodes  map[int32]*pinned
	// stale holds the snapshots of earlier calls of Pin that may still exist.
	stale map[int32]string
}

// pinned is one node's part of a call of Pin.
type pinned struct {
	req        sharetype.ExportRequest
	partitions []sourcePartition // those of req, in order
	sharetype.ExportResponse
}

type sourcePartition struct {
	topic  *Topic
	number int32
}

// NewQueues returns Queues that send their requests with export, which is called concurrently and must
// limit its own time. The Source must call Release after the Run.
func NewQueues(export func(ctx context.Context, node int32, req sharetype.ExportRequest) (sharetype.ExportResponse, error)) *Queues {
	return &Queues{export: export, stale: make(map[int32]string)}
}

// Pin replaces the snapshots with new ones of the topics, at the leaders of their partitions. It makes
// one attempt.
func (q *Queues) Pin(ctx context.Context, topics []*Topic, leader func(t *Topic, partition int32) (node int32)) error {
	q.retire()
	for _, t := range topics {
		for number := range int32(len(t.Partitions)) {
			node := leader(t, number)
			p := q.nodes[node]
			if p == nil {
				p = &pinned{req: sharetype.ExportRequest{Release: q.stale[node]}}
				q.nodes[node] = p
			}
			if n := len(p.req.Pin); n == 0 || p.req.Pin[n-1].ID != t.ID {
				p.req.Pin = append(p.req.Pin, sharetype.ExportTopic{ID: t.ID})
			}
			last := &p.req.Pin[len(p.req.Pin)-1]
			last.Partitions, p.partitions = append(last.Partitions, number), append(p.partitions, sourcePartition{t, number})
		}
	}
	var all errgroup.Group
	for node, p := range q.nodes {
		all.Go(func() (err error) {
			p.ExportResponse, err = q.export(ctx, node, p.req)
			if slices.ContainsFunc(p.Shares, func(x storetype.PinnedShare) bool { return !p.valid(x) }) {
				err = errors.Join(err, errors.New("malformed response"))
			}
			if err != nil {
				first := p.partitions[0]
				return fmt.Errorf("queue state at the leader of topic %q partition %d: %w", first.topic.Name, first.number, err)
			}
			return nil
		})
	}
	return all.Wait()
}

func (p *pinned) valid(x storetype.PinnedShare) bool {
	return p.Enabled && x.Partition >= 0 && x.Partition < len(p.partitions) && x.Floor >= 0 && len(x.Group) > 0 && len(x.Group) < 1<<16
}

// retire marks the current snapshots as stale.
func (q *Queues) retire() {
	for node, p := range q.nodes {
		if p.Snapshot != "" {
			q.stale[node] = p.Snapshot
		}
	}
	q.nodes = make(map[int32]*pinned)
}

// Release releases the snapshots, even if ctx is done.
func (q *Queues) Release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	q.retire()
	var all sync.WaitGroup
	for node, id := range q.stale {
		all.Go(func() { _, _ = q.export(ctx, node, sharetype.ExportRequest{Release: id}) }) // otherwise it expires
	}
	all.Wait()
	clear(q.stale)
}

// Groups returns the sorted groups that have state in the snapshots.
func (q *Queues) Groups() (groups []string) {
	for _, p := range q.nodes {
		groups = append(groups, p.Groups()...)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// Attached returns, for each group, how many partitions of each topic have its state in the snapshots.
func (q *Queues) Attached() map[string]map[*Topic]int {
	all := make(map[string]map[*Topic]int)
	for _, p := range q.nodes {
		for _, x := range p.Shares {
			group := string(x.Group)
			if all[group] == nil {
				all[group] = make(map[*Topic]int)
			}
			all[group][p.partitions[x.Partition].topic]++
		}
	}
	return all
}

// keepFloors lowers the listed log start offsets to the records that the snapshots need. Since its
// snapshot, a queue may have copied a delayed record, and retention may have removed it. If the backup
// does not have that record yet, the iteration finds an offset gap.
func (q *Queues) keepFloors() {
	for _, p := range q.nodes {
		for _, x := range p.Shares {
			at := p.partitions[x.Partition]
			b := &at.topic.Partitions[at.number]
			b.LogStart = min(b.LogStart, x.Floor)
		}
	}
}

// copyQueues replaces the backup's share partitions with those of the last iteration.
func (r *run) copyQueues(ctx context.Context) error {
	q, enabled := r.contents.Queues, r.s.HasShares()
	for _, p := range q.nodes {
		enabled = enabled || p.Enabled
	}
	if !enabled {
		return nil
	}
	if err := r.s.ClearShares(); err != nil {
		return err
	}
	ids := make(map[engine.TopicID][]base.PartitionID, len(r.record.Topics))
	for _, t := range r.record.Topics {
		ids[engine.TopicID(t.ID)] = t.PartitionIDs
	}
	var bytes atomic.Int64
	// All nodes are read at once, so that no snapshot expires while it waits.
	all, ctx := errgroup.WithContext(ctx)
	for node, p := range q.nodes {
		targets := make([]store.ShareTarget, len(p.Shares))
		for i, x := range p.Shares {
			at := p.partitions[x.Partition]
			if ids[at.topic.ID] == nil { // deleted during the iteration
				continue
			}
			targets[i] = store.ShareTarget{Partition: ids[at.topic.ID][at.number], Group: string(x.Group)}
			for _, h := range x.Holds {
				r.record.Holds = append(r.record.Holds, RecordHold{Topic: at.topic.Name, Partition: at.number, PartitionID: targets[i].Partition,
					Group: x.Group, ID: h.ID, ProducerID: h.Owner.ProducerID, ProducerEpoch: h.Owner.Epoch})
			}
		}
		all.Go(func() error {
			for c, last := r.s.NewShareCopier(targets), len(targets) == 0; !last; {
				if err := ctx.Err(); err != nil {
					return err
				}
				resp, err := q.export(ctx, node, sharetype.ExportRequest{Read: p.Snapshot, From: c.Next()})
				if err != nil {
					return fmt.Errorf("%w from node %d: %w", errSnapshotRead, node, err)
				}
				last, err = c.Add(resp.Page)
				if err != nil {
					return fmt.Errorf("copying queue state from node %d: %w", node, err)
				}
				bytes.Add(int64(len(resp.Page)))
			}
			return nil
		})
	}
	err := all.Wait()
	r.result.Bytes += bytes.Load()
	r.result.Queues = len(q.Groups())
	return err
}
