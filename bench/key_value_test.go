package bench

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"
)

const (
	// storeRows is the number of keys that gets and puts choose from.
	storeRows = 10_000
	// storeValueBytes is the size of their values.
	storeValueBytes = 100
)

// counterKey is the row that all callers increment.
var counterKey = []byte("counter")

// errNoRow is returned by a store's get for a missing key.
var errNoRow = errors.New("no such row")

// keyValueStore is an open key-value store under test. Its methods are safe for concurrent use. In
// a cluster, the caller's index selects the node. Writes return once they are acknowledged.
type keyValueStore interface {
	// get returns a copy of a row's value.
	get(ctx context.Context, caller int, key []byte) ([]byte, error)
	// put sets the keys to the value, in one transaction if the store has transactions.
	put(ctx context.Context, caller int, value []byte, keys ...[]byte) error
	// update atomically replaces the value of an existing row with the result of change, which may
	// be called more than once.
	update(ctx context.Context, caller int, key []byte, change func(old []byte) []byte) error
}

// keyValueSystem describes a key-value store under test.
type keyValueSystem struct {
	name string
	// open returns an empty store that is closed when the benchmark ends.
	open func(b testing.TB, callers int) keyValueStore
}

// keyValueSystems returns the systems that can run on that many nodes.
func keyValueSystems(nodes int) []keyValueSystem {
	systems := []keyValueSystem{
		{"leat", func(b testing.TB, _ int) keyValueStore { return openLeatStore(b, nodes) }},
		{"jetstream", func(b testing.TB, _ int) keyValueStore { return openJetStreamStore(b, nodes, jetStreamDefault) }},
		{"jetstream-fsync", func(b testing.TB, _ int) keyValueStore { return openJetStreamStore(b, nodes, jetStreamFsync) }},
	}
	if nodes > 1 {
		return systems
	}
	return append(systems,
		keyValueSystem{"bbolt", func(b testing.TB, _ int) keyValueStore { return openBoltStore(b, 0) }},
		keyValueSystem{"bbolt-batch", func(b testing.TB, callers int) keyValueStore { return openBoltStore(b, callers) }})
}

// BenchmarkKeyValue measures gets and puts of random rows, and increments of one row.
func BenchmarkKeyValue(b *testing.B) { benchKeyValue(b, 1) }

// BenchmarkClusterKeyValue is BenchmarkKeyValue on three nodes, with the callers spread over the
// nodes.
func BenchmarkClusterKeyValue(b *testing.B) { benchKeyValue(b, clusterNodes) }

// BenchmarkClusterStaleGet is the get of BenchmarkClusterKeyValue with Table.AllowStale.
func BenchmarkClusterStaleGet(b *testing.B) {
	b.Run("callers=1/system=leat", func(b *testing.B) {
		raiseProcs(b, clusterNodes)
		store := openLeatStore(b, clusterNodes)
		for i := range store {
			store[i].rows = store[i].rows.AllowStale()
		}
		benchGet(b, store, 1)
		b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
	})
}

func benchKeyValue(b *testing.B, nodes int) {
	for _, op := range []struct {
		name string
		run  func(b *testing.B, store keyValueStore, callers int)
	}{{"get", benchGet}, {"put", benchPut}, {"increment", benchIncrement}} {
		for _, callers := range slices.Compact([]int{1, nodes, 64}) {
			for _, s := range keyValueSystems(nodes) {
				b.Run(fmt.Sprintf("op=%s/callers=%d/system=%s", op.name, callers, s.name), func(b *testing.B) {
					raiseProcs(b, nodes)
					op.run(b, s.open(b, callers), callers)
					b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
				})
			}
		}
	}
}

// storeKeys returns n keys. They are text, because JetStream KV has no binary keys.
func storeKeys(n int) [][]byte {
	keys := make([][]byte, n)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "account-%08d", i)
	}
	return keys
}

