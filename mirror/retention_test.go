package mirror_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/mirror"
)

const day = 24 * time.Hour

var forever = leat.TopicConfig{Retention: leat.Forever}

func deleteAfter(d time.Duration) func(*mirror.Config) {
	return func(c *mirror.Config) { c.DeleteAfter = d }
}

func aged(value string, age time.Duration) leat.Record {
	return leat.Record{Topic: "in", Key: []byte(value), Value: []byte(value), Timestamp: time.Now().Add(-age)}
}

func (s *site) retain(d time.Duration) { s.alter("out", func(c *leat.TopicConfig) { c.Retention = d }) }

// editState changes what the stopped mirror has committed.
func (w *world) editState(change func(*mirrorstate.State)) {
	s := w.committed()
	change(&s)
	metadata, err := s.Encode()
	require.NoError(w.t, err)
	require.NoError(w.t, w.source.SetGroupOffsets(w.t.Context(), group,
		map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {Offset: leat.Offset(s.Next), Metadata: metadata}}))
}

func TestDeleteAfterCountsFromTheCopyAcrossRestarts(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		w.source.write(aged("old", 21*day))
		for _, left := range []int{1, 0} {
			m := w.start(deleteAfter(8 * time.Minute))
			time.Sleep(6 * time.Minute)
			require.NoError(t, m.Status().Err())
			w.crash(m)
			require.Len(t, w.source.read("in"), left)
		}
		assert.Equal(t, []string{"old"}, w.target.copies(0))
	})
}

func TestDeleteAfterInShortRuns(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		w.source.add(0, "0")
		for _, left := range []int{1, 1, 1, 0} { // the copy, and three runs that find it due
			m := w.start(deleteAfter(day))
			m.flush()
			m.stop()
			require.Len(t, w.source.read("in"), left)
			w.editState(func(s *mirrorstate.State) { // the next run finds its clock a year ahead
				copies := mirrorstate.DecodeCopies(s.Copies)
				copies.Wall -= mirrorstate.Time((365 * day).Milliseconds())
				s.Copies = copies.Encode()
			})
		}
	})
}

func TestDeleteAfterStartsAgainWithoutTheTimeOfTheCopy(t *testing.T) {
	for name, change := range map[string]func(*world){
		"earlier release": func(w *world) { w.editState(func(s *mirrorstate.State) { s.Copies = "" }) },
		"reset":           func(w *world) { w.reset(0) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.create("in", forever)
				w.source.write(aged("old", day))
				m := w.start(deleteAfter(3 * time.Minute))
				time.Sleep(150 * time.Second)
				m.stop()
				change(w)
				w.start(deleteAfter(3 * time.Minute))
				assert.GreaterOrEqual(t, await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 }), 3*time.Minute)
				committed := w.source.link.before(kmsg.OffsetCommit, func() {})
				select {
				case <-committed:
					t.Error("an idle mirror commits")
				case <-time.After(2 * time.Minute):
				}
			})
		})
	}
}

func TestCreatedTopicKeepsWhatItsSourceKeeps(t *testing.T) {
	for name, tc := range map[string]struct{ inherited, own, targetDefaults, want leat.TopicConfig }{
		"inherited": {inherited: forever, targetDefaults: leat.TopicConfig{RetentionBytes: 1 << 20}, want: forever},
		"only a size limit": {own: leat.TopicConfig{Retention: leat.Forever, RetentionBytes: 1 << 30},
			want: leat.TopicConfig{Retention: leat.Forever, RetentionBytes: 1 << 30}},
		"target keeps more": {own: leat.TopicConfig{Retention: time.Hour, RetentionBytes: 1 << 20}, targetDefaults: forever, want: forever},
		"table": {inherited: leat.TopicConfig{DeleteRetention: 30 * day}, targetDefaults: leat.TopicConfig{MaxCompactionLag: time.Hour},
			own:  leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, MinCompactionLag: day, RowTTL: day},
			want: leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, MinCompactionLag: day, RowTTL: day, DeleteRetention: 30 * day, Retention: 7 * day}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.cfg.TopicDefaults, w.target.cfg.TopicDefaults = tc.inherited, tc.targetDefaults
				w.source.restart()
				w.target.restart()
				w.source.create("in", tc.own)
				w.start().flush()
				got := fixture.Topic(t, w.target.Log, "out").Config()
				got.MaxMessageBytes = 0
				assert.Equal(t, tc.want.Properties(), got.Properties())
			})
		})
	}
}

