package health

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// A shard accepts records as long as a majority of its voters has space for them. A full leader transfers
// its leadership, and a full follower lags. Otherwise the leader rejects records before it proposes them: an entry
// that no majority can store would block the deletions behind it.

// Disks tracks which nodes have full disks.
type Disks struct {
	core  *core.Core
	tasks core.Tasks
	// changed is called when a disk may have become full, or have space again. NewMonitor sets it.
	changed func()
	filled  engine.Broadcast // fired with each call of changed

	mu      sync.Mutex                                 // held to replace reports, and to use their Room
	reports atomic.Pointer[map[base.NodeID]DiskReport] // of the other nodes; nil for none
	// rounds counts this node's heartbeat intervals, by which reports expire. By the clock, all would expire in a pause of
	// the process, and a full leader would then step aside for a node that is just as full.
	rounds atomic.Int64
}

// NewDisks returns the node's Disks, and registers the calls that it serves.
func NewDisks(c *core.Core) *Disks {
	d := &Disks{core: c}
	c.Handle(rpc.KindDisk, rpc.ToMembers, rpc.JSONHandler(d.ServeDisk))
	return d
}

// Start starts reporting this node's disk to its peers.
func (d *Disks) Start() { d.tasks.Go(d.reportDisk) }

// Wait waits for the goroutines of d, which end once the core is canceled.
func (d *Disks) Wait() { d.tasks.Wait() }

// DiskReport is sent to all peers at every heartbeat interval while a node's disk is low on space or too small for an
// incoming replica, and once more when it has plenty again.
type DiskReport struct {
	Node        base.NodeID `json:"node"`
	Full        bool        `json:"full"`
	Dir         string      `json:"dir,omitempty"`
	FreeBytes   int64       `json:"free,omitempty"`
	NeededBytes int64       `json:"needed,omitempty"`
	// Stalled is set if the node's replicas have stopped storing entries.
	Stalled bool `json:"stalled,omitempty"`
	// Rejected lists the shards whose Raft snapshots the node has rejected for lack of space.
	Rejected []base.ShardID `json:"rejected,omitempty"`
	// Room is nil if the node has plenty of space. The receiver subtracts what it proposes.
	Room *db.Room `json:"room,omitempty"`

	lastRound int64 // of Disks.rounds in which the report is valid
}

func (r *DiskReport) isLow() bool { return r.Full || len(r.Rejected) > 0 || r.Room != nil }

// reportDisk sends disk reports to the peers while this node is low on space.
func (d *Disks) reportDisk() {
	timer := d.core.Clock.NewTimer(d.core.Config.HeartbeatInterval)
	defer timer.Stop()
	for last := (DiskReport{}); ; {
		full, changed := d.core.Store.DiskFull()
		report := DiskReport{Node: d.core.Self}
		if full != nil {
			report = DiskReport{Node: d.core.Self, Full: true, Dir: full.Dir, FreeBytes: full.FreeBytes, NeededBytes: full.NeededBytes, Stalled: d.core.Transport.Stalled()}
		}
		report.Rejected, report.Room = d.rejected(), d.core.Store.Room()
		if report.Full != last.Full {
			d.changed()
			d.filled.Fire()
		}
		if report.isLow() || last.isLow() {
			d.sendDiskReport(report)
		}
		last = report
		select {
		case <-changed:
		case <-timer.C():
			timer.Reset(d.core.Config.HeartbeatInterval)
			d.rounds.Add(1)
		case <-d.core.Failing.Done():
			return
		case <-d.core.Ctx.Done():
			return
		}
	}
}

func (d *Disks) sendDiskReport(report DiskReport) {
	ctx, cancel := context.WithTimeout(d.core.Ctx, d.core.Config.HeartbeatInterval)
	defer cancel()
	var all sync.WaitGroup
	for b := range d.core.Machine.Image().Brokers() {
		if b.ID != d.core.Self {
			all.Go(func() {
				// A lost report is repeated or expires.
				if _, err := rpc.Ask[struct{}](ctx, d.core.Transport, b.RaftAddr, rpc.KindDisk, report); err != nil {
					d.core.Logger.Debug("disk report failed", "peer", b.ID, "err", err)
				}
			})
		}
	}
	all.Wait()
}

