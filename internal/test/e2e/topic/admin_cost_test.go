package topic

import (
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// adminCall is a call on the i-th of several objects.
type adminCall func(ctx context.Context, l *leat.Log, i int) error

func objectName(i int) string { return fmt.Sprint("object.", i) }

func createWith(cfg leat.TopicConfig) adminCall {
	return func(ctx context.Context, l *leat.Log, i int) error {
		_, err := l.CreateTopic(ctx, objectName(i), cfg)
		return err
	}
}

func alterWith(alter func(*leat.TopicConfig)) adminCall {
	return func(ctx context.Context, l *leat.Log, i int) error { return l.AlterTopic(ctx, objectName(i), alter) }
}

func addPartition(ctx context.Context, l *leat.Log, i int) error {
	return l.AddPartitions(ctx, objectName(i), 2)
}

func deleteTopic(ctx context.Context, l *leat.Log, i int) error {
	return l.DeleteTopic(ctx, objectName(i))
}

func commitOffset(ctx context.Context, l *leat.Log, i int) error {
	return l.SetGroupOffsets(ctx, objectName(i), map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "shared"}: {}})
}

// startWorker leaves the worker to Log.Close.
func startWorker(ctx context.Context, l *leat.Log, i int) error {
	_, err := l.NewWorker(ctx, objectName(i), []string{"shared"})
	return err
}

func createQueue(ctx context.Context, l *leat.Log, i int) error {
	w, err := l.NewWorker(ctx, objectName(i), []string{"shared"})
	if err != nil {
		return err
	}
	return w.Close()
}

func addSharedPartition(ctx context.Context, l *leat.Log, i int) error {
	return l.AddPartitions(ctx, "shared", i+2)
}

// once is for a single call that covers all objects.
func once(call adminCall) adminCall {
	return func(ctx context.Context, l *leat.Log, i int) error {
		if i > 0 {
			return nil
		}
		return call(ctx, l, i)
	}
}

// TestAdminCostIsConstant makes a call for each of N objects, and of 10 N. The allocated bytes per call,
// which include the background work that it causes, must not grow with the number of objects.
func TestAdminCostIsConstant(t *testing.T) {
	testenv.Sequential(t)
	createTopic := createWith(leat.TopicConfig{})
	createTable := createWith(leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, RowTTL: time.Hour})
	for _, c := range []struct {
		name          string
		n             int
		prepare, call adminCall
	}{
		{"CreateTopic", 40, nil, createTopic},
		{"CreateTopic with RowTTL", 40, nil, createTable},
		{"AlterTopic", 40, createTopic, alterWith(func(c *leat.TopicConfig) { c.Retention = fixture.Day })},
		{"AlterTopic with RowTTL", 40, createTable, alterWith(func(c *leat.TopicConfig) { c.RowTTL = fixture.Day })},
		{"AddPartitions", 40, createTopic, addPartition},
		// The cost of a deletion levels off once a memtable has its 256 range deletions.
		{"DeleteTopic", 100, createTopic, deleteTopic},
		{"DeleteTopic with RowTTL", 100, createTable, deleteTopic},
		{"SetGroupOffsets", 40, nil, commitOffset},
		{"DescribeGroup", 40, commitOffset, func(ctx context.Context, l *leat.Log, i int) error {
			_, err := l.DescribeGroup(ctx, objectName(i))
			return err
		}},
		{"DeleteGroup", 40, commitOffset, func(ctx context.Context, l *leat.Log, i int) error {
			return l.DeleteGroup(ctx, objectName(i))
		}},
		{"NewWorker", 30, nil, startWorker},
		{"NewWorker per partition", 40, addSharedPartition, once(startWorker)},
		// With more queues in these two, a flush and its table buffers would fall into only the larger measurement.
		{"AlterTopic beside queues", 15, createQueue, func(ctx context.Context, l *leat.Log, i int) error {
			return l.AlterTopic(ctx, "shared", func(c *leat.TopicConfig) { c.Retention = fixture.Day + time.Duration(i)*time.Hour })
		}},
		{"AlterQueue", 15, startWorker, func(ctx context.Context, l *leat.Log, i int) error {
			return l.AlterQueue(ctx, objectName(i), func(c *leat.QueueConfig) { c.Keep = !c.Keep })
		}},
		{"DescribeQueue", 30, createQueue, func(ctx context.Context, l *leat.Log, i int) error {
			_, err := l.DescribeQueue(ctx, objectName(i))
			return err
		}},
		{"DeleteQueue", 150, createQueue, func(ctx context.Context, l *leat.Log, i int) error {
			return l.DeleteQueue(ctx, objectName(i))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			few, many := costPerCall(t, c.n, c.prepare, c.call), costPerCall(t, 10*c.n, c.prepare, c.call)
			t.Logf("%d bytes per call for %d objects, %d for %d", few, c.n, many, 10*c.n)
			require.Less(t, many, 2*few)
		})
	}
	for name, start := range map[string]adminCall{"queues": startWorker, "groups": startMember, "tables": watchTable} {
		t.Run("topic changes beside "+name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testTopicCostBeside(t, start) })
		})
	}
	t.Run("in a cluster", func(t *testing.T) { synctest.Test(t, testClusterAdminCost) })
}