func TestCreatedTopicKeepsWhatAllItsSourcesKeep(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.create("more", forever)
		w.start(func(c *mirror.Config) { c.Topics["more"] = "out" }).flush()
		assert.Equal(t, leat.Forever, fixture.Topic(t, w.target.Log, "out").Config().Retention)
	})
}

func TestRecordThatExpiresOnArrivalPausesItsPartition(t *testing.T) {
	for name, target := range map[string]leat.TopicConfig{
		"retention": {Retention: day},
		"row TTL":   {Table: true, CleanupPolicy: leat.Compact, RowTTL: day},
		"size":      {RetentionBytes: 1000},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				w.source.create("in", forever)
				w.target.create("out", target)
				w.source.write(aged("0", time.Hour), aged(padded([]string{"1"}, 600)[0], day-10*time.Minute), aged("2", 0))
				m := w.start(deleteAfter(time.Second))
				err := m.tryFlush(time.Minute)
				require.ErrorIs(t, err, mirror.ErrTargetRetention)
				assert.ErrorContains(t, err, "in/0@1")
				time.Sleep(time.Minute)
				assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
				assert.EqualValues(t, 2, m.Status().Lag())
				assert.Len(t, w.source.read("in"), 2)

				w.target.alter("out", func(c *leat.TopicConfig) { c.Retention, c.RetentionBytes, c.RowTTL = 0, 0, 0 })
				m.flush()
				assert.Equal(t, numbers(0, 3), unpadded(w.target.copies(0)))
				await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
			})
		})
	}
}

func TestRecordThatExpiresInFlightPausesItsPartition(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		w.target.create("out", leat.TopicConfig{Retention: 10 * time.Minute})
		m := w.start()
		w.source.add(0, "0")
		m.flush()
		sprung := w.target.link.before(kmsg.Produce, w.target.link.cut)
		w.source.write(aged("1", 8*time.Minute))
		<-sprung
		time.Sleep(2 * time.Minute)
		w.target.link.restore()
		require.ErrorIs(t, m.tryFlush(time.Minute), mirror.ErrTargetRetention)
		assert.EqualValues(t, 1, m.Status().Lag())

		w.target.retain(leat.Forever)
		m.flush()
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
	})
}

func TestOldRecordIsCopiedIfThatLosesNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		source, target leat.TopicConfig
		ignore         bool
	}{
		"same retention": {},
		"append time":    {source: forever, target: leat.TopicConfig{TimestampType: leat.LogAppendTime}},
		"compacted":      {source: forever, target: leat.TopicConfig{CleanupPolicy: leat.Compact}},
		"ignored":        {source: forever, ignore: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.create("in", tc.source)
				w.target.create("out", tc.target)
				w.source.write(aged("old", 21*day))
				m := w.start(deleteAfter(time.Second), func(c *mirror.Config) { c.IgnoreTargetRetention = tc.ignore })
				time.Sleep(time.Minute)
				assert.NoError(t, m.Status().Err())
				assert.EqualValues(t, 1, m.Status().Records)
				assert.Empty(t, w.source.read("in"))
			})
		})
	}
}

func (s *site) dropFirstCopy() {
	require.NoError(s.t, fixture.Partition(s.t, s.Log, "out", 0).DeleteRecords(s.t.Context(), 1))
}

