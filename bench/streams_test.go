package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// envEvents is the number of events in BenchmarkStreams/events=1x, also with -short. The default is two million.
const envEvents = "LEAT_BENCH_EVENTS"

const (
	streamLength = 20
	// activeStreams is the number of streams that grow at a time in the fill, so two events of a stream are this many events apart.
	activeStreams = 10_000
	// distinctEvents is the number of different values. A value recurs only after 20 MB, too far for any system's compression.
	distinctEvents = 50_021

	// streamWarmUp precedes each measurement, and streamPeriod is its duration.
	streamWarmUp = 2 * time.Second
	streamPeriod = 10 * time.Second
	streamRounds = 3
)

// errStreamMoved is returned for an append to a stream that is not at the expected position.
var errStreamMoved = errors.New("the stream is not at the expected position")

// streamStore is a system that holds event streams. No store decodes the events.
//
// A position is what an append expects: the stream's version, or in JetStream the sequence of its last message. A new stream is at 0.
type streamStore interface {
	// load appends events of different streams in bulk, and updates their positions.
	load(events []streamEvent) error
	// append blocks until the event is durable, and returns the stream's new position. It is called concurrently.
	append(e streamEvent) (int64, error)
	// read visits the events of a stream in order. A value is valid only during the call.
	read(key string, visit func(value []byte)) error
	Close() error
}

// streamEvent is an event for the stream that is at a position.
type streamEvent struct {
	key      string
	position int64
	value    []byte
}

// streamConfig configures a streamStore.
type streamConfig struct {
	System     string
	Dir        string
	Partitions int
	// Filling lets the peers skip fsync.
	Filling bool
}

var streamSystems = []string{"leat", "sqlite", string(jetStreamFsync)}

func (c streamConfig) open() (streamStore, error) {
	switch c.System {
	case "leat":
		return openLeatStreams(c)
	case "sqlite":
		return openSQLiteStreams(c)
	}
	return openJetStreamStreams(c)
}

// use opens the store for work, and closes it.
func (c streamConfig) use(b testing.TB, work func(streamStore)) {
	store, err := c.open()
	must(b, err)
	defer func() { must(b, store.Close()) }()
	work(store)
}

// streamKey returns the key of a stream, which is a random UUID.
func streamKey(stream int) string {
	return string(RandomUUID(rand.New(rand.NewPCG(7, uint64(stream)))))
}

// BenchmarkStreams fills each system with event streams once. It then measures their reads, and finally their appends, in rounds in
// which the systems alternate. With events=10x, it omits the appends. An operation is a whole measurement, so use -benchtime 1x.
func BenchmarkStreams(b *testing.B) {
	streams := envInts(b, envEvents, scaled(2_000_000))[0] / streamLength
	if streams < eventCallers {
		b.Fatalf("%s must be at least %d, for one stream per caller", envEvents, eventCallers*streamLength)
	}
	var stores []*filledStreams
	fill := func(times int, system string) {
		f := &filledStreams{name: fmt.Sprintf("events=%dx/system=%s", times, system)}
		f.streamConfig = streamConfig{System: system, Dir: dataDir(b), Partitions: partitions(b), Filling: true}
		b.Run(f.name, func(b *testing.B) {
			f.fill(b, times*streams, (times-1)*streams)
			stores = append(stores, f)
		})
	}
	for _, system := range streamSystems {
		fill(1, system)
	}
	small := len(stores)
	fill(10, "leat")
	alternate(b, stores, (*filledStreams).measureReads)
	alternate(b, stores[:small], (*filledStreams).measureAppends)
}

// alternate measures each store in each round, so that a change of the machine's speed affects them all.
func alternate(b *testing.B, stores []*filledStreams, measure func(*filledStreams, *testing.B)) {
	for range streamRounds {
		for _, f := range stores {
			b.Run(f.name, func(b *testing.B) {
				measure(f, b)
				b.ReportMetric(0, "ns/op")
			})
			syscall.Sync()
		}
	}
}

// filledStreams is the directory of a store, with what its writers know.
type filledStreams struct {
	streamConfig
	name   string // of the benchmark
	values []Event
	keys   []string
	// positions holds the position of each stream. Only the caller that owns a stream accesses its element.
	positions []int64
}

