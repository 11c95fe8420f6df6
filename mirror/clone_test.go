package mirror_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
)

// clone returns a site with a copy of the disk. That takes time: records whose timestamps differ in the same few bits as their
// values would have the same checksum.
func (s *site) clone() *site {
	time.Sleep(time.Second)
	c := newSite(s.t)
	s.close()
	c.close()
	c.disk.Restore(s.disk.Save())
	s.open()
	c.open()
	return c
}

// withImages runs a test with topics that a mirror has not seen yet, and after its first copy.
func withImages(t *testing.T, test func(t *testing.T, w *world, atOnce bool)) {
	t.Parallel()
	for i := range 4 {
		used, atOnce := i&1 != 0, i&2 != 0
		t.Run(fmt.Sprint("used=", used, ",atOnce=", atOnce), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
				w.target.create("out", leat.TopicConfig{})
				if used {
					w.source.put("image", "image")
					m := w.start()
					m.flush()
					m.stop()
				}
				test(t, w, atOnce)
			})
		})
	}
}

func TestClonedTargetStops(t *testing.T) {
	withImages(t, func(t *testing.T, w *world, atOnce bool) {
		other := *w
		other.target = w.target.clone()
		first := w.start()
		first.flush()
		var second *running
		if atOnce {
			second = other.start()
			second.flush() // it lacks nothing yet
		}
		other.target.write(leat.Record{Topic: "out"}, leat.Record{Topic: "out"}) // so that the end offset fits
		w.source.put("a", "a")
		first.flush()
		if atOnce {
			require.ErrorIs(t, second.tryFlush(time.Minute), mirror.ErrNameInUse)
			assert.EqualValues(t, -1, second.Status().Lag())
			assert.NoError(t, first.Status().Err())
		}
		if first.stop(); !atOnce {
			second = other.start()
		}
		await(t, "the stop", func() bool {
			require.NotZero(t, second.Status().Lag())
			return errors.Is(second.Status().Err(), mirror.ErrTargetChanged)
		})
		second.stop()

		w.source.put("b", "b")
		w.start().flush()
		assert.Subset(t, w.target.copies(0), []string{"a", "b"}, "the clone does not stop the original")
		other.start(func(c *mirror.Config) { c.Name = "renamed" }).flush()
		assert.Subset(t, other.target.copies(0), []string{"a", "b"})
	})
}

func TestStandbyStopsCheckingItsTarget(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		run(t, mirror.Local(w.source.Log), mirror.Local(w.target.Log), w.config()).flush()
		standby := w.start()
		for i := range 6 {
			if i == 2 {
				w.target.link.before(kmsg.ListOffsets, func() { t.Error("the standby has checked its target again") })
			}
			w.source.add(0, "value")
			standby.flush()
		}
	})
}

func TestClonedSourcesWorkOrStop(t *testing.T) {
	withImages(t, func(t *testing.T, w *world, atOnce bool) {
		edges := []world{*w, *w, *w}
		edges[1].source, edges[2].source = w.source.clone(), w.source.clone()
		mirrors, stopped := make([]*running, len(edges)), make(map[int]bool)
		want := w.target.copies(0)
		for round := range 3 {
			for i, edge := range edges {
				values := []string{fmt.Sprint("first ", i, round), fmt.Sprint("last ", i, round)}
				edge.source.put(values[0], values[0])
				if !atOnce || round == 0 {
					for range i { // removes the record at the checkpoint of the previous edge
						edge.source.put(values[1], "replaced")
					}
				}
				edge.source.put(values[1], values[1])
				if edge.source.compact(); !atOnce || round == 0 {
					mirrors[i] = edge.start()
				}
				// A clone that takes over looks like a restored source, whose target may have keys that it lacks.
				err := mirrors[i].tryFlush(time.Minute)
				if err != nil && !errors.Is(err, mirror.ErrDeletionsMissing) {
					require.ErrorIs(t, err, mirror.ErrNameInUse)
					stopped[i] = true
				} else {
					want = append(want, values...)
				}
				if !atOnce {
					mirrors[i].stop()
				}
			}
		}
		assert.Equal(t, want, w.target.copies(0))
		if w.exactlyOnce {
			assert.Len(t, stopped, len(edges)-1)
		} else {
			assert.Empty(t, stopped)
		}
	})
}

func TestRepeatedRestoreIsNoClone(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		var backup *site
		for i := range 7 {
			w.source.add(0, fmt.Sprint(i))
			m := w.start()
			m.flush()
			if m.stop(); i%3 == 0 {
				backup = w.source.clone()
			} else {
				w.source = backup.clone()
			}
		}
		assert.Equal(t, numbers(0, 7), w.target.copies(0))
	})
}

// Two edges from one image exchange a topic through the hub, under different names.
func TestRecordOfCloneIsNotSkippedAsOwn(t *testing.T) {
	for i := range 4 {
		local, writes := i&1 != 0, i&2 != 0
		t.Run(fmt.Sprint("local=", local, ",writes=", writes), func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.target.create("out", leat.TopicConfig{})
				edges := []*site{w.target, w.target.clone()}
				if !writes {
					edges = edges[1:]
				}
				for n, edge := range edges {
					for range 5 {
						edge.write(leat.Record{Topic: "out", Value: fmt.Append(nil, n)})
					}
					w.copyBack(edge)
					time.Sleep(time.Second)
				}
				target, cfg := w.target.link.endpoint(), w.config()
				if local {
					target = mirror.Local(w.target.Log)
				}
				m := run(t, w.source.link.endpoint(), target, cfg)
				assert.ErrorContains(t, m.tryFlush(time.Minute), "the target was cloned")
				synctest.Wait() // the copy can fail before the first listing has measured the lag
				assert.EqualValues(t, 5, m.Status().Lag())
				m.stop()
				cfg.Map = func(*leat.Record) (bool, error) { return false, nil }
				run(t, w.source.link.endpoint(), target, cfg).flush()
			})
		})
	}
}

// Its groups look as after a crash, and compaction has removed the record that would show the difference.
func TestSourceOneTransactionBehindSkipsNothing(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		m := w.start()
		m.flush()
		restore := w.source.backUp()
		w.source.write(aged("0", 0), aged("1", 0))
		m.flush()
		m.stop()
		restore(func() {
			w.source.write(aged("2", time.Minute), aged("3", 0), aged("3", 0))
			w.source.compact()
		})
		require.ErrorIs(t, w.start().tryFlush(time.Minute), mirror.ErrDeletionsMissing, "the target keeps the keys 0 and 1")
		assert.Equal(t, numbers(0, 4), w.target.copies(0))
	})
}
