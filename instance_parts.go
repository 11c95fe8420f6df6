package leat

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/directory/readonly"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/group/groupadmin"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/operations"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/aggregate"
	"github.com/leatlog/leat/internal/table/index"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/erasure"
	"github.com/leatlog/leat/internal/topic/maintenance"
	"github.com/leatlog/leat/internal/topic/policy"
	"github.com/leatlog/leat/internal/tx/process"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
)

// This file has the constructors of a Log's components, in the order in which they run. Each passes a component the other
// components and the settings that it needs.

func (in *instance) newRemote() (*remote.Service, error) {
	cfg := &in.cfg
	return remote.New(remote.Options{
		Config:            remoteConfigOf(cfg.Remote),
		Clustered:         cfg.clustered(),
		FS:                seam.Of(cfg).FS,
		Dir:               cfg.Dir,
		Clock:             cfg.Clock,
		Guard:             in.clock,
		Logger:            cfg.Logger,
		Labels:            &in.labels,
		Calls:             in.calls,
		RetentionInterval: cfg.RetentionCheckInterval,
		EndBackup:         cfg.EndBackup,
		Memory:            in.memory,
		Every:             func(job string, d time.Duration, pass func(context.Context) bool) { in.maintenance.Every(job, d, pass) },
		OnFailure: func(err error, lag time.Duration) {
			if h := cfg.Hooks.BackupFailed; h != nil {
				in.hook(func() { h(err, lag) })
			}
		},
	})
}

func (in *instance) newPolicy(o policy.Options) *policy.Keeper {
	o.Catalog, o.Store, o.Clock, o.Logger = in.catalog, in.store, in.cfg.Clock, in.cfg.Logger
	return policy.New(o)
}

// newShareManager is called before the engine exists. The Manager calls its functions only after initQueues.
func (in *instance) newShareManager() *share.Manager {
	return share.NewManager(share.Options{
		Clock:  in.cfg.Clock,
		Logger: in.cfg.Logger,
		Labels: &in.labels,
		Memory: in.memory,
		Config: func(group string) (sharetype.Config, <-chan struct{}) {
			return queueadmin.ShareConfig(in.engine, group)
		},
		KeepDead: in.cfg.ReadOnly,
		Compacts: func(topic string) bool {
			t := in.catalog.Topic(topic)
			return t != nil && t.Config().CleanupPolicy.Compacts()
		},
		HasStreams: func(topic string) bool {
			t := in.catalog.Topic(topic)
			return t != nil && t.HasStreams()
		},
		MoveDead: func(ctx context.Context, group string, from base.TopicPartition, m queue.Member, dead []queue.Delivery) error {
			return in.deadLetters.Move(ctx, group, from, m, dead)
		},
	})
}

// setEngine creates the components that depend on the engine.
func (in *instance) setEngine(e engine.Engine) {
	if wrap := seam.Of(&in.cfg).WrapEngine; wrap != nil {
		e = wrap.(func(engine.Engine) engine.Engine)(e)
	}
	if in.cfg.ReadOnly {
		e = readonly.Engine(e)
	}
	in.engine = e
	in.initAccess(e)
	in.admin = &catalog.Admin{
		Catalog:    in.catalog,
		Calls:      in.calls,
		Topics:     e,
		Members:    e,
		AutoCreate: in.cfg.AutoCreateTopics,
		HasBucket:  in.remote.HasBucket(),
		Protector:  aggregate.Protector(in.aggregateEnv),
	}
	in.groups = in.newGroups(e)
	in.transactions = in.newTransactions(e)
	in.setBackend(e, &in.operations)
	in.initQueues(e)
	in.schedules = in.newSchedules()
	in.maintenance = in.newMaintenance(e)
	in.erasure = in.newErasure(e)
	in.remote.Attach(in.store, in.catalog, e, in.maintenance.ReclaimDue)
	in.operations = in.newOperations(e)
	in.opened.Store(true)
}

