package coordinator

import (
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// maxPatterns bounds how many different regular expressions the members of a group subscribe by.
const maxPatterns = 100

// checkPattern returns a *GroupError of ErrInvalidRegex for what cannot be compiled.
func checkPattern(group, text string) error {
	if _, err := eventloop.CompilePattern(text); err != nil {
		return &GroupError{Group: group, Detail: fmt.Sprintf("%q: %v", clip([]byte(text), 64), err), Err: ErrInvalidRegex}
	}
	return nil
}

// roomForPattern reports whether a member of the group may have this pattern, which others
// may have too.
func (g *group) roomForPattern(text string, except *member) bool {
	others := make(map[string]struct{})
	for _, m := range g.members {
		if m != except && m.meta.regex != "" && m.meta.regex != text {
			others[m.meta.regex] = struct{}{}
		}
	}
	return len(others) < maxPatterns
}

// matchPatterns looks up which topics the patterns of the group's members match now.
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
			matched[text] = nil // of a log of another hand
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
	seen := make(map[view][]string) // most members see the same
	for _, m := range g.members {
		if m.sight == nil || m.meta.regex == "" {
			m.seen = nil
			continue
		}
		v := view{m.meta.regex, *m.sight}
		topics, done := seen[v]
		if !done {
			for _, name := range matched[v.pattern] {
				if v.Sees(name) {
					topics = append(topics, name)
				}
			}
			seen[v] = topics
		}
		m.seen = topics
	}
}

// look notes which topics a member may know of, and reports whether the group has to rebalance: for
// another reason, which is changed, or since it subscribes to others by that. Nothing of it is
// durable: of a group that was just loaded a member is taken to see all until it is heard of.
func (t *tx) look(g *group, m *member, now *access.Sight, changed bool) bool {
	if changed || m.meta.regex == "" || m.sight.Equal(now) {
		m.sight = now
		return changed
	}
	had, known := g.topics(m), g.matched != nil
	m.sight = now
	return t.readTopics(g) != g.meta.hash || known && !slices.Equal(had, g.topics(m))
}

// topics returns the names that a member subscribes to, by name and by pattern, ascending.
func (g *group) topics(m *member) []string {
	matched := g.matched[m.meta.regex]
	if m.sight != nil {
		matched = m.seen
	}
	if m.meta.regex == "" || len(matched) == 0 {
		return m.meta.topics
	}
	all := append(slices.Clone(m.meta.topics), matched...)
	slices.Sort(all)
	return slices.Compact(all)
}
