package queueadmin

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
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/properties"
)

const (
	// topicPrefix and a topic's name form a hidden property of a queue. Its value is the version of the topic that was attached last.
	// The coordinator forgets a deleted topic, as Kafka's does, although the next worker would run the jobs of its successor.
	topicPrefix = "leat.share.topic."
	// rememberedMax limits those properties. Deleted topics give way to others.
	rememberedMax = 256
	// The real time after a failure of FollowTopics doubles between these limits.
	reattachRetryMin, reattachRetryMax = 100 * time.Millisecond, 5 * time.Second
)

// WithoutTopics returns a group's properties without the hidden ones, which name topics that a client may not describe.
func WithoutTopics(stored map[string]string) map[string]string {
	visible := maps.Clone(stored)
	maps.DeleteFunc(visible, func(name, _ string) bool { return strings.HasPrefix(name, topicPrefix) })
	return visible
}

// RememberTopic adds the hidden property for a topic of which that many partitions are attached. It reverses WithoutTopics
// for a backup, and does nothing for a share group with Kafka's defaults.
func RememberTopic(stored map[string]string, topic string, id engine.TopicID, partitions int) {
	if _, configured := stored[properties.ShareKeep]; configured && len(stored)-len(WithoutTopics(stored)) < rememberedMax {
		stored[topicPrefix+topic] = formatVersion(id, partitions)
	}
}

// AttachedPartitions returns the number of a topic's partitions in which a queue with these properties has got state.
func AttachedPartitions(stored map[string]string, topic string, id engine.TopicID) int {
	version := stored[topicPrefix+topic]
	if version == "" {
		return 0
	}
	count, _ := strings.CutPrefix(version, fmt.Sprintf("%x/", id[:]))
	n, _ := strconv.Atoi(count) // 0 for the version of another topic
	return n
}

// FollowTopics attaches the recreated topics and added partitions of all queues, now and after each change of the topics, until
// ctx is done.
func (a *Admin) FollowTopics(ctx context.Context, logger *slog.Logger) {
	faults := statelog.New(logger, base.SystemClock{})
	changed := make(chan struct{}, 1) // never closed
	defer a.Catalog.Observe(func(string) { base.Signal(changed) })()
	var index readers
	var all sync.WaitGroup
	defer all.Wait()
	running := make(map[string]bool) // each queue has its own goroutine, so that an unavailable partition delays no other
	finished := make(chan string)    // never closed
	start := func(group string) {
		if running[group] || len(a.outdated(group)) == 0 {
			return
		}
		running[group] = true
		all.Go(func() {
			a.attachWithRetries(ctx, group, faults)
			select {
			case finished <- group:
			case <-ctx.Done():
			}
		})
	}
	for ctx.Err() == nil {
		configured := a.Configs.ConfigsChanged()
		for _, group := range index.changed(a.Catalog, a.Configs.ConfigSet()) {
			start(group)
		}
		select {
		case <-changed:
		case <-configured: // Register may have stored a version that was already outdated
		case group := <-finished:
			delete(running, group)
			start(group) // its topics may have changed again
		case <-ctx.Done():
		}
	}
}

// attachWithRetries returns once a queue's outdated topics are attached, or ctx is done.
func (a *Admin) attachWithRetries(ctx context.Context, group string, faults *statelog.Log) {
	for pause := time.Duration(0); ctx.Err() == nil; {
		err := a.attach(ctx, group, a.outdated)
		if err == nil {
			faults.End(group)
			return
		}
		if pause > 0 && ctx.Err() == nil { // one failure is usual while the coordinator learns of the topic
			faults.Begin(slog.LevelWarn, group, "", err, "attaching new partitions to their queue failed; retrying", "group", group)
		}
		pause = base.NextDelay(pause, reattachRetryMin, reattachRetryMax)
		_ = base.Sleep(ctx, base.SystemClock{}, pause) // the loop checks the context
	}
}

// Reattach attaches those topics of a queue that were deleted and created again. Actions find added partitions by themselves,
// and need not wait for them.
func (a *Admin) Reattach(ctx context.Context, group string) error {
	return a.attach(ctx, group, a.recreated)
}

func (a *Admin) attach(ctx context.Context, group string, pending func(group string) []string) error {
	if len(pending(group)) == 0 {
		return nil
	}
	unlock, err := a.lock(ctx, group)
	if err != nil {
		return err
	}
	defer unlock()
	if err := a.Configs.RefreshConfigs(ctx); err != nil { // they may have been detached
		return engine.MapError(err)
	}
	topics := pending(group)
	if len(topics) == 0 {
		return nil
	}
	err = a.attachRemembered(ctx, group, topics)
	if errors.Is(err, coordinator.ErrGroupNotFound) { // the group was deleted, and only its settings are left
		err = forget(ctx, a.Configs, group, topics...)
	} else if err == nil && len(pending(group)) > 0 { // they have changed again
		err = coordinator.ErrNotAvailable
	}
	if err != nil {
		return fmt.Errorf("attaching the topics %q to queue %q: %w", topics, group, err)
	}
	return nil
}

// attachRemembered is Register, but restores neither a group nor a remembered topic that was deleted meanwhile.
func (a *Admin) attachRemembered(ctx context.Context, group string, topics []string) error {
	c, err := a.Groups.Service(ctx, true)
	if err != nil {
		return err
	}
	versions := a.versions(topics) // first, because the coordinator may miss a later change
	if err := c.AttachShareTopics(ctx, group, topics); err != nil {
		return coordhost.MapError(err)
	}
	return a.alterRemembered(ctx, group, func(now map[string]string) map[string]string {
		next := maps.Clone(now)
		for name, version := range versions {
			if now[topicPrefix+name] != "" {
				next[topicPrefix+name] = version
			}
		}
		return next
	})
}

