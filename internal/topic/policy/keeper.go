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
	// grace is the running time for which data of an earlier release waits for its owner's settings. That release
	// stored none, so a process that sets none may be the owner or a script. A full disk waits only graceWhenFull.
	grace         = 24 * time.Hour
	graceWhenFull = time.Hour
	// graceOfCompaction is the part of grace in which compaction waits too. A busy table could fill the disk in a day.
	graceOfCompaction = time.Hour
	// downtimeCreditMax is how much of the time between two runs counts, so that short runs end the grace period too.
	downtimeCreditMax = time.Hour

	writeTimeout  = 10 * time.Second
	writeInterval = 5 * time.Minute // between writes of the remaining grace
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
	// graceLeft is a time.Duration. It is grace until Declare has found out whether the data is of an earlier release.
	graceLeft atomic.Int64
	found     atomic.Pointer[evidence] // never nil
	engine    engine.Engine            // set by Declare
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
	k.graceLeft.Store(int64(grace))
	k.found.Store(new(evidence))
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
	if k.inGrace() {
		r[graceKey] = grace.String()
	}
	r.set(keptKey, k.kept())
	return r
}

// inGrace reports whether data of an earlier release still waits for its owner's settings.
func (k *Keeper) inGrace() bool {
	s := k.state.Load()
	return k.graceLeft.Load() > 0 && !k.own.setsRetention() && s.stored.undecided()
}

// kept returns why the built-in retention does not apply to data of an earlier release, or "".
func (k *Keeper) kept() string {
	s := k.state.Load()
	if s.stored.undecided() {
		return cmp.Or(s.merged[keptKey], k.found.Load().kept)
	}
	return s.merged[keptKey]
}

// Retains reports whether background retention may run.
func (k *Keeper) Retains() bool { return k.Effective().RetentionInterval >= 0 }

// Expires reports whether retention may delete a topic's records by their age. Only a background pass waits for the grace period.
// The caller must read the topic's config afterwards.
func (k *Keeper) Expires(t *catalog.Topic, background bool) bool {
	if t.Given().Retention != 0 {
		return true
	}
	waits := k.kept() != "" || background && k.inGrace()
	stored := k.Effective().Topics.Retention // it ends the wait a moment before it reaches the topics
	return !waits && (stored == 0 || stored == t.Config().Retention)
}

// Compacts reports whether background compaction may run on a topic.
func (k *Keeper) Compacts(t *catalog.Topic) bool {
	waits := k.inGrace() && time.Duration(k.graceLeft.Load()) > grace-graceOfCompaction && !k.o.Store.Full()
	return k.Effective().CompactionInterval >= 0 && (!waits || catalog.IsInternal(t.Name))
}

// OffsetsRetention returns how long an empty group's offsets are kept, or 0 for the default.
func (k *Keeper) OffsetsRetention() time.Duration {
	s := k.state.Load()
	unread := s.stored == nil && k.graceLeft.Load() > 0 // the first write may find a value of an earlier release
	if d := s.effective.OffsetsRetention; d != 0 || !unread && !k.inGrace() && k.kept() == "" {
		return d
	}
	return topicconfig.Forever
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
	if topics, _ := k.o.Catalog.Count(); s.stored == nil && topics == 0 {
		k.graceLeft.Store(0)
	} else if left, err := time.ParseDuration(s.stored[graceKey]); err == nil {
		k.graceLeft.Store(int64(left))
		now := k.o.Clock.Now().UnixMilli()
		down := now - min(now, s.stored.millis(countedKey))
		k.spend(time.Duration(min(down, downtimeCreditMax.Milliseconds())) * time.Millisecond)
	}
	if s.stored.undecided() && !k.own.setsAge() && k.Retains() { // disabled checks explain old records, and keep them
		found := k.inspect(s.stored.millis(writtenKey))
		k.found.Store(&found)
	}
	k.write(ctx, true)
	for _, alert := range k.policyAlerts() {
		k.o.Logger.Warn("deletion policy needs attention", "alert", alert)
	}
	for _, alert := range k.ignoredAlerts() {
		k.o.Logger.Warn("setting is not applied", "alert", alert)
	}
	return nil
}

