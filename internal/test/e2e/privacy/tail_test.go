package privacy

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// The readers of a tailCase. Each is attached before the topic has records, and reads none of them.
func member(t *testing.T, l *leat.Log, topic string) {
	fixture.JoinGroup(t, l, topic, []string{topic}, leat.WithMaxPollInterval(time.Hour))
}

func stoppedGroup(t *testing.T, l *leat.Log, topic string) {
	require.NoError(t, l.SetGroupOffsets(t.Context(), topic, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: topic}: {}}))
}

func stoppedQueue(t *testing.T, l *leat.Log, topic string) {
	w, err := l.NewWorker(t.Context(), topic, []string{topic})
	require.NoError(t, err)
	require.NoError(t, w.Close())
}

func consumer(t *testing.T, l *leat.Log, topic string) { fixture.NewConsumer(t, l, leat.Assign(topic)) }

// tailCase is a topic, in which a key gets two values. With tombstone, another key is deleted before.
type tailCase struct {
	name      string
	config    leat.TopicConfig
	reader    func(t *testing.T, l *leat.Log, topic string)
	tombstone bool
}

func tailCases(d deployment) []tailCase {
	compacted := leat.TopicConfig{CleanupPolicy: leat.Compact}
	cases := []tailCase{
		{"plain", leat.TopicConfig{}, member, false},
		{"plain-queue", leat.TopicConfig{}, stoppedQueue, false},
		{"compacted", compacted, member, false},
		{"compacted-stopped-group", compacted, stoppedGroup, false},
		{"compacted-tombstone", compacted, member, true},
		{"compacted-queue", compacted, stoppedQueue, false},
		{"compacted-queue-tombstone", compacted, stoppedQueue, true},
		{"compacted-unread", compacted, nil, false},
		{"table", table(0), member, false},
		{"table-tombstone", table(0), stoppedGroup, true},
		{"table-unread", table(0), nil, false},
		{"table-unread-tombstone", table(0), nil, true},
	}
	if !d.dialed && len(d.nodes) == 1 { // other nodes do not know the consumer
		cases = append(cases, tailCase{"table-consumer", table(0), consumer, false})
	}
	return cases
}

func (c tailCase) compacts() bool { return c.config.CleanupPolicy == leat.Compact }

// write adds the markers of the deleted and the overwritten value. They stand for the topic's name.
func (c tailCase) write(t *testing.T, l *leat.Log, deleted, overwritten markers) {
	if c.reader != nil {
		c.reader(t, l, c.name)
	}
	write := func(key string, value []byte) {
		produce(t, l, leat.Uncompressed, leat.Record{Topic: c.name, Key: []byte(key), Value: value})
	}
	if c.tombstone {
		write("customer", deleted.new(c.name, 0))
		write("customer", nil)
	}
	write("order", overwritten.new(c.name, 0))
	write("order", []byte("shipped"))
}

// requireBothValues checks on every node that a reader would get both values of the key.
func (c tailCase) requireBothValues(t *testing.T, d deployment) {
	t.Helper()
	for _, node := range d.nodes {
		values := fixture.CommittedValues(t, node, c.name)
		require.GreaterOrEqual(t, len(values), 2, c.name)
		require.Contains(t, values[len(values)-2], markerPrefix, c.name)
	}
}

func TestEraseKeepsTheUnreadTail(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		deleted, overwritten := markers{}, markers{}
		for _, c := range tailCases(d) {
			fixture.CreateTopic(t, d.Log, c.name, c.config)
			c.write(t, d.Log, deleted, overwritten)
		}
		require.Len(t, d.search(deleted), len(deleted))
		res := erase(t, d.Log)
		require.Empty(t, d.search(deleted))
		var kept, postponed []string
		for _, c := range tailCases(d) {
			if c.reader != nil {
				c.requireBothValues(t, d)
				kept = append(kept, c.name)
			}
			if c.reader != nil && c.compacts() {
				postponed = append(postponed, c.name)
			}
		}
		require.ElementsMatch(t, kept, slices.Collect(maps.Keys(d.search(overwritten))))
		require.ElementsMatch(t, postponed, postponedTopics(res))
	})
}

