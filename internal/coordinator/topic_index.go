package coordinator

import (
	"regexp"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// maxChangedTopics limits the changes that wait for a partition's next cycle. After more, the cycle
// checks all groups.
const maxChangedTopics = 1024

// topicIndex finds the groups of a partition that a topic change concerns: those with a subscription,
// a committed or pending offset, or share partitions in the topic. It treats the nodes of in-process members like
// topics; see nodeKey. Any goroutine may call topicChanged; the other methods belong to the event loop.
type topicIndex struct {
	// wake is signaled when takeStale has work. It is never closed.
	wake chan struct{}
	// stale holds the groups that the next cycle must check against the topics.
	stale map[string]struct{}

	mu       sync.Mutex // the event loop reads topics and patterns without it
	topics   map[string]references
	patterns map[string]*patternUse
	changed  map[string]struct{}
	all      bool // all groups are stale
}

// references counts, by group, the references to a topic or a pattern.
type references map[string]int

// drop removes a reference, and reports whether it was the last of all groups.
func (r references) drop(group string) (last bool) {
	r[group]--
	if r[group] == 0 {
		delete(r, group)
	}
	return len(r) == 0
}

// patternUse is a regular expression that members subscribe to.
type patternUse struct {
	re     *regexp.Regexp // nil if the pattern is invalid, which it is only in a log that leat did not write
	groups references
}

func newTopicIndex() *topicIndex {
	return &topicIndex{wake: make(chan struct{}, 1), topics: make(map[string]references),
		patterns: make(map[string]*patternUse), all: true}
}

// add records that a group refers to a topic once more.
func (x *topicIndex) add(group, topic string) {
	if x.topics[topic] == nil {
		x.mu.Lock()
		x.topics[topic] = make(references)
		x.noteLocked(topic) // topicChanged has ignored any change since the request looked the topic up
		x.mu.Unlock()
	}
	x.topics[topic][group]++
}

// remove undoes add.
func (x *topicIndex) remove(group, topic string) {
	if x.topics[topic].drop(group) {
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.topics, topic)
	}
}

// subscribe adds the topics and the pattern of a member.
func (x *topicIndex) subscribe(group string, m *memberValue) {
	for _, topic := range m.topics {
		x.add(group, topic)
	}
	if m.regex == "" {
		return
	}
	if x.patterns[m.regex] == nil {
		re, _ := eventloop.CompilePattern(m.regex) // see patternUse.re
		x.mu.Lock()
		x.patterns[m.regex] = &patternUse{re, make(references)}
		x.mu.Unlock()
		x.markStale(group) // topicChanged may have ignored a change, as in add
	}
	x.patterns[m.regex].groups[group]++
}

// unsubscribe undoes subscribe.
func (x *topicIndex) unsubscribe(group string, m *memberValue) {
	for _, topic := range m.topics {
		x.remove(group, topic)
	}
	if m.regex != "" && x.patterns[m.regex].groups.drop(group) {
		x.mu.Lock()
		defer x.mu.Unlock()
		delete(x.patterns, m.regex)
	}
}

// topicChanged wakes the event loop if the change may concern one of its groups. It does not block.
func (x *topicIndex) topicChanged(name string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.topics[name] != nil || len(x.patterns) > 0 {
		x.noteLocked(name)
	}
}

func (x *topicIndex) noteLocked(name string) {
	if len(x.changed) < maxChangedTopics {
		x.changed = insert(x.changed, name)
	} else {
		x.all = true
	}
	base.Signal(x.wake)
}

// markStale has the next cycle check a group.
func (x *topicIndex) markStale(group string) {
	x.stale = insert(x.stale, group)
	base.Signal(x.wake)
}

// takeStale returns the groups to check, in ascending order, or all if that is every group.
func (x *topicIndex) takeStale() (groups []string, all bool) {
	x.mu.Lock()
	changed, all, stale := x.changed, x.all, x.stale
	x.changed, x.all, x.stale = nil, false, nil
	x.mu.Unlock()
	if all || len(changed)+len(stale) == 0 {
		return nil, all
	}
	for name := range changed {
		for group := range x.topics[name] {
			stale = insert(stale, group)
		}
		for _, p := range x.patterns {
			if p.re != nil && p.re.MatchString(name) {
				for group := range p.groups {
					stale = insert(stale, group)
				}
			}
		}
	}
	return sortedKeys(stale), false
}

// insert adds a name to a set, which may be nil.
func insert(set map[string]struct{}, name string) map[string]struct{} {
	if set == nil {
		set = make(map[string]struct{})
	}
	set[name] = struct{}{}
	return set
}
