package mirror_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
)

// addKeyed stores records in each of the first partitions of the topic "in", whatever murmur2 says. Their keys are their values.
func (s *site) addKeyed(partitions int32, prefix string) {
	var records []leat.Record
	for i := range 6 * partitions {
		key := fmt.Append(nil, prefix, i)
		records = append(records, leat.Record{Topic: "in", Partition: i % partitions, Key: key, Value: key})
	}
	s.write(records...)
}

// deny restarts a site with all permissions but one operation.
func (s *site) deny(operation string) {
	s.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
		Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (allowed []bool) {
			for _, a := range actions {
				allowed = append(allowed, fmt.Sprint(a.Operation) != operation)
			}
			return allowed
		}}))
}

// translateAll translates a group that has read three records of each partition, and compares what it has left on both sides.
func (w *world) translateAll(m *running, partitions int32) error {
	offsets := make(map[leat.TopicPartition]leat.OffsetAndMetadata)
	for n := range partitions {
		offsets[leat.TopicPartition{Topic: "in", Partition: n}] = leat.OffsetAndMetadata{Offset: 3}
	}
	require.NoError(w.t, w.source.SetGroupOffsets(w.t.Context(), "g", offsets))
	if err := m.TranslateGroups(w.t.Context(), "g"); err != nil {
		return err
	}
	offsets, err := w.target.GroupOffsets(w.t.Context(), "g")
	require.NoError(w.t, err)
	for n := range partitions {
		left := slices.DeleteFunc(w.target.read("out", n), func(r leat.Record) bool {
			return r.Offset < offsets[leat.TopicPartition{Topic: "out", Partition: n}].Offset
		})
		assert.Equal(w.t, valuesOf(w.source.read("in", n)[3:]), valuesOf(left), "partition %d", n)
	}
	return nil
}

func tableOf(partitions int) leat.TopicConfig {
	return leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact, Table: true}
}

func (s *site) rows() (values []string) {
	table, err := s.Table(s.t.Context(), "out")
	require.NoError(s.t, err)
	for r, err := range table.Scan(s.t.Context(), leat.KeyRange{}) {
		require.NoError(s.t, err)
		values = append(values, string(r.Value))
	}
	return values
}

func TestTableGetsKeysOfAnotherPartitioner(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		w.target.create("out", tableOf(3))
		w.source.addKeyed(3, "a")
		m := w.start()
		m.flush()
		assert.ErrorContains(t, w.translateAll(m, 3), "routed to other partitions")

		w.source.grow("in", 4) // a table cannot follow
		w.source.addKeyed(4, "b")
		m.flush()
		assert.ElementsMatch(t, valuesOf(w.source.read("in")), w.target.rows())
		assert.Equal(t, 1, strings.Count(w.logs.String(), "partition counts differ"))
	})
}

func TestCreatedTableGetsKeysThatMapChanges(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", tableOf(3))
		for _, key := range numbers(0, 20) {
			r := leat.Record{Topic: "in", Key: []byte(key), Value: []byte(key)}
			r.Partition = leat.KeyPartitioner(&r, 3)
			w.source.write(r)
		}
		m := w.start(func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				r.Key = append([]byte("store-17/"), r.Key...)
				return true, nil
			}
		})
		m.flush()
		assert.ElementsMatch(t, numbers(0, 20), w.target.rows())
		assert.Zero(t, m.Status().Failures)
	})
}

func TestTranslateIntoTableThatMovesNoKey(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.target.create("out", tableOf(2))
		for _, key := range numbers(0, 20) {
			r := leat.Record{Topic: "in", Key: []byte(key), Value: []byte(key)}
			r.Partition = leat.KeyPartitioner(&r, 2)
			w.source.write(r)
		}
		m := w.start()
		m.flush()
		assert.NoError(t, w.translateAll(m, 2))
	})
}

func TestMovedKeysAreKnownAfterCrash(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.target.create("out", tableOf(2))
		m := w.start()
		m.flush()
		sprung := w.target.link.before(kmsg.EndTxn, w.source.link.cut)
		w.source.addKeyed(2, "a")
		<-sprung
		time.Sleep(time.Second)
		w.crash(m)
		m = w.start()
		m.flush()
		assert.ErrorContains(t, w.translateAll(m, 2), "routed to other partitions")
	})
}

