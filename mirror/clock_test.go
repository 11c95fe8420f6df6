package mirror_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/mirror"
)

// shiftClock restarts a site with an empty disk, and a clock that is ahead of the mirror's by d.
func (s *site) shiftClock(d time.Duration) {
	clock := new(fakeclock.Shifted)
	clock.Shift(d)
	s.close()
	s.disk.Wipe()
	s.cfg.Clock = clock
	s.open()
}

func TestStaleClockLosesNothing(t *testing.T) {
	for name, target := range map[string]leat.TopicConfig{
		"retention": {},
		"Kafka":     {},
		"row TTL":   {Table: true, CleanupPolicy: leat.Compact, RowTTL: day},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.target.shiftClock(21 * day)
				w.target.link.hidesClock.Store(name == "Kafka")
				w.source.create("in", forever)
				w.target.create("out", target)
				w.source.put("0", "0")
				m := w.start(deleteAfter(time.Second))
				time.Sleep(12 * time.Minute)
				assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
				assert.Len(t, w.source.read("in"), 1)
			})
		})
	}
}

func TestClockThatIsAheadPausesNothing(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.shiftClock(-21 * day)
		w.target.shiftClock(-21 * day)
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{})
		w.source.add(0, "0")
		w.start(deleteAfter(time.Second)).flush()
		await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
	})
}

func TestStaleClockWaitsForSlowRetentionCheck(t *testing.T) {
	for _, described := range []bool{true, false} {
		t.Run(fmt.Sprint("described=", described), func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.target.cfg.RetentionCheckInterval = 20 * time.Minute
				w.target.options = []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
					Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (allowed []bool) {
						for _, a := range actions {
							allowed = append(allowed, described || a.Name == "out")
						}
						return allowed
					}})}
				w.target.shiftClock(21 * day)
				w.target.link.hidesClock.Store(true)
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{})
				w.source.add(0, "0")
				m := w.start(deleteAfter(time.Second))
				time.Sleep(25 * time.Minute)
				require.Empty(t, w.target.copies(0))
				assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
				assert.Len(t, w.source.read("in"), 1)
			})
		})
	}
}

func TestOriginalsGoAfterTheRetentionCheck(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.target.cfg.RetentionCheckInterval = time.Minute
		w.target.restart()
		w.target.link.hidesClock.Store(true)
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{})
		w.source.add(0, "0")
		w.start(deleteAfter(time.Second))
		assert.GreaterOrEqual(t, await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 }), 2*time.Minute)
	})
}

func TestFullDiskShortensDeleteAfter(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.close()
		w.source.disk.SetCapacity(16 << 20)
		w.source.open()
		w.source.create("in", forever)
		p, err := w.source.NewProducer()
		for err == nil {
			_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "in", Value: []byte(padded([]string{"0"}, 256<<10)[0])})
		}
		require.ErrorIs(t, err, leat.ErrDiskFull)
		backlog := len(w.source.read("in"))
		w.start(deleteAfter(day))
		await(t, "free space", func() bool { return !w.source.Metrics().Storage.DiskFull })
		assert.Equal(t, backlog, len(w.target.read("out")))

		w.source.add(0, "later")
		time.Sleep(3 * time.Minute)
		assert.Equal(t, []string{"later"}, unpadded(valuesOf(w.source.read("in"))), "DeleteAfter applies again")
	})
}

func (w *world) startWithClock(clock *fakeclock.Shifted, deleteAfter time.Duration) *running {
	cfg := w.config()
	cfg.DeleteAfter = deleteAfter
	return run(w.t, w.source.link.endpoint(), w.target.link.endpoint(), cfg, mirror.WithWallClock(clock.Now))
}

func TestDeleteAfterIgnoresClockSteps(t *testing.T) {
	for _, step := range []time.Duration{365 * day, -365 * day} {
		t.Run(step.String(), func(t *testing.T) {
			inWorld(t, true, func(t *testing.T, w *world) {
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{})
				clock := new(fakeclock.Shifted)
				m := w.startWithClock(clock, 4*time.Minute)
				for i, d := range []time.Duration{step, -step} {
					w.source.add(0, "value")
					m.flush()
					clock.Shift(d)
					time.Sleep(90 * time.Second)
					m.stop()
					require.Len(t, w.source.read("in"), i+1)
					assert.Zero(t, mirrorstate.DecodeCopies(w.committed().Copies).Spans[0].Down, "a step is no downtime")
					m = w.startWithClock(clock, 4*time.Minute)
				}
				await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
				assert.NoError(t, m.Status().Err())
			})
		})
	}
}

