package leat

import (
	"context"
	"net"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/policy"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// host adapts a Log to the interfaces that its engine and producers need.
type host struct{ in *instance }

var (
	_ engine.Host  = host{}
	_ plug.Host    = host{}
	_ produce.Host = host{}
)

func (h host) Begin(ctx context.Context) error { return h.in.begin(ctx) }
func (h host) End()                            { h.in.end() }
func (h host) Context() context.Context        { return h.in.calls.Context() }
func (h host) Draining() context.Context       { return h.in.calls.Draining() }
func (h host) StorageFailed(err error)         { h.in.storageFailed(err) }
func (h host) CallRepairHooks(r engine.Repair) { h.in.repaired(r) }

// TopicChanged implements engine.Host.
func (h host) TopicChanged(t *engine.Topic, gone bool) {
	known := h.in.catalog.ByID(t.ID)
	hasTTL := known != nil && known.Config().RowTTL != 0 || t.Properties[topicconfig.RowTTLProperty] != ""
	h.in.catalog.Apply(t, gone)
	h.in.declarations.TopicChanged(known)
	if h.in.dialed() {
		return
	}
	if hasTTL && h.in.opened.Load() { // otherwise maintenance finds the table when it starts
		h.in.maintenance.TTLChanged(t.ID)
	}
	if gone && known != nil {
		for _, p := range known.Partitions() {
			h.in.shares.Unload(p.At.ID(), storetype.ErrPartitionDropped)
		}
	}
}

// CallTopicHooks implements engine.Host.
func (h host) CallTopicHooks(topic string, partitions int, gone bool) {
	if gone {
		h.in.topicDeleted(topic)
	} else {
		h.in.topicCreated(topic, partitions)
	}
}

// Retain implements engine.Host.
func (h host) Retain(ctx context.Context, id engine.TopicID, numbers []int32) (engine.Retained, error) {
	return h.in.maintenance.RetainLocal(ctx, id, numbers)
}

// Compact implements engine.Host.
func (h host) Compact(ctx context.Context, id engine.TopicID, numbers []int32) (engine.Compacted, error) {
	return h.in.maintenance.CompactLocal(ctx, id, numbers)
}

func (h host) ReclaimNow(ctx context.Context) error { return h.in.maintenance.Reclaim(ctx) }

func (h host) PollErasure(ctx context.Context, id string) (eraseapi.Status, error) {
	return h.in.erasure.Poll(ctx, id)
}

func (h host) Coordinator(ctx context.Context, create bool) (*coordinator.Coordinator, error) {
	return h.in.groups.Local(ctx, create)
}
func (h host) ExistingCoordinator() *coordinator.Coordinator {
	if !h.in.opened.Load() {
		return nil
	}
	return h.in.groups.Existing()
}
func (h host) GroupTopics() coordinator.Topics { return coordhost.Topics{Catalog: h.in.catalog} }
func (h host) Transactions(ctx context.Context, create bool) (*txn.Coordinator, error) {
	return h.in.transactions.Local(ctx, create)
}

// SetEngine implements plug.Host.
func (h host) SetEngine(e engine.Engine) *access.Book {
	h.in.setEngine(e)
	return h.in.accessCache
}

// EnsureAdmin implements plug.Host.
func (h host) EnsureAdmin(ctx context.Context, o *kafka.Options) error {
	return h.in.ensureAdmin(ctx, o)
}

// ServeKafka implements plug.Host.
func (h host) ServeKafka(ctx context.Context, ln net.Listener, name string, inherited *access.Policy, configure func(*kafka.Options)) error {
	return h.in.serveKafka(ctx, ln, name, inherited, []KafkaOption{configure})
}

// Workers implements engine.Host. It may be called while the engine opens, like DropJob.
func (h host) Workers(group string) int {
	if !h.in.opened.Load() {
		return 0
	}
	return h.in.workers.Count(group)
}

// DropJob implements engine.Host.
func (h host) DropJob(group string, job queueapi.JobID) {
	if h.in.opened.Load() {
		h.in.workers.Drop(group, job)
	}
}

// StopWorkers implements client.Host.
func (h host) StopWorkers(cause error) {
	if h.in.opened.Load() {
		h.in.workers.Stop(cause)
	}
}

// Topic implements produce.Host.
func (h host) Topic(ctx context.Context, name string) (*produce.Topic, error) {
	t, err := h.in.admin.ForProduce(ctx, name, topicconfig.Config{})
	if err != nil {
		return nil, public(err)
	}
	return t.ProducerView(), nil
}

func (h host) NewProducerID(ctx context.Context) (int64, error) { return h.in.producerIDs.Next(ctx) }
func (h host) LeadersChanged() <-chan struct{}                  { return h.in.backend.LeadersChanged() }
func (h host) Guard(what string, fn func())                     { h.in.guard(what, fn) }

// Error implements produce.Host.
func (h host) Error(topic string, partition int32, err error) error {
	return public(catalog.PartitionError(topic, partition, err))
}

// Rules implements engine.Host.
func (h host) Rules(t *engine.Topic) engine.Rules {
	c := h.in.catalog.Effective(h.in.catalog.ConfigOf(t.Name, t.Settings))
	return engine.Rules{MinInSync: c.MinInSyncReplicas, Compacts: c.CleanupPolicy.Compacts(), Table: c.Table, TombstonesKept: c.DeleteRetention,
		TimestampBounds: c.TimestampBounds}
}

// EncodeSettings implements engine.Host.
func (h host) EncodeSettings(s engine.Settings) (engine.Stored, error) {
	return h.in.catalog.ConfigOf("", s).Encode()
}

// DecodeSettings implements engine.Host.
func (h host) DecodeSettings(s engine.Stored) (engine.Settings, error) {
	c, err := topicconfig.Decode(s)
	return c.Settings(), err
}

// Defaults implements engine.Host.
func (h host) Defaults() engine.Defaults {
	return engine.Defaults{AsOf: h.in.cfg.Clock.Now().UTC(), Topics: h.in.catalog.Inherited(),
		OffsetsRetentionMinutes: h.in.policy.Effective().OffsetsRetentionMinutes(), Policy: h.in.policy.Export()}
}

// PolicyChanged implements engine.Host.
func (h host) PolicyChanged(stored map[string]string) bool { return h.in.policy.Changed(stored) }

// RestoredPolicy implements engine.Host.
func (h host) RestoredPolicy(stored map[string]string, source *engine.Defaults) map[string]string {
	return policy.Restored(stored, source)
}

// RestoredSettings implements engine.Host.
func (h host) RestoredSettings(topic string, s engine.Settings, source engine.Defaults) engine.Settings {
	limit := topicconfig.MessageBytesMax
	if h.in.cfg.clustered() {
		limit = engine.ClusterBatchBytesMax
	}
	return h.in.catalog.Restored(topic, s, source, h.in.cfg.Clock.Now(), limit)
}