func TestScheduledErasureKeepsTheTail(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		deleted, overwritten := markers{}, markers{}
		for _, c := range tailCases(d) {
			c.config.MaxCompactionLag, c.config.SegmentAge = 10*time.Minute, 5*time.Minute
			fixture.CreateTopic(t, d.Log, c.name, c.config)
		}
		time.Sleep(9 * time.Minute)
		for _, c := range tailCases(d) {
			c.write(t, d.Log, deleted, overwritten)
		}
		time.Sleep(2 * time.Minute)
		for _, node := range d.nodes {
			require.NotZero(t, node.Metrics().Storage.Erasures)
		}
		for _, c := range tailCases(d) {
			c.requireBothValues(t, d)
		}

		if len(d.nodes) > testenv.Size(1, 3) {
			return // the minutes of a cluster are slow
		}
		time.Sleep(10 * time.Minute) // nothing is written, but the next run must not skip the topics
		require.Empty(t, d.search(deleted))
		require.ElementsMatch(t, []string{"plain", "plain-queue"}, slices.Collect(maps.Keys(d.search(overwritten))))
	})
}

// Whenever a row is deleted, the tail must not keep it beyond MaxCompactionLag.
func TestScheduledErasureMeetsItsDeadline(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		const step, steps = 4 * time.Minute, 15
		cfg := table(0)
		cfg.MaxCompactionLag = steps*step - time.Minute
		fixture.CreateTopic(t, l, "rows", cfg)
		var all []markers
		for i := range 3 * steps {
			all = append(all, markers{})
			put(t, l, "rows", []byte{byte(i)}, all[i].new(fmt.Sprint("value ", i), 0))
			put(t, l, "rows", []byte{byte(i)}, nil)
			if i >= steps {
				require.Empty(t, all[i-steps].in(t, disk.FS(), dir))
			}
			time.Sleep(step)
		}
	})
}

func TestEraseRemovesTheTailOnceItIsRead(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		m := markers{}
		fixture.CreateTopic(t, d.Log, "rows", table(0))
		group := fixture.JoinGroup(t, d.Log, "history", []string{"rows"})
		put(t, d.Log, "rows", []byte("k"), m.new("overwritten", 0))
		put(t, d.Log, "rows", []byte("k"), []byte("anonymous"))
		var reader sync.WaitGroup
		reader.Go(func() {
			time.Sleep(2 * time.Second)
			for offset := range leat.Offset(2) {
				records, err := group.Poll(t.Context(), 1)
				if !assert.NoError(t, err) || !assert.Equal(t, offset, records[0].Offset) {
					return
				}
				group.Mark(records...) // and commits within 5 s
			}
		})
		require.Empty(t, erase(t, d.Log).Postponed)
		reader.Wait()
		require.Empty(t, d.search(m))
	})
}

// Compaction works on whole batches.
func TestEraseKeepsAPartlyReadBatch(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, _ *faultdisk.Disk) {
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact})
		record := func(v string) leat.Record { return leat.Record{Topic: "t", Key: []byte("k"), Value: []byte(v)} }
		produce(t, l, leat.Uncompressed, record("a"), record("b"))
		produce(t, l, leat.Uncompressed, record("c"), record("d"), record("e"))
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 3}}))
		require.Equal(t, []string{"t"}, postponedTopics(erase(t, l)))
		require.Equal(t, []string{"b", "c", "d", "e"}, fixture.CommittedValues(t, l, "t"))

		time.Sleep(11 * time.Minute) // the records leave the tail
		require.Empty(t, erase(t, l).Postponed)
		require.Equal(t, []string{"e"}, fixture.CommittedValues(t, l, "t"))
	})
}