func TestCopiesThatExpireWhileTheClockStandsHoldNothing(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{Retention: 5 * time.Minute})
		w.source.add(0, "0")
		clock := new(fakeclock.Shifted)
		m := w.startWithClock(clock, time.Minute)
		m.flush()
		m.stop()
		time.Sleep(12 * time.Minute)
		require.Empty(t, w.target.copies(0))
		clock.Shift(-12 * time.Minute)
		m = w.startWithClock(clock, time.Minute)
		await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
		assert.NoError(t, m.Status().Err())
	})
}

func TestTargetThatIsBehindGetsNoExpiredRecord(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.target.shiftClock(-21 * day)
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{})
		w.source.write(aged("old", 21*day))
		assert.ErrorIs(t, w.start().tryFlush(time.Minute), mirror.ErrTargetRetention)
	})
}

func TestClockThatIsBehindHidesNoEarlyDeletion(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		out, err := w.target.create("out", leat.TopicConfig{RetentionBytes: 1 << 20}).Partition(0)
		require.NoError(t, err)
		w.source.add(0, "0")
		clock := new(fakeclock.Shifted)
		clock.Shift(-2 * time.Hour)
		m := w.startWithClock(clock, time.Minute)
		m.flush()
		m.stop()
		m = w.startWithClock(clock, time.Minute)
		require.NoError(t, out.DeleteRecords(t.Context(), 1))
		time.Sleep(3 * time.Minute)
		assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
		assert.Len(t, w.source.read("in"), 1)
	})
}

func TestCorrectedClockKeepsOriginalsUntilAnyRetentionCheck(t *testing.T) {
	for name, isLost := range map[string]bool{"the clock was behind": true, "the step is wrong": false} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.target.cfg.RetentionCheckInterval = time.Minute // what the mirror expects
				w.target.restart()
				w.target.link.hidesClock.Store(true)
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{Retention: 15 * time.Minute})
				w.source.add(0, "0")
				clock := new(fakeclock.Shifted)
				m := w.startWithClock(clock, time.Second)
				m.flush()
				clock.Shift(21 * day)
				time.Sleep(time.Minute)
				m.stop()
				m = w.startWithClock(clock, time.Second)
				time.Sleep(8 * time.Minute)
				require.Len(t, w.source.read("in"), 1)
				if isLost {
					w.target.dropFirstCopy()
				}
				time.Sleep(8 * time.Minute)
				if isLost {
					assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
					assert.Len(t, w.source.read("in"), 1)
				} else {
					assert.NoError(t, m.Status().Err())
					assert.Empty(t, w.source.read("in"))
				}
			})
		})
	}
}

func TestClockThatReturnsKeepsNoOriginals(t *testing.T) {
	for name, step := range map[string]time.Duration{"ahead": 21 * day, "behind": -21 * day} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.target.cfg.RetentionCheckInterval = time.Minute
				w.target.restart()
				w.target.link.hidesClock.Store(true)
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{})
				w.source.add(0, "0")
				clock := new(fakeclock.Shifted)
				w.startWithClock(clock, time.Second).flush()
				clock.Shift(step)
				time.Sleep(time.Minute)
				clock.Shift(-step)
				await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
			})
		})
	}
}

func TestMissingDeletionsCountByTheSourceClock(t *testing.T) {
	for name, tc := range map[string]struct {
		before, meanwhile time.Duration // shifts of the source's clock
		storedAhead       bool
		missing           bool
	}{
		"stale mirror":    {meanwhile: 21 * day, missing: true},
		"constant skew":   {before: -21 * day},
		"corrected clock": {storedAhead: true, meanwhile: 21 * day, missing: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.shiftClock(tc.before)
				w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: time.Minute})
				w.source.put("a", "0")
				m := w.start()
				m.flush()
				m.stop()
				if tc.storedAhead {
					w.editState(func(s *mirrorstate.State) { s.Synced += mirrorstate.Time((365 * day).Milliseconds()) })
					m = w.start()
					time.Sleep(30 * time.Second)
					m.stop()
				}
				w.source.write(leat.Record{Topic: "in", Key: []byte("a")})
				w.source.put("b", "1")
				w.source.compact()
				time.Sleep(2 * time.Minute)
				w.source.compact()
				// Only the shift of the clock makes the mirror late for this retention.
				w.source.alter("in", func(c *leat.TopicConfig) { c.DeleteRetention = day })
				w.editState(func(s *mirrorstate.State) { s.Kept = day.Milliseconds() })
				w.source.cfg.Clock.(*fakeclock.Shifted).Shift(tc.meanwhile)
				// Without tagged fields, the source cannot tell which tombstones it has removed.
				m = w.startOver(&meter{site: w.source}, w.config(), upTo(kmsg.ListOffsets, 5))
				m.flushMissing(tc.missing)
				require.Equal(t, []string{"0", "1"}, w.target.copies(0), "the tombstone is gone")
			})
		})
	}
}
