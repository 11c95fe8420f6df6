package maintenance

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// unlimitedNamedMax is the number of topics that the alert of a full disk names.
const unlimitedNamedMax = 3

// unlimitedAlerts names the largest topics that keep all their records, while the disk is full or nearly so.
func (m *Manager) unlimitedAlerts() []string {
	if !m.o.Store.NearlyFull() {
		return nil
	}
	var topics []*catalog.Topic
	sizes := make(map[*catalog.Topic]int64)
	for _, t := range m.o.Catalog.All() {
		rule := newRetentionRule(t.Config(), clockguard.Reading{})
		if rule.byTime || rule.bySize || t.Config().CleanupPolicy.Compacts() {
			continue
		}
		size, err := m.localBytes(t)
		if err != nil {
			return []string{fmt.Sprintf("the size of topic %q, which has no retention, is unknown: %v", t.Name, err)}
		}
		if size > 0 {
			topics, sizes[t] = append(topics, t), size
		}
	}
	if len(topics) == 0 {
		return nil
	}
	slices.SortFunc(topics, func(a, b *catalog.Topic) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.Name, b.Name))
	})
	var names []string
	for _, t := range topics[:min(len(topics), unlimitedNamedMax)] {
		names = append(names, fmt.Sprintf("%q (%s)", t.Name, bytesize.Format(sizes[t])))
	}
	return []string{fmt.Sprintf("the largest topics without a retention on the disk are %s; to free space, set TopicConfig.Retention (retention.ms)",
		strings.Join(names, ", "))}
}

// localBytes returns the size of a topic on this node's disk, without opening its partitions.
func (m *Manager) localBytes(t *catalog.Topic) (size int64, err error) {
	var ids []base.PartitionID
	for _, p := range t.Partitions() {
		ids = append(ids, p.At.ID())
	}
	peekErr := m.o.Store.Peek(ids, func(_ int, p store.Peek, failed error) { size, err = size+p.Bytes, cmp.Or(err, failed) })
	for _, id := range ids {
		tiered, failed := m.o.Store.TieredBytes(id)
		size, err = size-tiered, cmp.Or(err, failed)
	}
	return size, cmp.Or(peekErr, err)
}