// Run repeats a failed Declare, and counts the grace period down. It returns when neither is needed, or ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for done := k.unstored.Load() == nil && !k.inGrace(); !done; {
		wait := writeInterval
		if k.unstored.Load() != nil {
			wait = retryInterval
		}
		elapsed, timer := stopwatch(k.o.Clock), k.o.Clock.NewTimer(wait)
		select {
		case <-timer.C():
		case <-ctx.Done():
			timer.Stop()
			return
		}
		k.spend(max(wait, elapsed()))
		done = k.write(ctx, k.unstored.Load() != nil) && !k.inGrace()
	}
}

// spend shortens the grace period.
func (k *Keeper) spend(d time.Duration) {
	left := time.Duration(k.graceLeft.Add(-int64(d)))
	if full, _ := k.o.Store.DiskFull(); full != nil && left <= grace-graceWhenFull {
		k.graceLeft.Store(0)
	}
}

// stopwatch measures the monotonic time of a test's clock, which can pass a timer by days at once. Other clocks read 0.
func stopwatch(clock base.Clock) func() time.Duration {
	c, ok := clock.(interface{ Elapsed() time.Duration })
	if !ok {
		return func() time.Duration { return 0 }
	}
	start := c.Elapsed()
	return func() time.Duration { return c.Elapsed() - start }
}

// errNotFinalized is why a cluster of the first release has no record: storing one would prevent a rollback.
var errNotFinalized = errors.New("the cluster uses metadata version 1; finalize its upgrade")

// write stores the remaining grace and, with declare, the declaration. It reports whether it succeeded.
func (k *Keeper) write(ctx context.Context, declare bool) bool {
	err := k.tryWrite(ctx, declare)
	switch {
	case err == nil:
		k.unstored.Store(nil)
		k.faults.End(versionKey)
		return true
	case declare:
		k.unstored.Store(&err)
	}
	if ctx.Err() == nil && err != errNotFinalized {
		k.faults.Begin(slog.LevelWarn, versionKey, "", err, "storing the deletion policy failed; retrying")
	}
	return false
}

func (k *Keeper) tryWrite(ctx context.Context, declare bool) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	var before, after record
	change := func(now map[string]string) (_ map[string]string, err error) {
		before = now
		after, err = k.next(now, declare)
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
func (k *Keeper) next(now record, declare bool) (record, error) {
	r := maps.Clone(now)
	if now == nil {
		r = newRecord()
		restored := k.engine.Configured(raftmeta.Resource{Kind: raftmeta.ResourceNode})[properties.RestoredOffsetsRetention]
		if minutes, err := strconv.ParseInt(restored, 10, 64); err == nil { // an earlier release has restored a backup
			r.setOffsetsMinutes(minutes)
		}
	}
	if found := k.found.Load(); now.undecided() && found.written > 0 {
		r.set(keptKey, cmp.Or(r[keptKey], found.kept))
		r[writtenKey] = cmp.Or(r[writtenKey], strconv.FormatInt(found.written, 10))
	}
	left := time.Duration(k.graceLeft.Load())
	if stored, err := time.ParseDuration(now[graceKey]); left <= 0 {
		r.endGrace()
	} else if now == nil || err == nil && (declare || left < stored) {
		r[graceKey], r[countedKey] = min(left, cmp.Or(stored, left)).String(), strconv.FormatInt(k.o.Clock.Now().UnixMilli(), 10)
	}
	if !declare {
		return r, nil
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

func show(value string) string { return cmp.Or(value, "the default") }

// Alerts describes where the settings in effect are not those that this process would expect. Declare must have been called.
func (k *Keeper) Alerts() []string { return append(k.policyAlerts(), k.ignoredAlerts()...) }

func (k *Keeper) policyAlerts() (alerts []string) {
	add := func(format string, args ...any) { alerts = append(alerts, fmt.Sprintf(format, args...)) }
	s := k.state.Load()
	if s.invalid != nil {
		add("the stored deletion policy is invalid, so retention and compaction are off; set the value again: %v", s.invalid)
	}
	if err := k.unstored.Load(); err != nil && (*err != errNotFinalized || k.own.setsRetention()) {
		add("the deletion policy is not stored, so it applies only to this process: %v", *err)
	}
	if why := k.kept(); why != "" {
		add("the data is of a release that stored no deletion policy: the default retention of 7 days is suspended, because %s; "+
			"set TopicDefaults.Retention (--topic-default retention.ms)", why)
	} else if k.inGrace() {
		add("the data is of a release that stored no deletion policy: the default retention of 7 days applies after %v more of running time; "+
			"to decide now, set TopicDefaults.Retention (--topic-default retention.ms)", time.Duration(k.graceLeft.Load()).Round(time.Minute))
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
