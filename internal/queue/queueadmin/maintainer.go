package queueadmin

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// resumeDelay lets a new leader apply its log, and combines a burst of leader changes.
const resumeDelay = time.Second

// Store is the part of *store.Store that a Maintainer reads.
type Store interface {
	HasShares() bool
	ShareGroups(id base.PartitionID) ([]storetype.ShareGroup, error)
	Failure() error
}

// Maintainer does the work that would otherwise wait for a queue's next use. It implements maintenance.Queues.
type Maintainer struct {
	Catalog *catalog.Catalog
	Store   Store
	Queues  engine.Queues
	Configs engine.Configs
	Members engine.Members
	Leads   func(engine.Partition) bool
	Logger  *slog.Logger

	mu      sync.Mutex
	readers readers
}

// FollowLeaders calls Resume now and, in a cluster, after leader changes until ctx is done.
func (m *Maintainer) FollowLeaders(ctx context.Context) {
	for {
		changed := m.Members.LeadersChanged()
		m.Resume(ctx)
		if changed == nil {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		if base.Sleep(ctx, base.SystemClock{}, resumeDelay) != nil {
			return
		}
	}
}

// Resume loads the share partitions that this node leads and that have locks to expire or dead letters to move.
func (m *Maintainer) Resume(ctx context.Context) {
	if !m.Store.HasShares() {
		return
	}
	for _, t := range m.Catalog.All() {
		for _, p := range t.Partitions() {
			if !m.Leads(p.At) {
				continue
			}
			groups, err := m.Store.ShareGroups(p.At.ID())
			for _, g := range groups {
				if g.Pending {
					_, failed := DescribeShare(ctx, m.Queues, p, g.Name)
					err = cmp.Or(err, failed)
				}
			}
			if ctx.Err() != nil || m.Store.Failure() != nil {
				return
			}
			if err != nil && !IsGone(err) && !errors.Is(err, engine.ErrClosed) {
				m.Logger.Warn("loading a queue failed", "topic", t.Name, "partition", p.Number, "err", err)
			}
		}
	}
}

// Keeps reports whether retention must wait for a queue's unfinished records.
func (m *Maintainer) Keeps(group string) bool { return ReadConfig(m.Configs, group).Keep }

// Unattached returns the queues that remember the topic of p, but are not among those with state in p. Their floor is 0.
func (m *Maintainer) Unattached(p *catalog.Partition, attached []storetype.ShareGroup) (groups []storetype.ShareGroup) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readers.update(m.Configs.ConfigSet())
	names := maps.Clone(m.readers.byTopic[p.Topic.Name])
	for _, g := range attached {
		delete(names, g.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		groups = append(groups, storetype.ShareGroup{Name: name})
	}
	return groups
}

// Expired logs and counts the unfinished jobs and the dead letters among the offsets [from, to) that retention has
// removed from p. groups are those that had state in p before.
func (m *Maintainer) Expired(ctx context.Context, p *catalog.Partition, groups []storetype.ShareGroup, from, to base.Offset) error {
	floors := make(map[string]base.Offset) // of the groups that redrive
	for _, g := range groups {
		if IsRedriveGroup(g.Name) {
			floors[g.Name] = g.Floor
		} else if g.Floor < to {
			if _, err := DescribeShare(ctx, m.Queues, p, g.Name); err != nil && !IsGone(err) && ctx.Err() == nil { // the queue reports them when it is loaded
				return err
			}
		}
	}
	if from == to || !strings.HasPrefix(p.Topic.Name, properties.DeadLetterPrefix) {
		return nil
	}
	from = max(from, m.redrivenBefore(p.Topic.Name, floors))
	if from < to {
		m.Logger.Warn("retention removed dead letters that were not redriven", "topic", p.Topic.Name, "partition", p.Number, "offset", from, "last_offset", to-1)
	}
	return nil
}

// redrivenBefore returns the offset below which all queues that share a dead letter topic have redriven theirs.
func (m *Maintainer) redrivenBefore(topic string, floors map[string]base.Offset) base.Offset {
	if len(floors) == 0 {
		return 0
	}
	before := slices.Min(slices.Collect(maps.Values(floors)))
	for _, group := range m.Configs.AllConfigured(raftmeta.ResourceGroup) {
		if !IsRedriveGroup(group) && ReadConfig(m.Configs, group).DeadLetterTopic == topic {
			before = min(before, floors[RedriveGroup(group)])
		}
	}
	return before
}

// DeleteRecords makes a queue drop the records below an offset.
func (m *Maintainer) DeleteRecords(ctx context.Context, p *catalog.Partition, group string, before base.Offset) error {
	return AlterShare(ctx, m.Queues, p, group, sharetype.Change{Kind: sharetype.DeleteRecords, Offset: before})
}
