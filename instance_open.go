package leat

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/directory/dirlock"
	"github.com/leatlog/leat/internal/directory/readonly"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
)

// openSalvagesMax is how often Open starts again because it has met another damaged file.
const openSalvagesMax = 8

// openWithRetries calls openOnce until it succeeds, or fails for a reason that another attempt does not remove.
func openWithRetries(ctx context.Context, cfg Config) (*Log, error) {
	salvages := 0
	for {
		l, err := openOnce(ctx, cfg)
		renewed, hasNewID := errors.AsType[*identity.RenewedError](err)
		switch {
		case hasNewID:
			// The cluster has removed the configured id, and RenewNodeID lets the node join with another.
			cfg.Cluster = plug.NodeOf(cfg.Cluster).WithID(renewed.ID)
		case errors.Is(err, db.ErrSalvageDue) && salvages < openSalvagesMax:
			// The attempt has met a damaged file, and has recorded it. The next one salvages it.
			salvages++
		default:
			return l, dirlock.Advise(err)
		}
	}
}

// closeAbandoned closes a Log whose Open or Dial has already returned the context's error.
func closeAbandoned(l *Log) {
	err := l.Close()
	instanceOf(l).cfg.Logger.Warn("Log closed, because it opened after Open had returned", "err", err)
}

