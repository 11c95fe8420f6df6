package policy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

const (
	writeTimeout  = 10 * time.Second
	retryInterval = 10 * time.Second
	recordBytes   = 4 << 10 // above the size of a standalone Log's record
)

// Options configures a Keeper.
type Options struct {
	// Explicit has the settings of this process. With Reset, its unset fields replace the stored values too.
	Explicit Policy
	Reset    bool
	Fixed    Fixed
	Node     base.NodeID // 0 if standalone
	// ReadOnly means that the process deletes nothing, and so need not set the stored values.
	ReadOnly bool

	// Catalog receives the effective topic defaults.
	Catalog *catalog.Catalog
	Store   *store.Store
	Clock   base.Clock
	Logger  *slog.Logger
}

// Keeper stores the policy of a Log, and follows its changes. It is safe for concurrent use.
type Keeper struct {
	o        Options
	own      declaration
	faults   *statelog.Log
	state    atomic.Pointer[state]
	unstored atomic.Pointer[error] // why the declaration is not stored yet
	engine   engine.Engine         // set by Declare
}

// state is what a Keeper derives from one version of the record.
type state struct {
	stored    record
	merged    record // stored, with the declaration of this process
	effective Policy
	invalid   error
}

// New returns the Keeper of a Log without a record. The engine reports a record to Changed.
func New(o Options) *Keeper {
	k := &Keeper{o: o, own: newDeclaration(o.Node, o.Explicit, o.Reset), faults: statelog.New(o.Logger, o.Clock)}
	k.Changed(nil)
	return k
}

// Changed implements engine.SettingsHost.PolicyChanged. The declaration of this process applies even before it is stored.
func (k *Keeper) Changed(stored map[string]string) (topics bool) {
	s := &state{stored: stored, merged: stored}
	if !k.own.in(stored) {
		s.merged = k.own.merge(stored)
	}
	s.effective, s.invalid = k.o.Explicit.with(s.merged)
	k.o.Catalog.SetDefaults(s.effective.Topics)
	old := k.state.Swap(s)
	return old == nil || old.effective.Topics != s.effective.Topics
}

// Effective returns the settings in force. Those that are unset have their built-in default. The caller must not modify them.
func (k *Keeper) Effective() *Policy { return &k.state.Load().effective }

// Export returns the record for a backup.
func (k *Keeper) Export() map[string]string {
	r := newRecord()
	maps.Copy(r, k.state.Load().merged)
	r.keepNodes()
	return r
}

// Retains reports whether background retention may run.
func (k *Keeper) Retains() bool { return k.Effective().RetentionInterval >= 0 }

// Compacts reports whether background compaction may run.
func (k *Keeper) Compacts() bool { return k.Effective().CompactionInterval >= 0 }

// OffsetsRetention returns how long an empty group's offsets are kept, which may be topicconfig.Forever.
func (k *Keeper) OffsetsRetention() time.Duration {
	return cmp.Or(k.Effective().OffsetsRetention, topicconfig.Forever)
}

// Declare stores the declaration of this process. It returns a ConfigError if that contradicts a stored setting. If the write
// fails, as on a full disk, Run repeats it. Declare must be called once, before the Log serves calls.
func (k *Keeper) Declare(ctx context.Context, e engine.Engine) error {
	k.engine = e
	s := k.state.Load()
	if err := s.effective.Topics.Validate(); err != nil && (k.own.values.Has("min.compaction.lag.ms") || k.own.values.Has("max.compaction.lag.ms")) {
		return fmt.Errorf("%w; one of the two is stored with the data, so set both", err)
	}
	if d := s.effective.ProducerIDExpiration; d > 0 && k.o.Node == 0 { // replicated partitions have a fixed one
		k.o.Store.SetProducerIDExpiration(d)
	}
	k.write(ctx)
	for _, alert := range k.policyAlerts() {
		k.o.Logger.Warn("deletion policy needs attention", "alert", alert)
	}
	for _, alert := range k.ignoredAlerts() {
		k.o.Logger.Warn("setting is not applied", "alert", alert)
	}
	return nil
}

// Run repeats the write of Declare until it has succeeded, or ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for k.unstored.Load() != nil && base.Sleep(ctx, k.o.Clock, retryInterval) == nil {
		k.write(ctx)
	}
}