func benchGet(b *testing.B, store keyValueStore, callers int) {
	ctx := context.Background()
	keys, rngs := storeKeys(scaled(storeRows)), callerRands(callers)
	const perPut = 1000
	value := NewValues(storeValueBytes).Next()
	for i := 0; i < len(keys); i += perPut {
		must(b, store.put(ctx, 0, value, keys[i:min(i+perPut, len(keys))]...))
	}
	for caller := range callers {
		awaitRow(b, store, caller, keys[len(keys)-1])
	}
	// Timing each call, as runCallers does, would cost as much as a get from memory.
	if callers == 1 {
		for b.Loop() {
			if _, err := store.get(ctx, 0, keys[rngs[0].IntN(len(keys))]); err != nil {
				b.Fatal(err)
			}
		}
		return
	}
	runCallers(b, callers, func(i int) error {
		_, err := store.get(ctx, i, keys[rngs[i].IntN(len(keys))])
		return err
	})
}

// awaitRow returns a row's value once the caller's node has it. A replica of JetStream may lag.
func awaitRow(b testing.TB, store keyValueStore, caller int, key []byte) []byte {
	b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	value, err := store.get(ctx, caller, key)
	for errors.Is(err, errNoRow) && wait(ctx) == nil {
		value, err = store.get(ctx, caller, key)
	}
	must(b, err)
	return value
}

func benchPut(b *testing.B, store keyValueStore, callers int) {
	ctx := context.Background()
	keys, values, rngs := storeKeys(storeRows), splitValues(storeValueBytes, callers), callerRands(callers)
	must(b, store.put(ctx, 0, values[0].Next(), keys[0]))
	runCallers(b, callers, func(i int) error {
		return store.put(ctx, i, values[i].Next(), keys[rngs[i].IntN(len(keys))])
	})
}

func benchIncrement(b *testing.B, store keyValueStore, callers int) {
	ctx := context.Background()
	must(b, store.put(ctx, 0, make([]byte, 8), counterKey))
	runCallers(b, callers, func(i int) error { return store.update(ctx, i, counterKey, increment) })
	checkCounter(b, store, b.N)
}

func increment(old []byte) []byte {
	return binary.BigEndian.AppendUint64(nil, binary.BigEndian.Uint64(old)+1)
}

// checkCounter reads the counter in an update, because a get may be stale.
func checkCounter(b testing.TB, store keyValueStore, want int) {
	b.Helper()
	var got uint64
	must(b, store.update(context.Background(), 0, counterKey, func(old []byte) []byte {
		got = binary.BigEndian.Uint64(old)
		return bytes.Clone(old)
	}))
	if got != uint64(want) {
		b.Fatalf("the counter is %d after %d increments", got, want)
	}
}

// TestKeyValueStores checks that each store returns what was put, and loses no concurrent increment.
func TestKeyValueStores(t *testing.T) {
	const callers, each = 4, 5
	for _, nodes := range []int{1, clusterNodes} {
		for _, s := range keyValueSystems(nodes) {
			t.Run(fmt.Sprintf("nodes=%d/%s", nodes, s.name), func(t *testing.T) {
				ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
				defer cancel()
				store := s.open(t, callers)
				must(t, store.put(ctx, 0, make([]byte, 8), counterKey))
				var group errgroup.Group
				for i := range callers {
					group.Go(func() (err error) {
						for n := 0; n < each && err == nil; n++ {
							err = store.update(ctx, i, counterKey, increment)
						}
						return err
					})
				}
				must(t, group.Wait())
				checkCounter(t, store, callers*each)

				keys := storeKeys(3)
				must(t, store.put(ctx, 0, []byte("value"), keys[:2]...))
				if _, err := store.get(ctx, 1, keys[2]); !errors.Is(err, errNoRow) {
					t.Errorf("a missing row: %v", err)
				}
				if got := awaitRow(t, store, 1, keys[1]); string(got) != "value" {
					t.Errorf("got %q", got)
				}
			})
		}
	}
}