// startMember leaves the member to Log.Close.
func startMember(ctx context.Context, l *leat.Log, i int) error {
	if err := commitOffset(ctx, l, i); err != nil {
		return err
	}
	_, err := l.JoinGroup(ctx, objectName(i), []string{"shared"})
	return err
}

// watchTable creates a table with a watcher, which ends with ctx.
func watchTable(ctx context.Context, l *leat.Log, i int) error {
	table, err := leat.OpenTable(ctx, l, fmt.Sprint("table-", i), leat.StringCodec(), leat.BytesCodec(), leat.TopicConfig{RowTTL: time.Hour})
	if err == nil {
		go func() { // the bubble waits for it
			for range table.Untyped().Changes(ctx, leat.KeyRange{}, leat.TablePosition{}) {
			}
		}()
	}
	return err
}

// testTopicCostBeside changes topics beside N running objects that use other topics, and beside 10 N.
func testTopicCostBeside(t *testing.T, start adminCall) {
	const n = 40 // waking a watcher allocates little
	l := fixture.Open(t, leat.Config{MemTableBytes: 1 << 20})
	fixture.CreateTopic(t, l, "shared", leat.TopicConfig{})
	costsWith := func(from, to int) map[string]uint64 {
		for i := from; i < to; i++ {
			require.NoError(t, start(t.Context(), l, i))
		}
		synctest.Wait()
		// A read sorts the memtable's range deletions, so each call would otherwise pay for the earlier ones.
		return topicCosts(t, l, func() {
			require.NoError(t, fixture.Store(l).Flush())
			synctest.Wait()
		})
	}
	few := costsWith(0, n)
	for name, many := range costsWith(n, 10*n) {
		t.Logf("%s: %d bytes per call beside %d objects, %d beside %d", name, few[name], n, many, 10*n)
		assert.Less(t, many, few[name]*3/2, name) // the cost varies by 3 KB, independently of N
	}
}

// topicCosts returns the bytes that each kind of topic change allocates. It calls prepare before each change.
func topicCosts(t *testing.T, l *leat.Log, prepare func()) map[string]uint64 {
	const topics = 10
	bytes := make(map[string]uint64)
	for _, c := range []struct {
		name string
		call adminCall
	}{
		{"CreateTopic", createWith(leat.TopicConfig{})},
		{"AlterTopic", alterWith(func(c *leat.TopicConfig) { c.Retention = fixture.Day })},
		{"AddPartitions", addPartition},
		{"DeleteTopic", deleteTopic},
	} {
		bytes[c.name] = math.MaxUint64
		for i := range topics { // the minimum omits periodic work, such as a new memtable
			prepare()
			bytes[c.name] = min(bytes[c.name], alloctest.Of(func() {
				require.NoError(t, c.call(t.Context(), l, i))
				synctest.Wait()
			}))
		}
	}
	return bytes
}

// testClusterAdminCost changes topics in a shard without other partitions, and then beside many.
func testClusterAdminCost(t *testing.T) {
	const others = 2000
	l := replicationtest.NewCluster(t, 1, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Cluster = &replication.Config{ShardsPerFactor: 1}
	})).Node(1)
	few := topicCosts(t, l, synctest.Wait)
	fixture.CreateTopic(t, l, "others", leat.TopicConfig{Partitions: others})
	for name, many := range topicCosts(t, l, synctest.Wait) {
		t.Logf("%s: %d bytes per call, %d beside %d partitions", name, few[name], many, others)
		assert.Less(t, many, 2*few[name], name)
	}
}

// costPerCall returns the mean bytes that call allocates for each of n prepared objects.
func costPerCall(t *testing.T, n int, prepare, call adminCall) (bytes uint64) {
	synctest.Test(t, func(t *testing.T) {
		// Small memtables keep their allocation from hiding that of the calls.
		l := fixture.Open(t, leat.Config{MemTableBytes: 1 << 20})
		fixture.CreateTopic(t, l, "shared", leat.TopicConfig{})
		require.NoError(t, commitOffset(t.Context(), l, -1)) // starts the coordinator
		forAll := func(call adminCall) {
			for i := 0; i < n && call != nil; i++ {
				require.NoError(t, call(t.Context(), l, i))
				synctest.Wait()
			}
		}
		forAll(prepare)
		bytes = alloctest.Of(func() { forAll(call) }) / uint64(n)
	})
	return bytes
}
