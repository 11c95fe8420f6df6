package mirror_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/mirror"
)

// whetherRunning runs a test with a change that happens while the mirror is stopped, and while it runs. during returns the
// mirror that runs afterwards.
func whetherRunning(t *testing.T, test func(t *testing.T, w *world, during func(m *running, change func()) *running)) {
	t.Parallel()
	for _, stopped := range []bool{false, true} {
		t.Run(fmt.Sprint("stopped=", stopped), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				test(t, w, func(m *running, change func()) *running {
					if !stopped {
						change()
						return m
					}
					m.stop()
					change()
					return w.start()
				})
			})
		})
	}
}

func (w *world) reset(to leat.Offset) {
	_, err := w.source.ResetGroupOffsets(w.t.Context(), group, leat.AtOffset(to), "in")
	require.NoError(w.t, err)
}

func TestSourceRecreated(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.source.add(0, numbers(0, 5)...)
		m := w.start()
		m.flush()
		m = during(m, func() {
			require.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
			w.source.create("in", leat.TopicConfig{})
			w.source.add(0, numbers(5, 15)...)
		})
		m.flush()
		assert.Equal(t, numbers(0, 15), w.target.copies(0))
		time.Sleep(time.Minute)
		assert.Len(t, m.Status().Partitions, 1)
		assert.NoError(t, m.Status().Err())
	})
}

func TestSourceRestored(t *testing.T) {
	for _, added := range []int{2, 5, 9} { // the log is shorter than the checkpoint, as long, and longer
		t.Run(fmt.Sprint("added=", added), func(t *testing.T) {
			whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
				w.source.create("in", leat.TopicConfig{})
				w.source.add(0, numbers(0, 5)...)
				m := w.start()
				m.flush()
				restore := w.source.backUp()
				w.source.add(0, numbers(5, 10)...)
				m.flush()
				m = during(m, func() { restore(func() { w.source.add(0, numbers(10, 10+added)...) }) })
				m.flush()
				assert.Equal(t, numbers(0, 10+added), w.target.copies(0))
			})
		})
	}
}

// The values differ in the same bits as the timestamps, which gives both records the same checksum.
func TestSourceRestoredWithAnEqualChecksum(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		began := time.Now().Truncate(time.Second)
		add := func(n int) {
			w.source.write(leat.Record{Topic: "in", Timestamp: began.Add(time.Duration(n) * time.Millisecond), Value: fmt.Append(nil, n)})
		}
		w.source.create("in", leat.TopicConfig{})
		add(0)
		m := w.start()
		m.flush()
		restore := w.source.backUp()
		add(1)
		m.flush()
		m = during(m, func() { restore(func() { add(2) }) })
		m.flush()
		assert.Equal(t, numbers(0, 3), w.target.copies(0))
	})
}

func TestSourceRestoredWhileTheTargetIsUnreachable(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		restore := w.source.backUp()
		w.source.add(0, "1")
		m.flush()
		w.target.link.cut()
		restore(func() { w.source.add(0, "2") })
		time.Sleep(2 * time.Minute)
		assert.Contains(t, w.committed().Error, "target")
		w.target.link.restore()
		m.flush()
		assert.Equal(t, numbers(0, 3), w.target.copies(0))
	})
}

func TestSourceRestoredWithFewerPartitions(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		standby := w.start()
		restore := w.source.backUp()
		w.source.grow("in", 2)
		w.source.add(1, "1")
		m.flush()
		standby.flush()
		restore(func() { w.source.add(0, "2") })
		m.flush()
		standby.flush()
		assert.Equal(t, []string{"0", "2"}, w.target.copies(0))
		assert.Len(t, m.Status().Partitions, 1)

		w.source.grow("in", 2)
		w.source.add(1, "3")
		m.flush()
		assert.Equal(t, []string{"1", "3"}, w.target.copies(1))
	})
}