func TestOriginalsStayIfTheTargetDeletesCopiesEarly(t *testing.T) {
	for name, lose := range map[string]func(*site){
		"shortened retention": func(s *site) { s.retain(time.Hour) },
		"another clock":       (*site).dropFirstCopy,
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{})
				w.source.write(aged("0", day), aged("1", 0))
				m := w.start(deleteAfter(30 * time.Second))
				m.flush()
				lose(w.target)
				time.Sleep(90 * time.Second)
				require.ErrorIs(t, m.Status().Err(), mirror.ErrTargetRetention)
				m.stop()

				w.target.retain(leat.Forever)
				w.source.add(0, "2")
				m = w.start(deleteAfter(time.Second))
				assert.ErrorIs(t, m.tryFlush(time.Minute), mirror.ErrTargetRetention, "a higher limit brings no copy back")
				time.Sleep(time.Minute)
				assert.Contains(t, w.target.copies(0), "2")
				require.Len(t, w.source.read("in"), 3)
				m.stop()

				w.reset(0)
				w.start(deleteAfter(time.Second))
				await(t, "deletion", func() bool { return len(w.source.read("in")) == 0 })
				assert.Subset(t, w.target.copies(0), numbers(0, 3))
			})
		})
	}
}

func TestOriginalsGoIfTheTargetHasKeptItsPolicy(t *testing.T) {
	for name, retention := range map[string]time.Duration{"expired in time": time.Minute, "forwarded by another mirror": leat.Forever} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.create("in", forever)
				w.target.create("out", leat.TopicConfig{Retention: retention})
				w.source.add(0, "0")
				m := w.start(deleteAfter(2 * time.Minute))
				time.Sleep(time.Minute)
				w.target.dropFirstCopy()
				time.Sleep(3 * time.Minute)
				assert.NoError(t, m.Status().Err())
				assert.Empty(t, w.source.read("in"))
			})
		})
	}
}

func TestOriginalsGoIfTheirCopiesExpireDuringAnOutage(t *testing.T) {
	for _, unknown := range []string{"transaction", "verification", "append time"} {
		t.Run(unknown, func(t *testing.T) {
			inWorld(t, unknown == "transaction", func(t *testing.T, w *world) {
				link, api, out := w.target.link, kmsg.Produce, leat.TopicConfig{Retention: 4 * time.Minute}
				if w.exactlyOnce {
					api = kmsg.EndTxn
				} else if unknown == "append time" {
					out.TimestampType = leat.LogAppendTime
				}
				link.hidesClock.Store(true)
				w.source.create("in", forever)
				w.target.create("out", out)
				w.source.add(0, "0")
				m := w.start(deleteAfter(time.Minute))
				m.flush()
				sprung := link.before(api, link.loseResponses)
				w.source.add(0, "1")
				<-sprung
				if unknown == "verification" {
					sprung = link.before(kmsg.Fetch, link.cut)
					link.restore()
					<-sprung
				}
				time.Sleep(5 * time.Minute)
				end := fixture.Bounds(t, fixture.Topic(t, w.target.Log, "out"), 0)[1]
				require.NoError(t, fixture.Partition(t, w.target.Log, "out", 0).DeleteRecords(t.Context(), end))
				link.restore()
				time.Sleep(7 * time.Minute)
				assert.NoError(t, m.Status().Err())
				assert.Empty(t, w.source.read("in"))
			})
		})
	}
}

func TestDeleteAfterSparesTopicRecreatedDuringItsChecks(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", forever)
		m := w.start(deleteAfter(time.Second))
		for _, value := range numbers(0, 3) { // later deletions need no new connection, and so no verification
			w.source.add(0, value)
			await(t, "the deletion", func() bool { return len(w.source.read("in")) == 0 })
		}
		w.source.add(0, "3")
		<-w.source.link.before(kmsg.ListGroups, func() {
			assert.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
			w.source.create("in", forever)
			w.source.add(0, numbers(4, 9)...)
		})
		m.flush()
		assert.Equal(t, numbers(0, 9), w.target.copies(0))
	})
}
