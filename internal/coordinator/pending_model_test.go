package coordinator

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
)

// TestTransactionsModel is TestModel without members. Transactional and plain commits go to only a
// few partitions, so that each partition sees every kind of failure.
func TestTransactionsModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t, map[string]int32{"t": 2, "u": 1})
		defer m.close(t)
		m.clients = []*client{{epoch: -1}}
		t.Repeat(map[string]func(*rapid.T){
			"commit":   func(t *rapid.T) { m.commit(t, nil) },
			"transact": m.transact,
			"again":    m.transact,
			"end":      m.end,
			"forget":   m.forgetOffset,
			"compact":  m.compact,
			"topic":    m.topic,
			"advance":  m.advance,
			"failure":  m.failure,
			"takeover": func(*rapid.T) { m.c.Unload(0) },
			"":         m.check,
		})
		m.checkCompacted(t)
	})
}

// modelProducer commits offsets for the model's group in transactions.
type modelProducer struct {
	id      int64
	pending map[base.TopicPartition]modelOffset
	ended   []base.Offset // -1, then the marker offset of each of its transactions
}

type modelOffset struct {
	offset int64 // increases with each commit
	at     time.Time
}

func (m *model) producer(id int64) *modelProducer {
	if m.producers[id] == nil {
		m.producers[id] = &modelProducer{id: id, pending: map[base.TopicPartition]modelOffset{}, ended: []base.Offset{-1}}
	}
	return m.producers[id]
}

// draw returns a request's Producer, which may be left over from an earlier transaction.
func (p *modelProducer) draw(t *rapid.T) *Producer {
	late := rapid.IntRange(0, 4).Draw(t, "late") == 0
	return &Producer{ID: p.id, Ended: p.ended[max(0, len(p.ended)-1-map[bool]int{true: 1}[late])]}
}

func (p *modelProducer) late(r *Producer) bool { return r != nil && r.Ended != p.ended[len(p.ended)-1] }

func (m *model) drawProducer(t *rapid.T) *modelProducer {
	return m.producer(rapid.Int64Range(0, 2).Draw(t, "producer"))
}

func (m *model) transact(t *rapid.T) { m.commit(t, m.drawProducer(t)) }

func (m *model) end(t *rapid.T) { m.endOf(t, m.drawProducer(t).id) }

// endOf ends a transaction. The coordinator may be notified late, twice, or only through the log.
func (m *model) endOf(t *rapid.T, id int64) {
	p := m.producer(id)
	commit := rapid.Bool().Draw(t, "commit")
	at := m.log.mark(id, 0, commit)
	p.ended = append(p.ended, at)
	if rapid.Bool().Draw(t, "meanwhile") {
		m.reset(t)
	}
	notify := rapid.IntRange(0, 2).Draw(t, "told")
	if notify == 0 {
		m.c.Unload(0)
	}
	for range notify {
		m.c.EndTransaction(0, id, commit, at)
	}
	for k, o := range p.pending {
		if commit && o.offset > m.offsets[k] {
			m.offsets[k], m.committed[k] = o.offset, o.at
		}
	}
	clear(p.pending)
}

func (m *model) compact(t *rapid.T) { m.log.compact(rapid.Bool().Draw(t, "tombstones")) }

// forgetOffset deletes a partition's committed and pending offsets.
func (m *model) forgetOffset(t *rapid.T) {
	k := base.TopicPartition{Topic: "t", Partition: 0}
	if m.counts[k.Topic] == 0 {
		t.Skip("no such topic")
	}
	m.log.fail = nil
	_, err := m.c.DeleteOffsets(context.Background(), DeleteRequest{Group: "g", Partitions: []TopicPartitions{{Topic: k.Topic, Partitions: []int32{k.Partition}}}})
	if err != nil {
		require.ErrorIs(t, err, ErrGroupNotFound)
	}
	delete(m.offsets, k)
	for _, p := range m.producers {
		delete(p.pending, k)
	}
}

// reset commits an offset if the group has no members.
func (m *model) reset(t *rapid.T) {
	k := base.TopicPartition{Topic: "t", Partition: 0}
	if m.counts[k.Topic] == 0 {
		return
	}
	m.next++
	_, err := m.c.ResetOffsets(context.Background(), ResetRequest{Group: "g", Offsets: []OffsetCommit{{Topic: k.Topic, Offset: base.Offset(m.next)}}})
	if err != nil {
		require.True(t, errors.Is(err, ErrNonEmptyGroup) || errors.Is(err, ErrNotAvailable), "%v", err)
	}
	if m.log.has(base.Offset(m.next)) {
		m.offsets[k], m.committed[k] = int64(m.next), m.clock.Now()
	}
}

func (m *model) isPending(k base.TopicPartition) bool {
	for _, p := range m.producers {
		if _, pending := p.pending[k]; pending {
			return true
		}
	}
	return false
}

// checkPending verifies that RequireStable withholds offsets that a transaction may change.
func (m *model) checkPending(t *rapid.T) {
	req := FetchRequest{Group: "g", RequireStable: true}
	for _, topic := range sortedKeys(m.counts) {
		for p := range m.counts[topic] {
			req.Partitions = append(req.Partitions, TopicPartitions{Topic: topic, Partitions: []int32{p}})
		}
	}
	got, err := m.c.FetchOffsets(context.Background(), req)
	require.NoError(t, err)
	for _, o := range got {
		k := base.TopicPartition{Topic: o.Topic, Partition: o.Partition}
		if m.isPending(k) {
			require.ErrorIs(t, o.Err, ErrUnstableOffset)
			require.Equal(t, base.NoOffset, o.Offset)
			continue
		}
		require.NoError(t, o.Err)
		want := int64(base.NoOffset)
		if committed, any := m.offsets[k]; any {
			want = committed
		} else if o.Partition > 0 && o.Offset == 0 && o.CommittedAt.IsZero() {
			continue // it was added after the group's first commit
		}
		require.Equal(t, want, int64(o.Offset), fmt.Sprint(k))
	}
}