func TestSourceRestoredAndCompacted(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		m := w.start()
		putAndFlush := func(value string) {
			w.source.put(value, value)
			m.flush()
		}
		putAndFlush("0")
		restore := w.source.backUp()
		putAndFlush("1")
		putAndFlush("2")
		resumed := during(m, func() {
			restore(func() {
				w.source.put("3", "3")
				w.source.put("4", "replaced") // takes the offset of the checkpoint's record
				w.source.put("4", "4")
				w.source.compact()
			})
		})
		resumed.flushMissing(w.exactlyOnce || resumed == m)
		assert.Equal(t, numbers(0, 5), w.target.copies(0))
	})
}

// The source group is then behind the target's as well, but only by one transaction.
func TestCompactionAfterCrashIsNoRestore(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		m := w.start()
		m.flush()
		sprung := w.target.link.before(kmsg.EndTxn, w.source.link.cut)
		w.source.write(leat.Record{Topic: "in", Key: []byte("a"), Value: []byte("0")}, leat.Record{Topic: "in", Key: []byte("b"), Value: []byte("1")})
		<-sprung
		time.Sleep(time.Second)
		w.crash(m)
		require.Zero(t, w.committed().Next)
		w.source.put("b", "2")
		w.source.compact()
		m = w.start()
		m.flush()
		assert.Equal(t, numbers(0, 3), w.target.copies(0))
		assert.False(t, m.partition(0).DeletionsMissing)
		assert.Contains(t, w.logs.String(), "if the source was restored, reset the group")
	})
}

func TestBacklogOfRecreatedSourceIsLost(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0", "1", "2")
		w.target.link.refuse(true)
		m := w.start()
		time.Sleep(time.Minute)
		synctest.Wait() // a listing at this instant could pair the old topic's id with the new topic's end
		require.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "3")
		await(t, "the loss", func() bool { return m.partition(0).Lost > 0 })
		w.target.link.refuse(false)
		m.flush()
		assert.Equal(t, []string{"3"}, w.target.copies(0))
		assert.EqualValues(t, 3, m.partition(0).Lost)
	})
}

func TestSourceRestoredWithoutGroup(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		restore := w.source.backUp()
		w.source.add(0, "1")
		m := w.start()
		m.flush()
		during(m, func() { restore(func() { w.source.add(0, "2", "3") }) }).flush()
		assert.Equal(t, []string{"0", "1", "0", "2", "3"}, w.target.copies(0))
		assert.Contains(t, w.logs.String(), "records may repeat")
	})
}

func TestTargetLosesRecords(t *testing.T) {
	other := func(w *world, n int) {
		w.target.write(slices.Repeat([]leat.Record{{Topic: "out", Value: []byte("other")}}, n)...)
	}
	deleted := func(w *world, _ func(func())) { require.NoError(w.t, w.target.DeleteTopic(w.t.Context(), "out")) }
	for name, lose := range map[string]func(w *world, restore func(func())){
		"deleted": deleted,
		"recreated": func(w *world, _ func(func())) {
			deleted(w, nil)
			w.target.create("out", leat.TopicConfig{})
			other(w, 20)
		},
		"shorter":     func(_ *world, restore func(func())) { restore(func() {}) },
		"overwritten": func(w *world, restore func(func())) { restore(func() { other(w, 20) }) },
	} {
		t.Run(name, func(t *testing.T) {
			whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
				w.source.create("in", leat.TopicConfig{})
				w.source.add(0, "0")
				m := w.start()
				m.flush()
				restore := w.target.backUp()
				w.source.add(0, "1", "2")
				m.flush()
				m = during(m, func() { lose(w, restore) })
				w.source.add(0, "3")
				require.ErrorIs(t, m.tryFlush(5*time.Minute), mirror.ErrTargetChanged)
				assert.ErrorContains(t, m.Status().Err(), `reset group "leat-mirror.m"`)
				assert.NotZero(t, m.Status().Lag())

				m.stop()
				m = w.start(func(c *mirror.Config) { c.DeleteAfter = time.Second })
				time.Sleep(time.Minute)
				require.ErrorIs(t, m.Status().Err(), mirror.ErrTargetChanged, "a restart does not resume")
				assert.Len(t, w.source.read("in"), 4, "DeleteAfter keeps what the target has lost")
				m.stop()
				w.reset(0)
				w.start().flush()
				got := w.target.copies(0)
				assert.Equal(t, numbers(0, 4), got[len(got)-4:])
			})
		})
	}
}

