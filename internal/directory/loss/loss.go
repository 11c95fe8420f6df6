package loss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/directory/dirlock"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
)

// Options configure Salvage.
type Options struct {
	// Store must have a Clock and a Logger.
	Store                      db.Options
	Keys                       cryptfs.Keys
	Execute, Full, WaitForLock bool
	// OpenNode is called if the directory belongs to a member of a cluster.
	OpenNode func(s *store.Store) (Node, error)
}

// Report mirrors leat.SalvageReport.
type Report struct {
	Files    []string
	Records  []Records
	Groups   []string
	Queues   []Queue
	Replicas []Replica
}

// Records mirrors leat.LostRecords.
type Records struct {
	Topic        string
	Partition    int32
	Offset, Next base.Offset
	Count        int64
}

// Queue mirrors leat.LostQueue.
type Queue struct {
	Queue     string
	Topic     string
	Partition int32
}

// Replica mirrors leat.LostReplica.
type Replica struct {
	Shard      base.ShardID
	Partitions []base.TopicPartition
	Only       bool
}

// Salvage is leat.Salvage.
func Salvage(ctx context.Context, o Options) (_ Report, err error) {
	dir := o.Store.Dir
	switch exists, err := db.Exists(o.Store.FS, dir); {
	case errors.Is(err, fs.ErrNotExist):
		return Report{}, &engine.DirectoryError{Dir: dir, Rule: "directory does not exist"}
	case err != nil:
		return Report{}, fmt.Errorf("leat: %w", err)
	case !exists:
		return Report{}, &engine.DirectoryError{Dir: dir, Rule: "directory contains no log"}
	}
	lock, err := dirlock.Acquire(ctx, dirlock.Options{FS: o.Store.FS, Dir: dir, Wait: o.WaitForLock, Logger: o.Store.Logger})
	if err != nil {
		return Report{}, err
	}
	defer lock.Release(&err)
	o.Store.FS, err = db.Unseal(o.Store.FS, dir, o.Keys)
	if err != nil {
		return Report{}, fmt.Errorf("leat: %w", err)
	}
	o.Store.Lock = lock.Transfer()
	a := &acceptance{opts: o}
	err = db.Salvage(ctx, o.Store, o.Full, store.Open, func(s *store.Store, damaged []string, full bool) (keep bool, err error) {
		a.store = s
		err = a.run(ctx, damaged, full)
		return o.Execute && (a.changed || len(a.report.Files) > 0), err
	})
	if err != nil {
		return Report{}, fmt.Errorf("leat: salvaging %s: %w", dir, err)
	}
	return a.report, nil
}

// acceptance accepts the losses of a salvaged copy.
type acceptance struct {
	opts  Options
	store *store.Store
	catalog
	// reset has the shards whose replica was reset. The value is true if the replica had lost more than batches.
	reset   map[base.ShardID]bool
	changed bool
	report  Report
}

func (a *acceptance) run(ctx context.Context, damaged []string, full bool) (err error) {
	if err := a.loadCatalog(); err != nil {
		return err
	}
	if full {
		a.opts.Store.Logger.Info("reading all batches", "dir", a.opts.Store.Dir)
	}
	holes, err := a.store.Holes(ctx, full)
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(damaged, a.store.DamagedValueFiles()) {
		a.report.Files = append(a.report.Files, integrity.RelativePath(a.store.FS(), name))
	}
	slices.Sort(a.report.Files)
	if err := a.resetReplicas(holes); err != nil {
		return err
	}
	if err := a.fillHoles(ctx, holes); err != nil {
		return err
	}
	if err := a.restoreRows(ctx); err != nil {
		return err
	}
	if err := a.endTransactions(ctx); err != nil {
		return err
	}
	return a.acceptGroups(ctx)
}

// endTransactions ends the open transactions of a standalone Log whose transaction coordinator has lost records.
// Nobody would end one that the coordinator has forgotten, and it would hold back every read_committed consumer.
// In a cluster they are also on other nodes, so the node ends them once it runs.
func (a *acceptance) endTransactions(ctx context.Context) error {
	var incomplete []int32
	for _, r := range a.report.Records {
		if r.Topic == engine.TransactionsTopic {
			incomplete = append(incomplete, r.Partition)
		}
	}
	lostEntries := slices.Contains(slices.Collect(maps.Values(a.reset)), true)
	if lostEntries || a.node != nil && len(incomplete) > 0 {
		return a.store.Set(engine.HangingSetting, nil)
	}
	if len(incomplete) == 0 {
		return nil
	}
	o := a.opts.Store
	return standalone.AbandonTransactions(ctx, local.Machine{Store: a.store, Clock: o.Clock, Logger: o.Logger}, incomplete)
}

// fillHoles fills and reports the holes of which no other replica has the batches.
func (a *acceptance) fillHoles(ctx context.Context, holes []store.Hole) (err error) {
	for i, h := range holes {
		if _, isReset := a.reset[h.Shard]; h.Shard != 0 && !isReset {
			continue
		}
		// The last surviving record of a transactional id may decide to commit, while the transaction that is open now
		// began in the hole. A cluster's coordinator would commit that one, so it must lose the earlier records too.
		if a.node != nil && h.Records > 0 && a.names[h.Partition].Topic == engine.TransactionsTopic {
			if slices.ContainsFunc(holes[i+1:], func(later store.Hole) bool { return later.Partition == h.Partition && later.Records > 0 }) {
				continue
			}
			h, err = a.store.WidenHole(h)
			if err != nil {
				return err
			}
		}
		if err := cmp.Or(ctx.Err(), a.store.FillHole(h)); err != nil {
			return fmt.Errorf("filling the offsets [%d, %d) of partition %d: %w", h.Offset, h.Next, h.Partition, err)
		}
		a.changed = true
		// A replica may still have the partition of a deleted topic.
		if name, exists := a.names[h.Partition]; exists && h.Records > 0 {
			a.report.Records = append(a.report.Records, Records{name.Topic, name.Partition, h.Offset, h.Next, h.Lost()})
		}
	}
	slices.SortFunc(a.report.Records, func(x, y Records) int {
		return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition), cmp.Compare(x.Offset, y.Offset))
	})
	return nil
}