// ServeDisk records a report. It expires with the node's session, so a stopped node blocks nothing.
func (d *Disks) ServeDisk(_ context.Context, report DiskReport) (struct{}, error) {
	now := d.rounds.Load()
	if report.Full != d.diskReportOf(report.Node).Full {
		defer d.changed()
		defer d.filled.Fire()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	next := make(map[base.NodeID]DiskReport)
	if old := d.reports.Load(); old != nil {
		maps.Copy(next, *old)
	}
	report.lastRound = now + int64(d.core.Config.SessionTimeout/d.core.Config.HeartbeatInterval)
	next[report.Node] = report
	maps.DeleteFunc(next, func(_ base.NodeID, r DiskReport) bool { return !r.isLow() || now > r.lastRound })
	if len(next) == 0 {
		d.reports.Store(nil)
	} else {
		d.reports.Store(&next)
	}
	return struct{}{}, nil
}

// AnyFull implements engine.Maintenance.AnyDiskFull.
func (d *Disks) AnyFull() (full bool, changed <-chan struct{}) {
	changed = d.filled.Next()
	return len(d.fullNodes()) > 0, changed
}

// fullNodes returns the nodes whose disks are full. It does no I/O.
func (d *Disks) fullNodes() (nodes []base.NodeID) {
	if d.core.Store.Full() {
		nodes = append(nodes, d.core.Self)
	}
	for b := range d.core.Machine.Image().Brokers() {
		if d.diskReportOf(b.ID).Full {
			nodes = append(nodes, b.ID)
		}
	}
	return nodes
}

// fullError returns a *storetype.DiskFullError if node's disk is full, according to the local store or
// the node's report.
func (d *Disks) fullError(node base.NodeID) error {
	if node == d.core.Self {
		if full, _ := d.core.Store.DiskFull(); full != nil {
			return d.onThisNode(full)
		}
	} else if r := d.diskReportOf(node); r.Full {
		return &storetype.DiskFullError{Node: uint64(node), Dir: r.Dir, FreeBytes: r.FreeBytes, NeededBytes: r.NeededBytes}
	}
	return nil
}

// LacksSpace reports whether a node has rejected its replica of a shard for lack of disk space.
func (d *Disks) LacksSpace(node base.NodeID, shard base.ShardID) bool {
	if node == d.core.Self {
		return slices.Contains(d.rejected(), shard)
	}
	return slices.Contains(d.diskReportOf(node).Rejected, shard)
}

// rejected returns the shards that are moving to this node, and whose last Raft snapshot did not fit on its disk.
func (d *Disks) rejected() (shards []base.ShardID) {
	img := d.core.Machine.Image()
	for _, t := range d.core.Transport.Transfers() {
		s := img.Shard(t.Shard)
		if t.Incoming && t.Refused != "" && s != nil && slices.Contains(s.Target, d.core.Self) {
			shards = append(shards, t.Shard)
		}
	}
	return shards
}

// diskReportOf returns another node's current report, or the zero value.
func (d *Disks) diskReportOf(node base.NodeID) DiskReport {
	if reports := d.reports.Load(); reports != nil {
		if r, ok := (*reports)[node]; ok && d.rounds.Load() <= r.lastRound {
			return r
		}
	}
	return DiskReport{}
}

// stalled reports whether a node has stopped replicating for lack of disk space. None of its replicas counts as in sync.
func (d *Disks) stalled(node base.NodeID) bool {
	if node == d.core.Self {
		return d.core.Transport.Stalled()
	}
	return d.diskReportOf(node).Stalled
}

// Alerts describes the full disks in the cluster.
func (d *Disks) Alerts(img *raftmeta.Image) (alerts []string) {
	for b := range img.Brokers() {
		if full, ok := errors.AsType[*storetype.DiskFullError](d.fullError(b.ID)); ok {
			// Without the free bytes, so that the alerts of all nodes are equal and clients can merge them.
			alerts = append(alerts, fmt.Sprintf("disk full: %s on node %d; delete topics or records, or enlarge the volume", full.Dir, b.ID))
		}
	}
	return alerts
}

// onThisNode adds the node's id to a *storetype.DiskFullError.
func (d *Disks) onThisNode(err error) error {
	if full, ok := errors.AsType[*storetype.DiskFullError](err); ok {
		named := *full
		named.Node = uint64(d.core.Self)
		return &named
	}
	return err
}

// quorumHasSpace reports whether a majority of a shard's voters is on live nodes whose disks are not full.
func (d *Disks) quorumHasSpace(shard base.ShardID) bool {
	img := d.core.Machine.Image()
	s := img.Shard(shard)
	return s != nil && routing.HasQuorum(img, s, d.fullNodes()...)
}

// AdmitRecords returns an error if a shard that this node leads cannot store producers' batches, and otherBytes beside
// them: a *storetype.DiskFullError, or a retriable error while the leadership moves to a node with space.
func (d *Disks) AdmitRecords(shard base.ShardID, batches []*storetype.Append, otherBytes int) error {
	if len(batches) == 0 {
		return nil
	}
	bytes := otherBytes + d.core.Store.ProposalCost(batches, d.reports.Load() != nil)
	err := d.admit(shard, bytes, false)
	if err == nil {
		return nil
	}
	if store.MayUseReserve(batches) {
		// Tombstones may use space that records may not, so that deleting rows can free a full disk.
		err = d.admit(shard, bytes, true)
		if err == nil {
			return nil
		}
	}
	full := d.fullError(d.core.Self)
	if full == nil {
		return err
	}
	if d.quorumHasSpace(shard) {
		// Only this leader is full. It is about to step aside, and its successor will accept the producer's retry.
		return fmt.Errorf("%w: leadership transfer in progress: %v", multiraft.ErrDropped, full)
	}
	return full
}

// admit admits records or tombstones of the given cost if they fit on this node and, with it, on a majority of the voters.
func (d *Disks) admit(shard base.ShardID, bytes int, tombstones bool) error {
	admitHere := d.core.Store.AdmitRecords
	if tombstones {
		admitHere = d.core.Store.AdmitTombstones
	}
	return d.admitWithVoters(shard, bytes, tombstones, func() error { return admitHere(bytes) })
}

// AdmitStep returns the error of store.Share.Admit for a queue that this node leads. The copies of delayed jobs can be
// of any size, so they must also fit on a majority of the voters, where they count as tombstones.
func (d *Disks) AdmitStep(shard base.ShardID, share store.Share, w queue.Write) error {
	if d.reports.Load() == nil {
		return share.Admit(w)
	}
	copies := copyBytes(w)
	if copies == 0 {
		return share.Admit(w)
	}
	return d.admitWithVoters(shard, store.ReplicatedStepCost(copies), true, func() error { return share.Admit(w) })
}

// copyBytes returns the size of the copies of jobs that a step stores.
func copyBytes(w queue.Write) (n int) {
	from, to := queue.CopyKeys()
	for _, op := range w.Ops {
		if bytes.Compare(op.Key, from) >= 0 && bytes.Compare(op.Key, to) < 0 {
			n += len(op.Value)
		}
	}
	return n
}

// admitWithVoters checks the reports of a shard's other voters, calls admitHere, and subtracts the cost from the reports.
func (d *Disks) admitWithVoters(shard base.ShardID, bytes int, tombstones bool, admitHere func() error) error {
	if d.reports.Load() == nil {
		return d.onThisNode(admitHere())
	}
	img := d.core.Machine.Image()
	voters := img.LeaderPreference(shard)
	if err := d.lacksMajority(img, voters, bytes, tombstones); err != nil {
		return err
	}
	if err := admitHere(); err != nil {
		return d.onThisNode(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, node := range voters {
		if room := d.diskReportOf(node).Room; room != nil {
			room.Take(bytes)
		}
	}
	return nil
}

// lacksMajority returns the error of a voter that has reported too little space, unless a majority is live and has not.
func (d *Disks) lacksMajority(img *raftmeta.Image, voters []base.NodeID, bytes int, tombstones bool) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fitting := 0
	for _, node := range voters {
		r, b := d.diskReportOf(node), img.Broker(node)
		switch lacks := r.Room.Lacks(bytes, tombstones); {
		case r.Full && !tombstones:
			err = &storetype.DiskFullError{Node: uint64(node), Dir: r.Dir, FreeBytes: r.FreeBytes, NeededBytes: r.NeededBytes}
		case lacks != nil:
			lacks.Node, err = uint64(node), lacks
		case b != nil && b.Live():
			fitting++
		}
	}
	if 2*fitting > len(voters) {
		return nil
	}
	return err
}