// Kafka can lose the markers of a committed transaction, and its tools can then only abort it.
func TestCommittedTransactionIsAborted(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		admin := kadm.NewClient(w.target.client())
		aborted := w.target.link.before(kmsg.EndTxn, func() {
			described, err := admin.DescribeTransactions(t.Context(), group)
			assert.NoError(t, err)
			producers, err := admin.DescribeProducers(t.Context(), described[group].Topics)
			assert.NoError(t, err)
			producers.EachProducer(func(p kadm.DescribedProducer) {
				written, err := admin.WriteTxnMarkers(t.Context(), kadm.TxnMarkers{ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch,
					CoordinatorEpoch: p.CoordinatorEpoch, Topics: kadm.TopicsSet{p.Topic: {p.Partition: {}}}})
				assert.NoError(t, err)
				written.EachPartition(func(p kadm.TxnMarkersPartitionResponse) { assert.NoError(t, p.Err) })
			})
		})
		w.source.add(0, "1", "2")
		<-aborted
		m.flush()
		m.stop()
		require.Equal(t, []string{"0"}, w.target.copies(0))

		m = w.start()
		require.ErrorIs(t, m.tryFlush(time.Minute), mirror.ErrTargetChanged)
		m.stop()
		require.NoError(t, w.source.DeleteGroup(t.Context(), group))
		w.start().flush()
		assert.Equal(t, numbers(0, 3), w.target.copies(0))
	})
}

func TestIdleMirrorNoticesShorterTarget(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		restore := w.target.backUp()
		w.source.add(0, "1")
		m.flush()
		restore(func() {})
		time.Sleep(time.Minute)
		require.ErrorIs(t, m.Status().Err(), mirror.ErrTargetChanged)
		assert.EqualValues(t, -1, m.Status().Lag())
		if w.exactlyOnce { // the restored target has the checkpoint that fits it
			m.stop()
			require.NoError(t, w.source.DeleteGroup(t.Context(), group))
			w.start().flush()
			assert.Equal(t, numbers(0, 2), w.target.copies(0))
		}
	})
}

func TestTargetRetentionIsNoLoss(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		m = during(m, func() {
			end := fixture.Bounds(t, fixture.Topic(t, w.target.Log, "out"), 0)[1]
			require.NoError(t, fixture.Partition(t, w.target.Log, "out", 0).DeleteRecords(t.Context(), end))
			w.target.restart()
		})
		w.source.add(0, "1")
		m.flush()
		assert.Equal(t, []string{"1"}, w.target.copies(0))
	})
}

// Kafka expires the offsets of an empty group, which deleting it stands for.
func TestTargetCheckpointExpires(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m := w.start()
		m.flush()
		m.stop()
		require.NoError(t, w.target.DeleteGroup(t.Context(), targetGroup))
		w.source.add(0, "1")
		m = w.start()
		m.flush()
		assert.Equal(t, numbers(0, 2), w.target.copies(0))

		sprung := w.source.link.before(kmsg.OffsetCommit, w.source.link.cut)
		w.source.add(0, "2")
		<-sprung
		w.crash(m)
		require.NoError(t, w.target.DeleteGroup(t.Context(), targetGroup))
		w.start().flush()
		assert.Equal(t, []string{"0", "1", "2", "2"}, w.target.copies(0), "one transaction repeats")
	})
}

func TestSourceCheckpointExpires(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0", "1")
		m := w.start()
		m.flush()
		m.stop()
		require.NoError(t, w.source.DeleteGroup(t.Context(), group))
		w.source.add(0, "2", "3", "4")
		require.NoError(t, fixture.Partition(t, w.source.Log, "in", 0).DeleteRecords(t.Context(), 4))
		m = w.start()
		m.flush()
		assert.Equal(t, []string{"0", "1", "4"}, w.target.copies(0))
		assert.EqualValues(t, 2, m.partition(0).Lost)
	})
}