// initAccess creates the cache of users and ACLs, and finds the stored requirement of authentication.
func (in *instance) initAccess(configs access.Store) {
	in.authentication = clientauth.Cluster{Store: configs}
	if !in.cfg.clustered() {
		s := &clientauth.Standalone{Store: configs}
		configs, in.authentication, in.inheritsAuthentication = s, s, s.Inherits
	}
	in.accessCache = access.NewBook(configs)
}

func (in *instance) newGroups(e engine.Engine) *coordhost.Groups {
	var settings coordhost.Settings
	if !in.cfg.ReadOnly {
		settings = in.store
	}
	return coordhost.NewGroups(coordhost.GroupOptions{
		Config:           (*groupconfig.Config)(&in.cfg.Groups),
		Admin:            in.admin,
		Settings:         settings,
		Backend:          e,
		Configs:          e,
		Labels:           &in.labels,
		OffsetsRetention: in.policy.OffsetsRetention,
		Shares:           in.newSharePartitions(e),
		Clock:            in.cfg.Clock,
		Guard:            in.clock,
		Logger:           in.cfg.Logger,
	})
}

func (in *instance) newSharePartitions(e engine.Engine) *queueadmin.SharePartitions {
	return &queueadmin.SharePartitions{Catalog: in.catalog, Queues: e, Configs: e, Broker: e, Clock: in.cfg.Clock}
}

func (in *instance) newTransactions(e engine.Engine) *coordhost.Transactions {
	return coordhost.NewTransactions(in.admin, txn.Options{
		Logs:          e.TransactionLog,
		NewProducerID: in.producerIDs.Next,
		MaxTimeout:    in.cfg.MaxTransactionTimeout,
		Labels:        &in.labels,
		Clock:         in.cfg.Clock,
		Guard:         in.clock,
		Logger:        in.cfg.Logger,
	})
}

// setBackend creates the components that a dialed Log has too.
func (in *instance) setBackend(b engine.Backend, o operations.Operator) {
	in.backend = b
	in.operator = o
	in.tables = in.newTables()
	in.indexes = in.newIndexes()
	in.updates = in.newUpdates()
	in.workers = in.newWorkers()
}

// newTables returns the set that serves the reads of the Log's tables.
func (in *instance) newTables() *table.Set {
	return table.NewSet(table.Options{
		Calls:     in.calls,
		Catalog:   in.catalog,
		Clock:     in.cfg.Clock,
		Guard:     in.clock,
		Logger:    in.cfg.Logger,
		Labels:    &in.labels,
		Memory:    in.memory,
		View:      in.backend.Rows,
		StaleView: in.backend.StaleRows,
		Clustered: in.backend.LocksReads,
		ReadAt:    in.readAt,
		Notice:    in.operator.AggregateNotice,
		Fetched:   in.metrics.fetch.Fetched,
		Delivered: in.metrics.fetch.Delivered,
	})
}

// newIndexes returns the set that holds the Log's indexes.
func (in *instance) newIndexes() *index.Set {
	failure := func() error {
		if in.dialed() {
			return nil // the server's reads return its failure
		}
		return in.failure()
	}
	return index.NewSet(index.Options{
		Failure:    failure,
		Calls:      in.calls,
		Logger:     in.cfg.Logger,
		LimitBytes: cmp.Or(in.cfg.IndexBytes, int64(in.memory)/2),
		Fetched:    in.metrics.fetch.Fetched,
	})
}

// newUpdates returns the runner of the Log's transactions. It needs the engine and the tables.
func (in *instance) newUpdates() *update.Runner {
	return update.NewRunner(update.Options{
		Committer:     in.backend,
		Tables:        in.tables,
		Catalog:       in.catalog,
		Buffers:       &txbuf.Factory{Host: host{in}, Clock: in.cfg.Clock, Guard: in.clock, Metrics: &in.metrics.produce},
		Calls:         in.calls,
		Callouts:      &in.callouts,
		Labels:        &in.labels,
		Clock:         in.cfg.Clock,
		Logger:        in.cfg.Logger,
		Allocate:      allocateTx,
		MergeWindow:   seam.Of(&in.cfg).MergeWindow,
		IsLeaderError: func(err error) bool { return errors.As(err, new(*LeaderError)) },
	})
}