// openOnce opens the directory, the bucket, the store and the engine, in that order, and then starts the background work.
func openOnce(ctx context.Context, given Config) (_ *Log, err error) {
	if err := contextError(ctx); err != nil {
		return nil, err
	}
	if err := given.validate(); err != nil {
		return nil, err
	}
	cfg := given.withDefaults()
	if node := plug.NodeOf(cfg.Cluster); node != nil { // nodes often share a logger
		cfg.Logger = cfg.Logger.With("node", uint64(node.ID()))
	}
	simulatedDisk := seam.Of(&given).FS != nil

	lock, err := claimDirectory(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	defer lock.Release(&err) // unless the store has taken it

	in := newInstance(cfg)
	in.localParts = &localParts{compactionRateChosen: given.CompactionBytesPerSecond != 0}
	in.calls.Offload = detach.NewPool(&in.labels, cfg.Logger)
	if cfg.InMemory && !simulatedDisk {
		in.calls.Offload.Close() // memory cannot hang, so calls stay on their own goroutines
	}

	// The bucket comes before the store, because it may have to restore the directory.
	if err := in.openRemote(ctx, lock != nil); err != nil {
		return nil, errors.Join(in.mapError(err), in.remote.Close())
	}
	if err := in.openStore(lock); err != nil {
		return nil, errors.Join(fmt.Errorf("leat: %w", err), in.remote.Close())
	}
	in.policy = in.newPolicy(policyOf(&given))
	in.shares = in.newShareManager()
	if err := in.openEngine(ctx); err != nil {
		in.calls.Offload.Close() // the engine is the first to have given it goroutines
		in.shares.Close()
		return nil, errors.Join(in.mapError(err), in.remote.Close(), in.store.Close())
	}

	// All parts exist now, so close can undo the rest.
	if err := in.start(ctx, simulatedDisk); err != nil {
		return nil, errors.Join(err, in.close())
	}
	return in.log, nil
}

// newInstance returns the parts of a Log that precede its backend.
func newInstance(cfg Config) *instance {
	in := &instance{
		cfg:      cfg,
		memory:   memory.Resolve(cfg.MemoryBudget),
		labels:   goroutine.NewLabels(cfg.Dir, seam.Of(&cfg).Labels...),
		closed:   make(chan struct{}),
		children: make(map[child]struct{}),
	}
	in.log = &Log{inner: in}
	in.labels.Set(goroutine.Call) // Open and Dial have their own goroutine, from which those of the Log inherit their labels
	in.clock = clockguard.New(cfg.Clock, cfg.Logger)
	in.calls = calls.NewGate(func() error { return in.backend.Err() })
	in.catalog = catalog.New(cfg.TopicDefaults.internal(), cfg.Logger)
	in.producerIDs = produce.NewIDs(func(ctx context.Context) (int64, error) { return in.backend.ReserveProducerIDs(ctx) })
	return in
}

// claimDirectory takes the lock that c asks for. It returns nil if the store's own attempt is enough.
// With Encryption or ReadOnly, it points c to a view of the directory.
func claimDirectory(ctx context.Context, c *Config) (*dirlock.Lock, error) {
	keys, err := cryptfs.LoadKeys(ctx, c.Encryption)
	if err != nil {
		return nil, err
	}
	// The keys are checked before the wait for the lock, so that a deployment with a wrong key fails while its predecessor still runs.
	if _, err := db.Unseal(seam.Of(c).FS, c.Dir, keys); err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	if !c.WaitForLock && !c.ReadOnly && keys == nil {
		return nil, nil
	}
	lock, err := dirlock.Acquire(ctx, dirlock.Options{
		FS:     seam.Of(c).FS,
		Dir:    c.Dir,
		Wait:   c.WaitForLock,
		Shared: c.ReadOnly,
		Logger: c.Logger,
	})
	if err != nil {
		return nil, err
	}
	if err := useView(c, keys); err != nil {
		lock.Release(&err)
		return nil, public(err)
	}
	return lock, nil
}

// useView points c to the file system through which its locked directory is used.
func useView(c *Config, keys cryptfs.Keys) (err error) {
	if c.ReadOnly {
		seam.Of(c).FS, err = db.Unseal(seam.Of(c).FS, c.Dir, keys)
	} else {
		seam.Of(c).FS, err = db.UnsealForWrite(seam.Of(c).FS, c.Dir, keys, c.Logger)
	}
	if err != nil {
		return fmt.Errorf("leat: %w", err)
	}
	if !c.ReadOnly {
		return nil
	}
	if c.Remote != nil {
		c.Remote = new(*c.Remote)
		c.Remote.ReadOnly = true
	}
	seam.Of(c).FS, c.Dir, err = readonly.View(seam.Of(c).FS, c.Dir, memory.Resolve(c.MemoryBudget))
	return err
}

// openRemote connects to the bucket, if there is one, and restores an empty directory from it.
func (in *instance) openRemote(ctx context.Context, locked bool) (err error) {
	in.remote, err = in.newRemote()
	if err != nil {
		return err
	}
	return in.remote.Prepare(ctx, locked)
}

// openStore opens the store, which takes over the lock.
func (in *instance) openStore(lock *dirlock.Lock) (err error) {
	cfg, machine := &in.cfg, seam.Of(&in.cfg)
	in.store, err = store.Open(db.Options{
		Dir:                  cfg.Dir,
		Lock:                 lock.Transfer(),
		FS:                   machine.FS,
		Clock:                cfg.Clock,
		Guard:                in.clock,
		Logger:               cfg.Logger,
		Memory:               in.memory,
		CacheBytes:           cfg.CacheBytes,
		MemTableBytes:        cfg.MemTableBytes,
		TailCacheBytes:       cfg.TailCacheBytes,
		ProducerIDExpiration: cfg.ProducerIDExpiration,
		ApartBytes:           machine.ApartBytes,
		DelaySync:            machine.DelaySync,
		HoldCompactions:      machine.HoldCompactions,
		GuardSpace:           !cfg.ReadOnly,
		ReadOnly:             cfg.ReadOnly,
		Salvage:              true,
		Clustered:            cfg.clustered(),
		Segments:             in.remote.Segments(),
		OnFail:               in.storageFailed,
		OnDamage:             in.damageFound,
		OnHoldsEnded:         func(id base.PartitionID, group string) { in.shares.Settle(id, group) },
	})
	return err
}

// openEngine opens the standalone or the cluster engine.
func (in *instance) openEngine(ctx context.Context) error {
	if err := in.clock.Load(in.store); err != nil {
		return err
	}
	m := local.Machine{
		Store:   in.store,
		Dir:     in.cfg.Dir,
		Clock:   in.cfg.Clock,
		Guard:   in.clock,
		Logger:  in.cfg.Logger,
		Shares:  in.shares,
		Offload: in.calls.Offload,
	}
	// A directory that is a backup must first become that of a Log, also if a cluster is going to start from it.
	if err := standalone.Restore(ctx, host{in}, m, in.cfg.clustered()); err != nil {
		return err
	}
	if node := plug.NodeOf(in.cfg.Cluster); node != nil {
		return in.openNode(ctx, node, m)
	}
	return in.openStandalone(ctx, m)
}

func (in *instance) openStandalone(ctx context.Context, m local.Machine) error {
	if err := identity.Refuse(in.store, in.cfg.Dir, in.cfg.ReadOnly); err != nil {
		return err
	}
	if err := in.remote.Acquire(ctx, in.store); err != nil {
		return err
	}
	e, err := standalone.Open(host{in}, m)
	if err != nil {
		return fmt.Errorf("leat: %s: %w", in.cfg.Dir, err)
	}
	in.setEngine(e)
	return in.policy.Declare(ctx, e)
}

// openNode lets package replication open the cluster engine. It hands that to setEngine through host.SetEngine, because the
// Log needs its engine before the node serves clients.
func (in *instance) openNode(ctx context.Context, node plug.Node, m local.Machine) (err error) {
	in.inheritsAuthentication, err = node.Open(ctx, plug.Log{
		Host:          host{in},
		Machine:       m,
		Seam:          seam.Of(&in.cfg),
		InMemory:      in.cfg.InMemory,
		TopicDefaults: in.cfg.TopicDefaults.internal(),
		Remote:        in.remote,
		Policy:        in.policy,
	})
	return err
}

// start starts the background work and the socket of a Log that has all its parts. Close waits for the functions of calls.Go.
// It ends calls.Stopping() before it flushes the producers, and calls.Context() afterwards.
func (in *instance) start(ctx context.Context, simulatedDisk bool) error {
	if !in.started.CompareAndSwap(false, true) {
		// The store has stopped for a damaged file while the engine was opening; see storageFailed.
		return db.ErrSalvageDue
	}
	if opened := seam.Of(&in.cfg).StoreOpened; opened != nil {
		opened.(func(*store.Store))(in.store)
	}
	in.startDamageReports()
	releaseIdle := func() int64 { return in.store.ReleaseIdle() + in.remote.ReleaseIdle() }
	in.calls.Go(func() { memory.ReturnIdle(in.calls.Context(), releaseIdle, !simulatedDisk) })
	if in.cfg.ReadOnly { // all other background work writes
		return nil
	}
	in.clock.SaveWith(in.store.SetUnsynced) // an fsync would wait for the deletion of obsolete files
	in.calls.Go(func() { in.clock.Run(in.calls.Context()) })
	in.calls.Go(func() { in.queueMaintainer.FollowLeaders(in.calls.Context()) })
	in.calls.Go(func() { in.queueAdmin.FollowTopics(in.calls.Stopping(), in.cfg.Logger) })
	in.calls.Go(in.schedules.Run)
	stored := in.catalog.All()
	in.calls.Go(func() { in.tables.CheckPlacement(in.calls.Stopping(), in.admin, stored) })
	in.calls.Go(func() { in.policy.Run(in.calls.Context()) })
	in.maintenance.Start()
	in.erasure.Check()
	in.calls.Go(func() { in.transactions.Resume(in.calls.Context()) })
	in.remote.Start()
	if err := in.remote.CheckBucket(ctx); err != nil {
		return err
	}
	return in.cfg.Socket.open(ctx, in.log)
}