func TestRecordWithoutKeyNamesItsFault(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.target.create("out", tableOf(1))
		w.source.add(0, "0")
		err := w.start().tryFlush(time.Minute)
		assert.ErrorIs(t, err, kerr.InvalidRecord)
		assert.ErrorContains(t, err, "needs a key")
	})
}

func TestTranslateAfterAddedPartitions(t *testing.T) {
	whetherRunning(t, func(t *testing.T, w *world, during func(*running, func()) *running) {
		w.source.create("in", leat.TopicConfig{})
		w.source.addKeyed(1, "a")
		m := w.start()
		m.flush()
		for _, count := range []int32{17, 18} { // 17 checkpoints would not fit in one partition
			m = during(m, func() {
				w.source.grow("in", int(count))
				w.source.addKeyed(count, fmt.Sprint(count, "-"))
			})
			m.flush()
			require.NoError(t, w.translateAll(m, count))
		}
		assert.NotContains(t, w.logs.String(), "adding partitions failed")
	})
}

func TestCompactedTargetOfGrownSourceGetsKeys(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.target.create("out", leat.TopicConfig{Partitions: 2, CleanupPolicy: leat.Compact})
		w.source.addKeyed(2, "a")
		m := w.start()
		m.flush()
		w.source.grow("in", 3)
		w.source.addKeyed(3, "b")
		m.flush()
		assert.Len(t, w.target.read("out"), len(w.source.read("in")))
		assert.Contains(t, w.logs.String(), "routing by key")
	})
}

func TestNewPartitionWaitsForItsTarget(t *testing.T) {
	for _, remedy := range []string{"add", "reset"} {
		t.Run(remedy, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				w.target.deny("alter")
				w.source.create("in", leat.TopicConfig{Partitions: 2})
				m := w.start()
				m.flush()
				w.source.grow("in", 3)
				w.source.addKeyed(3, "a")
				require.ErrorContains(t, m.tryFlush(time.Minute), "raise its count to 3")
				time.Sleep(10 * time.Minute)
				assert.EqualValues(t, 12, m.Status().Records, "the other partitions continue")
				assert.EqualValues(t, 6, m.Status().Lag())
				assert.ErrorIs(t, m.partition(2).Err, kerr.TopicAuthorizationFailed)
				if remedy == "add" {
					w.target.grow("out", 3)
					assert.Less(t, await(t, "the copy", func() bool { return m.Status().Records == 18 }), 90*time.Second)
					m.flush()
					assert.NoError(t, w.translateAll(m, 3))
					return
				}
				m.stop()
				offsets, err := w.source.GroupOffsets(t.Context(), group)
				require.NoError(t, err)
				for tp, o := range offsets {
					offsets[tp] = leat.OffsetAndMetadata{Offset: o.Offset}
				}
				require.NoError(t, w.source.SetGroupOffsets(t.Context(), group, offsets))
				w.start().flush()
				assert.Len(t, w.target.read("out"), 18)
			})
		})
	}
}

func TestTargetThatGrowsFirst(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		metered := func(c *mirror.Config) { c.PollInterval = 5 * time.Minute }
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		m := w.start(metered)
		m.flush()
		w.target.grow("out", 3)
		time.Sleep(10 * time.Minute)
		w.source.addKeyed(2, "a")
		m.flush()
		w.source.grow("in", 3)
		w.source.addKeyed(3, "b")
		m.flush()
		require.NoError(t, w.translateAll(m, 3))

		w.target.grow("out", 8) // a hub that grows alone gets its load spread, also after a restart
		time.Sleep(75 * time.Minute)
		m.stop()
		w.source.addKeyed(3, "c")
		m = w.start(metered)
		m.flush()
		for _, r := range w.target.read("out") {
			if r.Key[0] == 'c' {
				assert.Equal(t, leat.KeyPartitioner(&r, 8), r.Partition)
			}
		}
		w.source.grow("in", 8)
		assert.ErrorContains(t, w.translateAll(m, 3), "routed to other partitions")
	})
}