func TestCheckpointsOnLeatOutlastAMonthOfDowntime(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Retention: leat.Forever})
		w.target.create("out", leat.TopicConfig{Retention: leat.Forever})
		w.source.add(0, "0")
		consumer := kadm.NewClient(w.source.client())
		require.NoError(t, consumer.CommitAllOffsets(t.Context(), "expires", kadm.Offsets{"in": {0: {Topic: "in", At: 1}}}))
		consumer.Close()
		m := w.start()
		m.flush()
		m.stop()
		w.source.close()
		w.target.close()
		time.Sleep(30 * 24 * time.Hour)
		w.source.open()
		w.target.open()
		for range 2 { // the first listing loads the coordinators
			w.groups()
			time.Sleep(time.Hour)
		}
		assert.Equal(t, []string{group, targetGroup}, w.groups())
		w.source.add(0, "1")
		w.start().flush()
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
	})
}

func (w *world) groups() (names []string) {
	for _, s := range []*site{w.source, w.target} {
		groups, err := s.Groups(w.t.Context())
		require.NoError(w.t, err)
		for _, g := range groups {
			names = append(names, g.Group)
		}
	}
	return names
}

func TestIdleProducerExpires(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.target.cfg.ProducerIDExpiration = time.Minute
		w.target.restart()
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		for i := range 2 {
			w.source.add(0, fmt.Sprint(i))
			m.flush()
			time.Sleep(11 * time.Minute)
		}
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
	})
}

func TestCheckpointsAreReadWithOldOffsetFetch(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		old := upTo(kmsg.OffsetFetch, 7) // has no list of groups
		for _, value := range numbers(0, 2) {
			w.source.put("key", value)
			m := run(t, w.source.link.endpoint(old), w.target.link.endpoint(old), w.config())
			m.flush()
			m.stop()
			assert.EqualValues(t, 1, m.Status().Records)
			assert.Zero(t, m.Status().Failures)
		}
	})
}

func TestResetOverridesCheckpoints(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0", "1", "2")
		m := w.start()
		m.flush()
		m.stop()
		w.reset(1)
		w.target.link.refuse(true) // the mirror commits its error over the reset
		m = w.start()
		time.Sleep(time.Minute)
		m.stop()
		w.target.link.refuse(false)
		sprung := w.target.link.before(kmsg.Produce, w.target.link.cut) // the target keeps the earlier checkpoint
		m = w.start()
		<-sprung
		w.crash(m)
		m = w.start()
		m.flush()
		m.stop()
		w.source.add(0, "skipped", "3")
		w.reset(4)
		w.start().flush()
		assert.Equal(t, []string{"0", "1", "2", "1", "2", "3"}, w.target.copies(0))
	})
}

func TestModeCanChange(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		for i := range 5 {
			w.source.add(0, fmt.Sprint(i))
			w.exactlyOnce = i%2 == 0
			m := w.start()
			m.flush()
			m.stop()
		}
		assert.Equal(t, numbers(0, 5), w.target.copies(0))
	})
}

func TestFlushFailsWithoutTheTargetTopic(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		active := w.start()
		active.flush()
		standby := w.start()
		standby.flush()
		require.NoError(t, w.target.DeleteTopic(t.Context(), "out"))
		time.Sleep(time.Minute)
		assert.ErrorIs(t, active.tryFlush(time.Minute), mirror.ErrTargetChanged)
		assert.ErrorIs(t, standby.tryFlush(time.Minute), mirror.ErrTargetChanged)
	})
}

func TestLossInNewPartitionIsCounted(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		m.flush()
		m = during(m, func() {
			w.source.grow("in", 2)
			w.source.add(1, "0", "1", "2")
			require.NoError(t, fixture.Partition(t, w.source.Log, "in", 1).DeleteRecords(t.Context(), 2))
		})
		m.flush()
		assert.EqualValues(t, 2, m.partition(1).Lost)
	})
}

