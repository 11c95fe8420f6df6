package mirror_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/mirror"
)

func (w *world) consumed(offset leat.Offset) {
	require.NoError(w.t, w.source.SetGroupOffsets(w.t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {Offset: offset}}))
}

// rest translates an offset of the group "g", and returns what the group then reads on the target.
func (w *world) rest(m *running, offset leat.Offset) (values []string) {
	w.consumed(offset)
	require.NoError(w.t, m.RewindGroups(w.t.Context(), "g"))
	offsets, err := w.target.GroupOffsets(w.t.Context(), "g")
	require.NoError(w.t, err)
	require.Len(w.t, offsets, 1)
	for _, r := range w.target.read("out", 0) {
		if r.Offset >= offsets[leat.TopicPartition{Topic: "out"}].Offset {
			values = append(values, string(r.Value))
		}
	}
	return values
}

func TestTranslateEveryOffset(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		for round := range 4 { // each crash leaves duplicates, or an aborted transaction
			m := w.start()
			m.flush()
			sprung := w.target.link.before(kmsg.Produce, w.target.link.loseResponses)
			w.source.add(0, numbers(5*round, 5*round+5)...)
			<-sprung
			w.crash(m)
		}
		m := w.start()
		m.flush()
		m.stop()
		for offset := range 21 {
			got := w.rest(m, leat.Offset(offset))
			if w.exactlyOnce {
				assert.Equal(t, numbers(offset, 20), got)
			} else {
				assert.Subset(t, got, numbers(offset, 20))
				assert.LessOrEqual(t, len(got), 2*(20-offset)+5)
			}
		}
	})
}

func TestTranslateSkipsNothingAfterLateDuplicates(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, numbers(0, 30)...)
		m := w.start()
		m.flush()
		w.target.write(w.target.read("out")[:20]...) // the round of a crashed mirror arrives after those of its successor
		w.source.add(0, numbers(30, 60)...)
		m.flush()
		for offset := range 61 {
			assert.Subset(t, w.rest(m, leat.Offset(offset)), numbers(offset, 60), "offset %d", offset)
		}
	})
}

func TestTranslateWithDroppedAndDeletedRecords(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, numbers(0, 10)...)
		m := w.start(func(c *mirror.Config) { c.Map = func(r *leat.Record) (bool, error) { return r.Offset%2 == 0, nil } })
		m.flush()
		w.target.write(leat.Record{Topic: "out", Value: []byte("new")}) // producers have moved to the target
		assert.Equal(t, []string{"6", "8", "new"}, w.rest(m, 5))
		assert.Equal(t, []string{"new"}, w.rest(m, 10))
		require.NoError(t, fixture.Partition(t, w.target.Log, "out", 0).DeleteRecords(t.Context(), 4))
		assert.Equal(t, []string{"8", "new"}, w.rest(m, 1))
	})
}

// After a migration by backup, both sides have the records before the cutover.
func TestTranslateAfterEarlierRecords(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.target.create("out", leat.TopicConfig{})
		w.source.add(0, numbers(0, 5)...)
		w.target.write(slices.Repeat([]leat.Record{{Topic: "out"}}, 5)...)
		w.reset(5)
		m := w.start()
		m.flush()
		assert.Empty(t, w.rest(m, 5))
		w.source.add(0, numbers(5, 8)...)
		m.flush()
		for offset := 5; offset <= 8; offset++ {
			assert.Equal(t, numbers(offset, 8), w.rest(m, leat.Offset(offset)))
		}
		w.consumed(4)
		assert.ErrorContains(t, m.TranslateGroups(t.Context(), "g"), "has another source")
	})
}

func TestTranslateRejects(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		m.stop()
		translate := func() error { return m.TranslateGroups(t.Context(), "g") }
		assert.ErrorContains(t, translate(), "no committed offset")
		assert.ErrorContains(t, m.TranslateGroups(t.Context(), group), "not a consumer's group")

		w.source.add(0, "1")
		w.consumed(2)
		assert.ErrorIs(t, translate(), mirror.ErrNotCopied)

		w.consumed(1)
		member := fixture.JoinGroup(t, w.target.Log, "g", []string{"out"})
		fixture.Collect(t, member, 1)
		assert.ErrorContains(t, translate(), "has members on the target")
		require.NoError(t, member.Close())

		w.target.write(leat.Record{Topic: "out"})
		m = w.start()
		m.flush()
		assert.ErrorContains(t, translate(), "offset 1 has another source")
		w.target.grow("out", 2)
		assert.ErrorContains(t, translate(), fmt.Sprintf("its target %q has 2", "out"))
	})
}