// remembering is the key of the lock that admits one call of alterRemembered. In a cluster, concurrent ones would make each other repeat.
type remembering struct{}

// lock acquires this node's lock for a key. That of a group's name keeps attach from undoing Delete or Detach, and is acquired
// before remembering.
func (a *Admin) lock(ctx context.Context, key any) (unlock func(), _ error) {
	for own := make(chan struct{}); ; {
		other, held := a.locks.LoadOrStore(key, own)
		if !held {
			return func() { a.locks.Delete(key); close(own) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// recreated returns the remembered topics of a queue that have another id now.
func (a *Admin) recreated(group string) []string { return a.differing(group, idOf) }

// outdated also returns those with another number of partitions.
func (a *Admin) outdated(group string) []string { return a.differing(group, versionOf) }

// differing returns the remembered topics whose stored version does not begin with the result of prefix.
func (a *Admin) differing(group string, prefix func(*catalog.Topic) string) (topics []string) {
	for property, version := range a.Configs.Configured(groupconfig.Resource(group)) {
		if name, ok := strings.CutPrefix(property, topicPrefix); ok {
			if t := a.Catalog.Topic(name); t != nil && !strings.HasPrefix(version+"/", prefix(t)+"/") && a.isConfigured(group) {
				topics = append(topics, name)
			}
		}
	}
	return topics
}

// remember stores the topics that the coordinator has attached. It costs no request if the named ones are stored.
func (a *Admin) remember(ctx context.Context, c engine.Groups, group string, named map[string]string) error {
	if now := a.Configs.Configured(groupconfig.Resource(group)); maps.Equal(now, a.withTopics(now, named, named)) {
		return nil
	}
	attached, err := c.ShareTopics(ctx, group)
	if err != nil {
		return coordhost.MapError(err)
	}
	topics := a.versions(attached) // a worker attaches its topics concurrently, and one write serves all
	return a.alterRemembered(ctx, group, func(now map[string]string) map[string]string { return a.withTopics(now, topics, named) })
}

func (a *Admin) alterRemembered(ctx context.Context, group string, alter func(now map[string]string) map[string]string) error {
	unlock, err := a.lock(ctx, remembering{})
	if err != nil {
		return err
	}
	defer unlock()
	return engine.MapError(a.Configs.AlterConfigured(ctx, groupconfig.Resource(group), func(now map[string]string) (map[string]string, error) {
		return alter(now), nil
	}))
}

func (a *Admin) existing(names []string) (topics []*catalog.Topic) {
	for _, name := range names {
		if t := a.Catalog.Topic(name); t != nil {
			topics = append(topics, t)
		}
	}
	return topics
}

// versions returns the versions of the topics that exist, by name.
func (a *Admin) versions(names []string) map[string]string {
	all := make(map[string]string)
	for _, t := range a.existing(names) {
		all[t.Name] = versionOf(t)
	}
	return all
}

// withTopics adds topics to the properties of a queue. A share group with Kafka's defaults keeps Kafka's behavior.
// Only a version in named replaces a stored one, because the coordinator also lists a topic that it has failed to attach.
func (a *Admin) withTopics(now, topics, named map[string]string) map[string]string {
	if _, configured := now[properties.ShareKeep]; !configured {
		return now
	}
	next, free := maps.Clone(now), rememberedMax
	var deleted []string
	for property := range now {
		if name, ok := strings.CutPrefix(property, topicPrefix); ok {
			free--
			if a.Catalog.Topic(name) == nil {
				deleted = append(deleted, property)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		stored, known := next[topicPrefix+name]
		switch {
		case known:
		case free > 0:
			free--
		case len(deleted) > 0:
			delete(next, deleted[0])
			deleted = deleted[1:]
		default:
			continue
		}
		next[topicPrefix+name] = cmp.Or(named[name], stored, topics[name])
	}
	return next
}

// forget keeps topics from being attached again.
func forget(ctx context.Context, configs engine.Configs, group string, topics ...string) error {
	if !slices.ContainsFunc(topics, func(name string) bool { return remembers(configs, group, name) }) {
		return nil
	}
	return engine.MapError(configs.AlterConfigured(ctx, groupconfig.Resource(group), func(now map[string]string) (map[string]string, error) {
		next := maps.Clone(now)
		for _, name := range topics {
			delete(next, topicPrefix+name)
		}
		return next, nil
	}))
}

func remembers(configs engine.Configs, group, topic string) bool {
	return configs.Configured(groupconfig.Resource(group))[topicPrefix+topic] != ""
}

// remembersOther reports whether a queue has read a topic of that name with another id.
func remembersOther(configs engine.Configs, group, topic string, id coordinator.TopicID) bool {
	version := configs.Configured(groupconfig.Resource(group))[topicPrefix+topic]
	return version != "" && !strings.HasPrefix(version, id.String())
}

func idOf(t *catalog.Topic) string { return fmt.Sprintf("%x", t.ID[:]) }

// versionOf changes whenever the name of t gets a new partition.
func versionOf(t *catalog.Topic) string { return formatVersion(t.ID, len(t.Partitions())) }

func formatVersion(id engine.TopicID, partitions int) string {
	return fmt.Sprintf("%x/%d", id[:], partitions)
}
