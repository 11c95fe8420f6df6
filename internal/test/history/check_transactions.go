package history

import (
	"maps"
	"slices"
)

// checkTransactions checks that no node holds only part of a transaction (invariant 11).
func (c *checker) checkTransactions() {
	type node struct {
		holds  map[Partition]bool
		values map[string]bool
	}
	nodes := make(map[string]*node)
	for _, r := range c.replicas {
		if !c.facts(r.Partition).Transactional {
			continue
		}
		n := nodes[r.Name]
		if n == nil {
			n = &node{make(map[Partition]bool), make(map[string]bool)}
			nodes[r.Name] = n
		}
		n.holds[r.Partition] = true
		for _, rec := range r.Records {
			n.values[rec.Value] = true
		}
	}
	parts := make(map[string][]*send)
	for _, s := range c.tries {
		if s.Transaction != "" {
			parts[s.Transaction] = append(parts[s.Transaction], s)
		}
	}
	names := slices.Sorted(maps.Keys(nodes))
	for _, transaction := range slices.Sorted(maps.Keys(parts)) {
		if parts[transaction][0].outcome == OK {
			c.report.Transactions++
		}
		for _, name := range names {
			n := nodes[name]
			var there, missing *send
			for _, s := range parts[transaction] {
				for _, v := range s.Values {
					switch {
					case n.values[v]:
						there = s
					case n.holds[s.Partition]:
						missing = s
					}
				}
			}
			if there != nil && missing != nil {
				c.violated(11, append(slices.Clone(there.ops), missing.ops...), "transaction %s is torn on replicas of %s: %q is in %s, and %q is not in %s",
					transaction, name, there.Values, there.Partition, missing.Values, missing.Partition)
			}
		}
	}
}
