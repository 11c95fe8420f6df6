package coordinator

import (
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// watchers holds the channels that tell in-process members to send a heartbeat early.
type watchers struct {
	mu sync.Mutex
	by map[memberName]map[*watcher]struct{}
}

type watcher struct {
	// c buffers one signal and is never closed.
	c chan struct{}
}

func (w *watcher) signal() { base.Signal(w.c) }

// OffsetsWatcher is a member id for Watch. It is signaled by the first commit after each FetchOffsets that names partitions and
// no member. Like a dialed member, it may be on any node.
const OffsetsWatcher = dialedPrefix + "offsets"

// Watch returns a channel that is signaled when the member's next heartbeat would return something
// new: a new epoch or assignment, a released partition, the member's removal, or that the
// coordinator was unloaded or closed. It is also signaled when a transaction ends that caused
// ErrUnstableOffset. Signals may be coalesced. The channel is never closed.
//
// Call Watch before the first heartbeat, with a member id chosen by the caller; the member need not
// exist yet. Events before Watch are reported by the next heartbeat. Call stop when done; it may be
// called more than once.
func (c *Coordinator) Watch(group, member string) (changes <-chan struct{}, stop func()) {
	name := memberName{group, member}
	w := &watcher{c: make(chan struct{}, 1)}
	c.watchers.mu.Lock()
	defer c.watchers.mu.Unlock()
	if c.watchers.by[name] == nil {
		c.watchers.by[name] = make(map[*watcher]struct{})
	}
	c.watchers.by[name][w] = struct{}{}
	return w.c, func() {
		c.watchers.mu.Lock()
		defer c.watchers.mu.Unlock()
		delete(c.watchers.by[name], w)
		if len(c.watchers.by[name]) == 0 {
			delete(c.watchers.by, name)
		}
	}
}

// Wake signals the watchers of a member, and reports whether it has any.
func (c *Coordinator) Wake(group, member string) bool {
	c.watchers.mu.Lock()
	defer c.watchers.mu.Unlock()
	found := c.watchers.by[memberName{group, member}]
	for watcher := range found {
		watcher.signal()
	}
	return len(found) > 0
}

// wake signals the watchers of a member, which may be on another node.
func (c *Coordinator) wake(name memberName) {
	if !c.Wake(name.group, name.member) && c.opts.WakeMember != nil {
		c.opts.WakeMember(name.group, name.member)
	}
}

// fireAll signals the watchers of all members of the matching groups.
func (w *watchers) fireAll(match func(group string) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, set := range w.by {
		if match(name.group) {
			for watcher := range set {
				watcher.signal()
			}
		}
	}
}