// fill writes streams of streamLength events into the empty directory, and reports its size. The first streams, as many as
// imported, are written in bulk, which only leat supports.
func (f *filledStreams) fill(b *testing.B, streams, imported int) {
	f.values = OrderEvents(distinctEvents)
	f.positions = make([]int64, streams)
	for stream := range streams {
		f.keys = append(f.keys, streamKey(stream))
	}
	begin := time.Now()
	f.use(b, func(store streamStore) {
		if imported > 0 {
			must(b, store.(*leatStreams).importStreams(f.keys[:imported], f.values))
		}
		for first := imported; first < streams; first += activeStreams {
			f.fillRange(b, store, first, min(first+activeStreams, streams))
		}
		awaitCompactions(b)
	})
	f.Filling = false
	// Close has flushed the memtables, which can start another compaction. The reads must not pay for it, nor for the writeback.
	f.use(b, func(streamStore) { awaitCompactions(b) })
	syscall.Sync()
	b.ReportMetric(time.Since(begin).Seconds(), "fill-s")

	space, err := AllocatedBytes(f.Dir, "*.log", "RESERVE-*") // these files of leat do not grow with the records
	must(b, err)
	b.ReportMetric(float64(space)/float64(streams*streamLength), "disk-B/record")
	b.ReportMetric(0, "ns/op")
}

// fillRange writes the streams [first, end), one event of each in turn.
func (f *filledStreams) fillRange(b *testing.B, store streamStore, first, end int) {
	events := make([]streamEvent, end-first)
	written := first * streamLength
	for range streamLength {
		for i := range events {
			events[i].key = f.keys[first+i]
			events[i].value = f.values[written%len(f.values)].Value
			written++
		}
		must(b, store.load(events))
	}
	for i, e := range events {
		f.positions[first+i] = e.position
	}
}

func (f *filledStreams) measureAppends(b *testing.B) {
	measure := func(unit string, appendEvent func(streamEvent) (int64, error)) {
		f.appendFor(b, streamWarmUp, len(f.keys), appendEvent)
		begin := time.Now()
		appends := f.appendFor(b, streamPeriod, len(f.keys), appendEvent)
		b.ReportMetric(float64(appends)/time.Since(begin).Seconds(), unit)
	}
	f.use(b, func(store streamStore) {
		awaitCompactions(b)
		measure("appends/s", store.append)
		switch store := store.(type) {
		case *sqliteStreams:
			measure("grouped-appends/s", store.appendInGroup)
		case *leatStreams:
			f.measureFollowers(b, store)
		}
	})
}

// appendFor appends to random ones of the first streams for a period, and returns the number of appends.
// Each of the callers owns a share of the streams, so no append conflicts.
func (f *filledStreams) appendFor(b *testing.B, period time.Duration, streams int, appendEvent func(streamEvent) (int64, error)) int64 {
	var total atomic.Int64
	deadline := time.Now().Add(scaled(period))
	shareAmongCallers(b, eventCallers, func(caller int) error {
		owned := (streams - caller + eventCallers - 1) / eventCallers
		for {
			stream := caller + eventCallers*rand.IntN(owned)
			value := f.values[rand.IntN(len(f.values))].Value
			position, err := appendEvent(streamEvent{f.keys[stream], f.positions[stream], value})
			if err != nil {
				return err
			}
			f.positions[stream] = position
			total.Add(1)
			if time.Now().After(deadline) {
				return nil
			}
		}
	})
	return total.Load()
}

// TestStreamStores checks that each way to append rejects a wrong position, and that a reopened store has the other events.
func TestStreamStores(t *testing.T) {
	for _, system := range streamSystems {
		t.Run(system, func(t *testing.T) {
			cfg := streamConfig{System: system, Dir: dataDir(t), Partitions: 2, Filling: true}
			loaded := []streamEvent{{key: "a", value: []byte("loaded")}, {key: "b", value: []byte("other")}}
			cfg.use(t, func(store streamStore) { must(t, store.load(loaded)) })
			cfg.Filling = false
			cfg.use(t, func(store streamStore) {
				ways := []func(streamEvent) (int64, error){store.append}
				if sqlite, ok := store.(*sqliteStreams); ok {
					ways = append(ways, sqlite.appendInGroup)
				}
				want := []string{"loaded"}
				position := loaded[0].position
				for _, appendEvent := range ways {
					next, err := appendEvent(streamEvent{"a", position, []byte("appended")})
					must(t, err)
					for _, wrong := range []int64{0, position, next + 1} {
						_, err := appendEvent(streamEvent{"a", wrong, []byte("rejected")})
						if !errors.Is(err, errStreamMoved) {
							t.Errorf("an append at %d instead of %d returned %v", wrong, next, err)
						}
					}
					position = next
					want = append(want, "appended")
				}
				var got []string
				must(t, store.read("a", func(value []byte) { got = append(got, string(value)) }))
				if !slices.Equal(got, want) {
					t.Errorf("the stream has %q, want %q", got, want)
				}
			})
		})
	}
}