func (in *instance) newWorkers() *worker.Set {
	return worker.NewSet(worker.Options{
		Topics:     in.admin,
		Registry:   in.operator,
		Queues:     in.backend,
		Configs:    in.backend,
		Leads:      in.backend.Leads,
		Clustered:  in.cfg.clustered() || in.dialed(),
		Updates:    in.updates,
		Calls:      in.calls,
		Callouts:   &in.callouts,
		Labels:     &in.labels,
		Clock:      in.cfg.Clock,
		Logger:     in.cfg.Logger,
		Memory:     in.memory,
		Panicked:   in.callbackPanicked,
		SetHandles: setJobHandles,
	})
}

// initQueues creates the components of queues. It needs the Log's topics, groups and transactions.
func (in *instance) initQueues(e engine.Engine) {
	in.queueAdmin = &queueadmin.Admin{Catalog: in.catalog, Queues: e, Configs: e, Members: e, Groups: in.groups, DeleteGroup: in.log.DeleteGroup}
	in.queueMaintainer = &queueadmin.Maintainer{Catalog: in.catalog, Store: in.store, Queues: e, Configs: e, Members: e, Leads: e.Leads, Logger: in.cfg.Logger}
	in.deadLetters = deadletter.NewMover(deadletter.Options{
		Topics:    in.admin,
		Admin:     in.queueAdmin,
		Queues:    e,
		Configs:   e,
		Updates:   in.updates,
		Access:    in.accessCache,
		Calls:     in.calls,
		Logger:    in.cfg.Logger,
		Consumers: in.consumerEnv(),
		IsDeletedEvent: func(ctx context.Context, p *catalog.Partition, key []byte) (bool, error) {
			return stream.IsDeleted(ctx, in.tables.Of(p.Topic), p, key)
		},
	})
}

// newSchedules needs the Log's topics, tables and transactions.
func (in *instance) newSchedules() *schedule.Service {
	return schedule.New(schedule.Options{
		Topics:  in.admin,
		Tables:  in.tables,
		Updates: in.updates,
		Configs: in.engine,
		Members: in.engine,
		Access:  in.accessCache,
		Leads:   in.engine.Leads,
		Calls:   in.calls,
		Labels:  &in.labels,
		Clock:   in.cfg.Clock,
		Guard:   in.clock,
		Logger:  in.cfg.Logger,
	})
}

func (in *instance) newMaintenance(e engine.Engine) *maintenance.Manager {
	cfg := &in.cfg
	return maintenance.New(maintenance.Options{
		Catalog:                  in.catalog,
		Calls:                    in.calls,
		Store:                    in.store,
		Engine:                   e,
		Clock:                    cfg.Clock,
		Guard:                    in.clock,
		Logger:                   cfg.Logger,
		Labels:                   &in.labels,
		ReadOnly:                 cfg.ReadOnly,
		RetentionInterval:        cfg.RetentionCheckInterval,
		CompactionInterval:       cfg.CompactionInterval,
		CompactionBytesPerSecond: cfg.CompactionBytesPerSecond,
		CompactionRateChosen:     in.compactionRateChosen,
		CompactionLaneBytes:      seam.Of(cfg).CompactionLaneBytes,
		Scrub:                    store.ScrubOptions{BytesPerSecond: cfg.ScrubBytesPerSecond, Delay: seam.Of(cfg).ScrubDelay},
		Policy:                   in.policy,
		ShareGroups:              e.ShareGroups,
		Queues:                   in.queueMaintainer,
		Groups:                   in.groupAdmin(),
		LoadGroups:               in.groups.Load,
		ExpireOffsets:            in.groups.ExpireOffsets,
		Ready:                    e.CheckReady,
		DeleteExpired:            in.updates.DeleteExpired,
		OnCompactionPass:         func() { in.erasure.Check() },
		OnRemoved:                in.recordsRemoved,
		OnCompacted:              in.compacted,
		SlowestAggregate: func(ctx context.Context, p *catalog.Partition) (base.Offset, error) {
			return aggregate.SlowestPosition(ctx, in.aggregateEnv(), p)
		},
	})
}

