package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// A leader rejects records, before it proposes them, while any replica of their shard is on a full disk.
// The replica then stays current, so that it applies the deletion that frees its space.

// diskReport is what a node with a full disk sends to the others at every heartbeat interval, and once
// more when the disk has space again.
type diskReport struct {
	Node        base.NodeID `json:"node"`
	Full        bool        `json:"full"`
	Dir         string      `json:"dir,omitempty"`
	FreeBytes   int64       `json:"free,omitempty"`
	NeededBytes int64       `json:"needed,omitempty"`

	expires time.Time
}

// fullDisks holds the reports of the other nodes whose disks are full.
type fullDisks struct {
	mu      sync.Mutex                                 // held to replace reports
	reports atomic.Pointer[map[base.NodeID]diskReport] // nil for none
}

// reportDisk tells the other nodes while this node's disk is full.
func (c *Node) reportDisk() {
	timer := c.clock.NewTimer(c.cfg.HeartbeatInterval)
	defer timer.Stop()
	for wasFull := false; ; {
		full, changed := c.store.DiskFull()
		report := diskReport{Node: c.self}
		if full != nil {
			report = diskReport{Node: c.self, Full: true, Dir: full.Dir, FreeBytes: full.FreeBytes, NeededBytes: full.NeededBytes}
		}
		timer.Reset(c.cfg.HeartbeatInterval)
		if report.Full || wasFull {
			c.sendDiskReport(report)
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

// fullDisk returns a *store.DiskFullError if another node has reported a full disk.
func (c *Node) fullDisk(node base.NodeID) error {
	if reports := c.fullDisks.reports.Load(); reports != nil {
		if r, ok := (*reports)[node]; ok && !c.clock.Now().After(r.expires) {
			return &store.DiskFullError{Node: uint64(node), Dir: r.Dir, FreeBytes: r.FreeBytes, NeededBytes: r.NeededBytes}
		}
	}
	return nil
}

// admitRecords returns a *store.DiskFullError if a replica of a shard that this node leads has no space
// for records. Replicas that are being added or removed do not count: moving a shard off a full node
// ends the rejection.
func (c *Node) admitRecords(shard base.ShardID, bytes int) error {
	if c.fullDisks.reports.Load() != nil {
		if s := c.machine.Image().Shard(shard); s != nil {
			for _, r := range s.Replicas {
				if r.State != raftmeta.ReplicaVoter {
					continue
				}
				if err := c.fullDisk(r.Node); err != nil {
					return err
				}
			}
		}
	}
	err := c.store.AdmitRecords(bytes)
	if full, ok := errors.AsType[*store.DiskFullError](err); ok {
		named := *full
		named.Node = uint64(c.self)
		return &named
	}
	return err
}

// remoteDiskFull returns the *store.DiskFullError behind a leader's Produce response, or nil. Kafka's
// protocol has one code for all errors of a disk, so the message tells them apart.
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