// copyBack copies the topic "out" of a site to the source.
func (w *world) copyBack(from *site) {
	cfg := w.config()
	cfg.Name, cfg.Topics = "opposite", map[string]string{"out": "in"}
	m := run(w.t, mirror.Local(from.Log), mirror.Local(w.source.Log), cfg)
	m.flush()
	m.stop()
}

func TestTranslateOnTheWayBack(t *testing.T) {
	for _, variant := range []string{"plain", "no new records", "reset to the cutover", "left behind"} {
		t.Run(variant, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				w.target.create("out", leat.TopicConfig{})
				for i := range 6 {
					if w.target.write(leat.Record{Topic: "out", Value: fmt.Append(nil, i)}); i%3 == 2 {
						w.copyBack(w.target)
					}
				}
				end := func() leat.Offset { return fixture.Bounds(t, fixture.Topic(t, w.source.Log, "in"), 0)[1] }
				switch variant {
				case "reset to the cutover":
					w.reset(end())
				case "left behind":
					w.target.write(leat.Record{Topic: "out", Value: []byte("late")})
				}
				if variant != "no new records" {
					w.source.add(0, numbers(6, 9)...)
				}
				m := w.start()
				m.flush()
				for offset := range end() + 1 {
					want := valuesOf(slices.DeleteFunc(w.source.read("in"), func(r leat.Record) bool { return r.Offset < offset }))
					if variant == "left behind" {
						assert.Subset(t, w.rest(m, offset), append(want, "late"), "offset %d", offset)
					} else {
						assert.Equal(t, want, w.rest(m, offset), "offset %d", offset)
					}
				}
			})
		})
	}
}

func TestTranslateMovesNoGroupBack(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.source.add(0, numbers(0, 5)...)
		w.source.add(1, numbers(0, 5)...)
		m := w.start()
		m.flush()
		set := func(s *site, group, topic string, first, second leat.Offset) {
			require.NoError(t, s.SetGroupOffsets(t.Context(), group,
				map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: topic}: {Offset: first}, {Topic: topic, Partition: 1}: {Offset: second}}))
		}
		get := func(group string) []leat.Offset {
			all, err := w.target.GroupOffsets(t.Context(), group)
			require.NoError(t, err)
			return []leat.Offset{all[leat.TopicPartition{Topic: "out"}].Offset, all[leat.TopicPartition{Topic: "out", Partition: 1}].Offset}
		}
		set(w.source, "g", "in", 2, 2)
		set(w.source, "h", "in", 5, 3)
		set(w.target, "g", "out", 4, 1)
		err := m.TranslateGroups(t.Context(), "g", "h")
		require.ErrorIs(t, err, mirror.ErrGroupAhead)
		assert.ErrorContains(t, err, "out/0@4 instead of 2")
		assert.Equal(t, []leat.Offset{4, 2}, get("g"))
		assert.Equal(t, []leat.Offset{5, 3}, get("h"))

		set(w.target, "h", "out", fixture.Bounds(t, fixture.Topic(t, w.target.Log, "out"), 0)[1], 3)
		assert.NoError(t, m.TranslateGroups(t.Context(), "h"), "it has passed at most a marker")
		require.NoError(t, m.RewindGroups(t.Context(), "g"))
		assert.Equal(t, []leat.Offset{2, 2}, get("g"))
	})
}

func TestTranslateAgainAfterTheCutover(t *testing.T) {
	for _, variant := range []string{"empty partition", "reset", "second migration"} {
		t.Run(variant, func(t *testing.T) {
			inWorld(t, true, func(t *testing.T, w *world) {
				in := w.source.create("in", leat.TopicConfig{})
				if variant != "empty partition" {
					w.source.add(0, numbers(0, 5)...)
				}
				m := w.start()
				m.flush()
				m.stop()
				want := numbers(5, 8)
				for _, value := range want {
					w.target.write(leat.Record{Topic: "out", Value: []byte(value)})
				}
				if variant != "empty partition" {
					w.reset(5)
				}
				if variant == "second migration" {
					w.copyBack(w.target)
					want = nil
				}
				m = w.start()
				m.flush()
				assert.Equal(t, want, w.rest(m, fixture.Bounds(t, in, 0)[1]))
			})
		})
	}
}

func TestTranslateRejectsMergedTopics(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.create("later", leat.TopicConfig{})
		w.source.add(0, "unread")
		m := w.start()
		m.flush()
		m.stop()
		m = w.start(func(c *mirror.Config) { c.Topics["later"] = "out" })
		m.flush()
		require.NoError(t, w.source.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {}, {Topic: "later"}: {}}))
		assert.ErrorContains(t, m.TranslateGroups(t.Context(), "g"), "have the same target")
	})
}