func (in *instance) newErasure(e engine.Engine) *erasure.Service {
	return erasure.New(erasure.Options{
		Catalog:     in.catalog,
		Calls:       in.calls,
		Store:       in.store,
		Engine:      e,
		Maintenance: in.maintenance,
		Queues:      in.queueMaintainer,
		Policy:      in.policy,
		Positions:   in.readerPositions,
		Clock:       in.cfg.Clock,
		Logger:      in.cfg.Logger,
		Labels:      &in.labels,
		AwaitAggregates: func(ctx context.Context, report progress.Reporter, patience time.Duration) error {
			return aggregate.Await(ctx, in.aggregateEnv(), report, patience)
		},
		FoldsStreams: func(ctx context.Context, rows *catalog.Topic) (bool, error) {
			return aggregate.FoldsStreams(ctx, in.aggregateEnv(), rows)
		},
		CompleteDeletions: func(ctx context.Context, p *catalog.Partition) (bool, error) {
			return stream.CompleteDeletions(ctx, in.tables.Of(p.Topic), p, in.updates)
		},
		CancelEvents: func(ctx context.Context, group string, p *catalog.Partition, stream []byte, beforeVersion int64) error {
			return in.jobAdmin().CancelEvents(ctx, group, p, stream, beforeVersion)
		},
	})
}

func (in *instance) jobAdmin() *jobadmin.Admin {
	return &jobadmin.Admin{Queues: in.queueAdmin, DeadLetters: in.deadLetters, Logger: in.cfg.Logger}
}

func (in *instance) newOperations(e engine.Engine) operations.Local {
	return operations.Local{
		Topics:      in.admin,
		Calls:       in.calls,
		Engine:      e,
		Maintenance: in.maintenance,
		Remote:      in.remote,
		Queues:      in.queueAdmin,
		Jobs:        in.jobAdmin(),
		DeadLetters: in.deadLetters,
		Schedules:   in.schedules,
		Aggregates:  in.aggregateEnv,
	}
}

// The functions below collect what the objects of a program need, such as a consumer. They run for each such object.

func (in *instance) consumerEnv() consume.Env {
	return consume.Env{Catalog: in.catalog, Calls: in.calls, Logger: in.cfg.Logger, Metrics: &in.metrics.fetch, Memory: in.memory}
}

func (in *instance) memberEnv() member.Env {
	return member.Env{
		Env:       in.consumerEnv(),
		Groups:    in.groups,
		Config:    (*groupconfig.Config)(&in.cfg.Groups),
		Committer: in.backend,
		Clock:     in.cfg.Clock,
		Labels:    &in.labels,
		Callouts:  &in.callouts,
		Counters:  &in.metrics.members,
		NewLostError: func(group, id string, lost []base.TopicPartition, cause error) error {
			return &MemberLostError{Group: group, Member: id, Partitions: publicPartitions(lost), Err: cause}
		},
	}
}

func (in *instance) groupAdmin() *groupadmin.Admin {
	return &groupadmin.Admin{Catalog: in.catalog, Calls: in.calls, Groups: in.groups, Backend: in.backend, Broker: in.backend}
}

func (in *instance) processEnv() process.Env {
	return process.Env{
		Member:      in.memberEnv(),
		Updates:     in.updates,
		Topics:      in.admin,
		DeadLetters: in.deadLetters,
		Counters:    &in.metrics.process,
		Panicked:    in.callbackPanicked,
	}
}

func (in *instance) aggregateEnv() aggregate.Env {
	return aggregate.Env{
		Env:        in.memberEnv(),
		Topics:     in.admin,
		GroupAdmin: in.groupAdmin(),
		Tables:     in.tables,
		Updates:    in.updates,
		Guard:      in.clock,
		NoElection: seam.Of(&in.cfg).NoElection,
	}
}