func TestRecreatedTableIsReported(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		fill := func() {
			w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
			w.source.write(leat.Record{Topic: "in", Key: []byte("a")}, leat.Record{Topic: "in", Key: []byte("b")})
		}
		fill()
		first := w.start()
		first.flush()
		m := during(first, func() {
			require.NoError(t, w.source.DeleteTopic(t.Context(), "in"))
			fill()
			require.NoError(t, fixture.Partition(t, w.source.Log, "in", 0).DeleteRecords(t.Context(), 1))
		})
		m.flushMissing(m == first || w.exactlyOnce)
		if m != first && !w.exactlyOnce { // the only checkpoint was deleted with the topic
			assert.Contains(t, w.logs.String(), "no checkpoint; starting at the log start")
			return
		}
		assert.EqualValues(t, 1, m.partition(0).Lost)
	})
}

// A cluster that was restored from the source's backup has the same topic ids.
func TestTargetRestoredFromSource(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.close()
		w.target.close()
		w.target.disk.Restore(w.source.disk.Save())
		w.source.open()
		w.target.open()
		w.source.add(0, "0")
		w.start(func(c *mirror.Config) { c.Topics["in"] = "in" }).flush()
		assert.Equal(t, []string{"0"}, valuesOf(w.target.read("in")))
	})
}

func TestCompactionAfterCrashRepeatsNoMappedRecord(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		w.target.create("out", leat.TopicConfig{Partitions: 3})
		mapped := func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				r.Value = fmt.Append(nil, time.Now())
				return string(r.Key) != "3", nil
			}
		}
		m := w.start(mapped)
		m.flush()
		sprung := w.target.link.before(kmsg.EndTxn, w.source.link.cut)
		w.source.write(aged("0", 0), aged("1", 0), aged("2", time.Hour), aged("3", 0), aged("4", 0))
		<-sprung
		time.Sleep(time.Second)
		w.crash(m)
		require.Zero(t, w.committed().Next)
		w.source.put("4", "new")
		w.source.compact()
		w.start(mapped).flush()
		assert.Len(t, w.target.read("out"), 5)
	})
}

func TestCompactionAfterCrashNeedsNoMatchingCopy(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact})
		w.target.create("out", leat.TopicConfig{TimestampType: leat.LogAppendTime})
		mapped := func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				r.Value = fmt.Append(nil, time.Now())
				return true, nil
			}
		}
		m := w.start(mapped)
		m.flush()
		sprung := w.target.link.before(kmsg.EndTxn, w.source.link.cut)
		w.source.write(aged("gone", 0), aged("differs", time.Hour), aged("compacted", 0))
		<-sprung
		time.Sleep(time.Second)
		w.crash(m)
		w.source.put("compacted", "new")
		w.source.compact()
		w.target.dropFirstCopy()
		w.start(mapped).flush()
		assert.Len(t, w.target.read("out"), 3)
	})
}

func TestIdleMirrorNoticesRestoredTargetThatOthersFill(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.target.create("out", leat.TopicConfig{})
		restore := w.target.backUp()
		w.source.add(0, "lost")
		m := w.start()
		m.flush()
		time.Sleep(30 * time.Second)
		restore(func() { w.target.write(leat.Record{Topic: "out"}, leat.Record{Topic: "out"}) })
		time.Sleep(2 * time.Minute)
		assert.ErrorIs(t, m.Status().Err(), mirror.ErrTargetChanged)
	})
}

func TestBacklogHidesNoRestoreWithoutTheReadACL(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.target.create("out", leat.TopicConfig{})
		restore := w.target.backUp()
		w.source.add(0, "lost")
		m := w.start()
		m.flush()
		restore(func() {
			w.target.deny("read")
			w.source.add(0, "1", "2")
		})
		assert.ErrorIs(t, m.tryFlush(time.Minute), mirror.ErrTargetChanged)
	})
}
