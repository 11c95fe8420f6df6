package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// A shard accepts records as long as a majority of its voters has space for them. A full leader transfers
// its leadership, and a full follower lags. Otherwise the leader rejects records before it proposes them.

// diskReport is sent to all peers at every heartbeat interval while a node's disk is full, and once
// more when it has space again.
type diskReport struct {
	Node        base.NodeID `json:"node"`
	Full        bool        `json:"full"`
	Dir         string      `json:"dir,omitempty"`
	FreeBytes   int64       `json:"free,omitempty"`
	NeededBytes int64       `json:"needed,omitempty"`
	// Stalled is set if the node's replicas have stopped storing entries.
	Stalled bool `json:"stalled,omitempty"`

	expires time.Time
}

// fullDisks holds the reports of the other nodes whose disks are full.
type fullDisks struct {
	mu      sync.Mutex                                 // held to replace reports
	reports atomic.Pointer[map[base.NodeID]diskReport] // nil for none
}

// reportDisk sends disk reports to the peers while this node's disk is full.
func (c *Node) reportDisk() {
	timer := c.clock.NewTimer(c.cfg.HeartbeatInterval)
	defer timer.Stop()
	for wasFull := false; ; {
		full, changed := c.store.DiskFull()
		report := diskReport{Node: c.self}
		if full != nil {
			report = diskReport{Node: c.self, Full: true, Dir: full.Dir, FreeBytes: full.FreeBytes, NeededBytes: full.NeededBytes, Stalled: c.transport.Stalled()}
		}
		timer.Reset(c.cfg.HeartbeatInterval)
		if report.Full || wasFull {
			c.sendDiskReport(report)
			c.diskChanged()
		}
		wasFull = report.Full
		select {
		case <-changed:
		case <-timer.C():
		case <-c.failing.Done():
			return
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *Node) sendDiskReport(report diskReport) {
	ctx, cancel := context.WithTimeout(c.ctx, c.cfg.HeartbeatInterval)
	defer cancel()
	var all sync.WaitGroup
	for b := range c.machine.Image().Brokers() {
		if b.ID != c.self {
			all.Go(func() {
				// A lost report is repeated or expires. Older versions do not know the call.
				if _, err := askJSON[struct{}](ctx, c.transport, b.RaftAddr, callDisk, report); err != nil {
					c.logger.Debug("disk report failed", "peer", b.ID, "err", err)
				}
			})
		}
	}
	all.Wait()
}

// serveDisk records a report. It expires with the node's session, so a stopped node blocks nothing.
func (c *Node) serveDisk(_ context.Context, report diskReport) (struct{}, error) {
	now := c.clock.Now()
	defer c.diskChanged()
	d := &c.fullDisks
	d.mu.Lock()
	defer d.mu.Unlock()
	next := make(map[base.NodeID]diskReport)
	if old := d.reports.Load(); old != nil {
		maps.Copy(next, *old)
	}
	report.expires = now.Add(c.cfg.SessionTimeout)
	next[report.Node] = report
	maps.DeleteFunc(next, func(_ base.NodeID, r diskReport) bool { return !r.Full || now.After(r.expires) })
	if len(next) == 0 {
		d.reports.Store(nil)
	} else {
		d.reports.Store(&next)
	}
	return struct{}{}, nil
}

// fullDisk returns a *store.DiskFullError if node's disk is full, according to the local store or
// the node's report.
func (c *Node) fullDisk(node base.NodeID) error {
	if node == c.self {
		if full, _ := c.store.DiskFull(); full != nil {
			return c.onThisNode(full)
		}
	} else if r := c.diskReportOf(node); r.Full {
		return &store.DiskFullError{Node: uint64(node), Dir: r.Dir, FreeBytes: r.FreeBytes, NeededBytes: r.NeededBytes}
	}
	return nil
}

// diskReportOf returns another node's current report, or the zero value.
func (c *Node) diskReportOf(node base.NodeID) diskReport {
	if reports := c.fullDisks.reports.Load(); reports != nil {
		if r, ok := (*reports)[node]; ok && !c.clock.Now().After(r.expires) {
			return r
		}
	}
	return diskReport{}
}

// stalled reports whether a node has stopped replicating for lack of disk space. None of its replicas counts as in sync.
func (c *Node) stalled(node base.NodeID) bool {
	if node == c.self {
		return c.transport.Stalled()
	}
	return c.diskReportOf(node).Stalled
}

// diskAlerts describes the full disks in the cluster.
func (c *Node) diskAlerts(img *raftmeta.Image) (alerts []string) {
	for b := range img.Brokers() {
		if full, ok := errors.AsType[*store.DiskFullError](c.fullDisk(b.ID)); ok {
			// Without the free bytes, so that the alerts of all nodes are equal and clients can merge them.
			alerts = append(alerts, fmt.Sprintf("disk full: %s on node %d; delete topics or records, or enlarge the volume", full.Dir, b.ID))
		}
	}
	return alerts
}

// onThisNode adds the node's id to a *store.DiskFullError.
func (c *Node) onThisNode(err error) error {
	if full, ok := errors.AsType[*store.DiskFullError](err); ok {
		named := *full
		named.Node = uint64(c.self)
		return &named
	}
	return err
}

// votersWithSpace returns a shard's live voters whose disks are not full, in leader preference
// order. If full disks leave the shard without a quorum, the error describes one of those disks.
func (c *Node) votersWithSpace(img *raftmeta.Image, shard base.ShardID) (nodes []base.NodeID, err error) {
	voters := img.LeaderPreference(shard)
	for _, node := range voters {
		if full := c.fullDisk(node); full != nil {
			err = full
		} else if b := img.Broker(node); b != nil && b.Live() {
			nodes = append(nodes, node)
		}
	}
	if 2*len(nodes) > len(voters) {
		err = nil
	}
	return nodes, err
}

// admitRecords returns an error if a shard that this node leads cannot store a producer's batch: a
// *store.DiskFullError, or a retriable error while the leadership moves to a node with space.
func (c *Node) admitRecords(shard base.ShardID, a *store.Append) error {
	own := c.onThisNode(c.store.AdmitRecords(len(a.Batch)))
	if own == nil && c.fullDisks.reports.Load() == nil {
		return nil
	}
	if a.OnlyDeletes() { // full followers store it from their headroom too
		if own != nil {
			own = c.onThisNode(c.store.AdmitTombstones(len(a.Batch)))
		}
		if own == nil {
			return nil
		}
	}
	nodes, err := c.votersWithSpace(c.machine.Image(), shard)
	switch {
	case err != nil:
		return cmp.Or(own, err)
	case own != nil && len(nodes) > 0 && !slices.Contains(nodes, c.self):
		return fmt.Errorf("%w: leadership transfer in progress: %v", replication.ErrDropped, own)
	}
	return own
}

// leaveFullDisk transfers the shard's leadership if this node's disk is full and a quorum of voters
// has space. It reports whether a transfer is due.
func (s *shard) leaveFullDisk(ctx context.Context, img *raftmeta.Image) (leaving bool, err error) {
	c := s.cluster
	if c.fullDisk(c.self) == nil {
		return false, nil
	}
	nodes, full := c.votersWithSpace(img, s.id)
	if full != nil {
		return false, nil
	}
	for _, node := range nodes {
		if r, ok := img.Shard(s.id).On(node); ok {
			if err = s.raft.Transfer(ctx, r.ID, c.readyToLead(s.id, r)); err == nil {
				break
			}
		}
	}
	return true, err
}

// diskChanged makes the local shard leaders reevaluate their leadership.
func (c *Node) diskChanged() {
	for _, sh := range c.shards.all() {
		sh.kick()
	}
}

// remoteDiskFull returns the *store.DiskFullError behind a leader's Produce response, or nil.
// Kafka's protocol has one code for all disk errors, so the message is parsed.
func remoteDiskFull(err error) error {
	response, ok := errors.AsType[*peer.Error](err)
	if !ok || response.Code != kerr.KafkaStorageError.Code {
		return nil
	}
	_, text, ok := strings.Cut(response.Message, store.ErrDiskFull.Error()+": ")
	at := strings.LastIndex(text, " on node ")
	if !ok || at < 0 {
		return nil
	}
	full := &store.DiskFullError{Dir: text[:at]}
	if _, err := fmt.Sscanf(text[at:], " on node %d has %d bytes free and needs %d", &full.Node, &full.FreeBytes, &full.NeededBytes); err != nil {
		return nil
	}
	return full
}
