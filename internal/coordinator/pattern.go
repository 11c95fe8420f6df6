package coordinator

import (
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// maxPatterns limits the distinct regular expressions in a group's subscriptions.
const maxPatterns = 100

// checkPattern returns a *GroupError wrapping ErrInvalidRegex if text does not compile.
func checkPattern(group, text string) error {
	if _, err := eventloop.CompilePattern(text); err != nil {
		return &GroupError{Group: group, Detail: fmt.Sprintf("%q: %v", clip([]byte(text), 64), err), Err: ErrInvalidRegex}
	}
	return nil
}

// canAddPattern reports whether the group stays within maxPatterns if a member uses this pattern.
// Members may share a pattern.
func (g *group) canAddPattern(text string, except *member) bool {
	others := make(map[string]struct{})
	for _, m := range g.members {
		if m != except && m.meta.regex != "" && m.meta.regex != text {
			others[m.meta.regex] = struct{}{}
		}
	}
	return len(others) < maxPatterns
}

// matchPatterns evaluates the members' patterns against the current topics.
func (t *tx) matchPatterns(g *group) {
	matched := make(map[string][]string)
	var names []string
	for _, m := range g.members {
		text := m.meta.regex
		if _, done := matched[text]; text == "" || done {
			continue
		}
		re, err := eventloop.CompilePattern(text)
		if err != nil {
			matched[text] = nil // only in a log that leat did not write
			continue
		}
		if names == nil {
			names = t.opts.Topics.Names()
		}
		var topics []string
		for _, name := range names {
			if re.MatchString(name) {
				topics = append(topics, name)
			}
		}
		matched[text] = topics
	}
	g.matched = matched
	type view struct {
		pattern string
		access.Sight
	}
	seen := make(map[view][]string) // most members share the same view
	for _, m := range g.members {
		if m.topicFilter == nil || m.meta.regex == "" {
			m.visibleTopics = nil
			continue
		}
		v := view{m.meta.regex, *m.topicFilter}
		topics, done := seen[v]
		if !done {
			for _, name := range matched[v.pattern] {
				if v.Sees(name) {
					topics = append(topics, name)
				}
			}
			seen[v] = topics
		}
		m.visibleTopics = topics
	}
}

// updateTopicFilter records which topics a member is authorized to see. It reports whether the
// group must rebalance, either because changed is set or because the new filter changes the
// subscription. Filters are not durable: after a load, a member is assumed to see all topics until
// its next heartbeat.
func (t *tx) updateTopicFilter(g *group, m *member, now *access.Sight, changed bool) bool {
	if changed || m.meta.regex == "" || m.topicFilter.Equal(now) {
		m.topicFilter = now
		return changed
	}
	had, known := g.topics(m), g.matched != nil
	m.topicFilter = now
	return t.readTopics(g) != g.meta.hash || known && !slices.Equal(had, g.topics(m))
}

// topics returns the topics that a member subscribes to by name or pattern, in ascending order.
func (g *group) topics(m *member) []string {
	matched := g.matched[m.meta.regex]
	if m.topicFilter != nil {
		matched = m.visibleTopics
	}
	if m.meta.regex == "" || len(matched) == 0 {
		return m.meta.topics
	}
	all := append(slices.Clone(m.meta.topics), matched...)
	slices.Sort(all)
	return slices.Compact(all)
}