// errNotFinalized is why a cluster of the first release has no record: storing one would prevent a rollback.
var errNotFinalized = errors.New("the cluster uses metadata version 1; finalize its upgrade")

// write stores the declaration, or records why it cannot.
func (k *Keeper) write(ctx context.Context) {
	err := k.tryWrite(ctx)
	if err == nil {
		k.unstored.Store(nil)
		k.faults.End(versionKey)
		return
	}
	k.unstored.Store(&err)
	if ctx.Err() == nil && err != errNotFinalized {
		k.faults.Begin(slog.LevelWarn, versionKey, "", err, "storing the deletion policy failed; retrying")
	}
}

func (k *Keeper) tryWrite(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	var before, after record
	change := func(now map[string]string) (_ map[string]string, err error) {
		before = now
		after, err = k.next(now)
		return after, err
	}
	if _, err := change(k.engine.Configured(engine.PolicyResource())); err != nil || maps.Equal(before, after) {
		return err
	}
	if k.o.Node == 0 {
		if err := k.o.Store.AdmitInternal(recordBytes); err != nil {
			return err
		}
	}
	if err := k.engine.AlterConfigured(ctx, engine.PolicyResource(), change); err != nil {
		return err
	}
	if k.o.Node == 0 { // only a cluster's engine reports later changes
		k.Changed(after)
	}
	for _, s := range settings {
		if before != nil && before[s.name] != after[s.name] {
			k.o.Logger.Info("deletion policy changed", "setting", s.name, "from", show(before[s.name]), "to", show(after[s.name]))
		}
	}
	return nil
}

// next returns the record that replaces now.
func (k *Keeper) next(now record) (record, error) {
	r := maps.Clone(now)
	if now == nil {
		r = newRecord()
		restored := k.engine.Configured(raftmeta.Resource{Kind: raftmeta.ResourceNode})[properties.RestoredOffsetsRetention]
		if minutes, err := strconv.ParseInt(restored, 10, 64); err == nil { // an earlier release has restored a backup
			r.setOffsetsMinutes(minutes)
		}
	}
	var members []string
	if k.o.Node != 0 {
		v, err := k.engine.View()
		if err != nil {
			return nil, err
		}
		if v.Image.Settings().MetadataVersion < raftmeta.MetadataV2 {
			return nil, errNotFinalized
		}
		for b := range v.Image.Brokers() {
			members = append(members, nodeKey(b.ID))
		}
	}
	r.keepNodes(members...)
	return k.own.merge(r), nil
}

// show formats a stored value for people.
func show(value string) string {
	if value == topicconfig.Forever.String() {
		return "forever"
	}
	return cmp.Or(value, "the default")
}

// Alerts describes where the settings in effect are not those that this process would expect. Declare must have been called.
func (k *Keeper) Alerts() []string { return append(k.policyAlerts(), k.ignoredAlerts()...) }

func (k *Keeper) policyAlerts() (alerts []string) {
	add := func(format string, args ...any) { alerts = append(alerts, fmt.Sprintf(format, args...)) }
	s := k.state.Load()
	if s.invalid != nil {
		add("the stored deletion policy is invalid, so retention and compaction are off; set the value again: %v", s.invalid)
	}
	if err := k.unstored.Load(); err != nil && (*err != errNotFinalized || len(k.own.values) > 0) {
		add("the deletion policy is not stored, so it applies only to this process: %v", *err)
	}
	for _, setting := range settings {
		name, value := setting.name, s.merged[setting.name]
		switch own := k.own.values; {
		case own.Has(name) && own.Get(name) != value:
			nodes := s.merged.declared(name)
			maps.DeleteFunc(nodes, func(_, v string) bool { return v == own.Get(name) })
			remedy := "restart the node to apply its value"
			if len(nodes) > 0 {
				remedy = "another value is set on node " + strings.Join(slices.Sorted(maps.Keys(nodes)), ", ")
			}
			add("%s is set to %s, but the cluster uses %s: %s", name, show(own.Get(name)), show(value), remedy)
		case !own.Has(name) && name == retentionChecks && value != "":
			add("background retention is off, because another start disabled it; set RetentionCheckInterval (--retention-check-interval)")
		case !own.Has(name) && name == compactionChecks && value != "":
			add("background compaction is off, because another start disabled it; set CompactionInterval (--compaction-interval)")
		}
	}
	return slices.Concat(alerts, k.unsetAlerts(s.merged))
}
