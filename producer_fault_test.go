package leat

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/appendtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/topic/produce"
)

// partialAppender fails appends to partition 0 while err is set, or keeps them in flight until hold
// is closed.
type partialAppender struct {
	next engine.Appender
	err  atomic.Pointer[error]
	hold chan struct{}
}

func (a *partialAppender) RetainsBatches() bool { return a.next.RetainsBatches() }

func (a *partialAppender) refuse(err error) { a.err.Store(&err) }

func (a *partialAppender) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	err := a.err.Load()
	var now []*engine.Append
	for _, x := range appends {
		switch {
		case numberOf(x) != 0 || (err == nil && a.hold == nil):
			now = append(now, x)
		case err != nil:
			x.Err = *err
		default:
			x.Err = appendtest.LostError{}
			x.Wait = func() {
				<-a.hold
				x.Err = nil
				if err := a.next.Append([]*engine.Append{x}, storetype.AppendHooks{}); err != nil {
					x.Err = err
				}
			}
		}
	}
	return a.next.Append(now, hooks)
}

// A partition that fails or does not respond delays only its own records. They are stored once and
// in order when it recovers.
func TestUnavailablePartitionDoesNotBlockOthers(t *testing.T) {
	for _, silent := range []bool{false, true} {
		for _, acks := range []Acks{AcksAll, AcksLeader} {
			t.Run(fmt.Sprintf("silent=%v/acks=%d", silent, acks), func(t *testing.T) {
				l := openTest(t, Config{})
				mustTopic(t, l, "t", TopicConfig{Partitions: 2})
				p, err := l.NewProducer(WithBatchBytes(2000), WithPartitioner(ManualPartitioner), WithAcks(acks))
				require.NoError(t, err)
				partial := &partialAppender{next: instanceOf(l).engine}
				if silent {
					partial.hold = make(chan struct{})
				} else {
					partial.refuse(appendtest.LostError{})
				}
				producerOf(p).Appender = partial

				waitCtx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				const n = 200
				var reported atomic.Int64
				for i := range n {
					p.Produce(waitCtx, Record{Topic: "t", Value: fmt.Appendf(nil, "%0200d", i)}, func(m RecordMetadata, err error) {
						if err != nil || int64(m.Offset) != reported.Load() || m.Offset != Offset(i) {
							t.Errorf("record %d: %+v %v", i, m, err)
						}
						reported.Add(1)
					})
					m, err := p.ProduceSync(waitCtx, Record{Topic: "t", Partition: 1, Value: make([]byte, 200)})
					require.NoError(t, err)
					require.Equal(t, Offset(i), m[0].Offset)
				}
				require.Zero(t, reported.Load())

				ended, end := context.WithCancel(t.Context())
				end()
				require.ErrorIs(t, p.Flush(ended), context.Canceled)
				if silent {
					close(partial.hold)
				} else {
					partial.err.Store(nil)
				}
				require.NoError(t, p.Close())
				require.EqualValues(t, n, reported.Load())
				p.idle(t)
				for i, r := range readAll(t, l, "t", 2*n) {
					if r.Partition == 0 {
						require.Equal(t, fmt.Sprintf("%0200d", r.Offset), string(r.Value), "%d", i)
					}
				}
			})
		}
	}
}

// Records for an unavailable partition fail at the delivery timeout, even if never sent, which
// frees buffer space for others.
func TestUnavailablePartitionReleasesBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open(t.Context(), Config{InMemory: true})
		require.NoError(t, err)
		mustTopic(t, l, "t", TopicConfig{Partitions: 2})
		p, err := l.NewProducer(WithBatchBytes(1000), WithPartitioner(ManualPartitioner), WithBufferBytes(bufferBytesMin), WithDeliveryTimeout(time.Minute))
		require.NoError(t, err)
		partial := &partialAppender{next: instanceOf(l).engine}
		partial.refuse(appendtest.LostError{})
		producerOf(p).Appender = partial

		start := time.Now()
		var produced, reported int // the callbacks own reported until Flush returns
		for time.Since(start) < time.Minute {
			p.Produce(t.Context(), Record{Topic: "t", Value: make([]byte, 700)}, func(_ RecordMetadata, err error) {
				if !errors.Is(err, ErrDeliveryTimeout) || !errors.As(err, &appendtest.LostError{}) {
					t.Errorf("record %d: %v", reported, err)
				}
				reported++
			})
			produced++
		}
		require.Greater(t, produced, 50, "the buffer was full")
		_, err = p.ProduceSync(t.Context(), Record{Topic: "t", Partition: 1})
		require.NoError(t, err)
		require.Less(t, time.Since(start), 61*time.Second, "records of the same age time out together")
		require.NoError(t, p.Flush(t.Context()))
		require.Equal(t, produced, reported)
		require.Less(t, time.Since(start), 181*time.Second, "the last came after a minute and took two")

		partial.err.Store(nil)
		m, err := p.ProduceSync(t.Context(), Record{Topic: "t"})
		require.NoError(t, err)
		require.Equal(t, Offset(0), m[0].Offset)
		require.NoError(t, l.Close())
		p.idle(t)
	})
}

// A permanently rejected batch leaves no sequence gap that blocks later batches.
func TestRejectedBatchLeavesNoSequenceGap(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	partial := &partialAppender{next: instanceOf(l).engine}
	producerOf(p).Appender = partial
	_, err = p.ProduceSync(t.Context(), Record{Topic: "t"})
	require.NoError(t, err)
	rejected := errors.New("refused")
	partial.refuse(rejected)
	_, err = p.ProduceSync(t.Context(), Record{Topic: "t"})
	require.ErrorIs(t, err, rejected)
	partial.err.Store(nil)
	m, err := p.ProduceSync(t.Context(), Record{Topic: "t"})
	require.NoError(t, err)
	require.Equal(t, Offset(1), m[0].Offset)
}

// Each failed batch uses up a producer epoch. The producer keeps working when they run out.
func TestProducerSurvivesEpochExhaustion(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	partial := &partialAppender{next: instanceOf(l).engine}
	producerOf(p).Appender = partial
	rejected := errors.New("refused")
	stored := 0
	for i := range math.MaxInt16 + 3 {
		partial.refuse(rejected)
		_, err = p.ProduceSync(t.Context(), Record{Topic: "t"})
		require.ErrorIs(t, err, rejected)
		if i > 1 && i < math.MaxInt16-2 {
			continue
		}
		partial.err.Store(nil)
		m, err := p.ProduceSync(t.Context(), Record{Topic: "t"})
		require.NoError(t, err)
		require.Equal(t, Offset(stored), m[0].Offset)
		stored++
	}
}

// limitedAppender rejects batches larger than limit, like a leader with a lower max.message.bytes.
// It holds the first append until begin is closed.
type limitedAppender struct {
	next  engine.Appender
	limit int
	begin chan struct{}
}

func (a *limitedAppender) RetainsBatches() bool { return a.next.RetainsBatches() }

func (a *limitedAppender) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	<-a.begin
	var taken []*engine.Append
	for _, x := range appends {
		if len(x.Batch) > a.limit {
			x.Err = errRefused
		} else {
			taken = append(taken, x)
		}
	}
	return a.next.Append(taken, hooks)
}

// Batches sent after a permanently rejected one are stored once and in order.
func TestRejectedBatchDoesNotFailLaterBatches(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer(WithBatchBytes(1000))
	require.NoError(t, err)
	limited := &limitedAppender{next: instanceOf(l).engine, limit: 1000, begin: make(chan struct{})}
	producerOf(p).Appender = limited
	const n = 40
	stored := 0 // owned by the callbacks until Close returns
	for i := range n {
		size := 700
		if i%4 == 1 {
			size = 1400
		}
		p.Produce(t.Context(), Record{Topic: "t", Key: []byte{byte(i)}, Value: make([]byte, size)}, func(m RecordMetadata, err error) {
			if size > limited.limit {
				if !errors.Is(err, errRefused) {
					t.Errorf("record %d: %v", i, err)
				}
				return
			}
			if err != nil || m.Offset != Offset(stored) {
				t.Errorf("record %d: offset %d where %d should be: %v", i, m.Offset, stored, err)
			}
			stored++
		})
	}
	close(limited.begin) // batches after the first are sent two per dispatch
	require.NoError(t, p.Close())
	require.Equal(t, n*3/4, stored)
	last := -1
	for _, r := range readAll(t, l, "t", stored) {
		require.Greater(t, int(r.Key[0]), last)
		last = int(r.Key[0])
	}
}

func numberOf(a *engine.Append) int32 {
	i, _ := a.To.Info(context.Background())
	return i.Number
}

// readAll consumes the first n records of a topic through l.
func readAll(t testing.TB, l *Log, topic string, n int) []Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c, err := l.NewConsumer(Assign(topic), StartAt(Earliest))
	require.NoError(t, err)
	defer c.Close()
	var all []Record
	for len(all) < n {
		rs, err := c.Poll(ctx, n-len(all))
		require.NoError(t, err)
		for _, r := range rs {
			r.Value = append([]byte(nil), r.Value...)
			all = append(all, r)
		}
	}
	return all
}

// chaosAppender simulates leader changes. A batch may be rejected, stored without a response,
// acknowledged late, or stored long after its sender abandoned the attempt.
type chaosAppender struct {
	next engine.Appender
	late sync.WaitGroup // abandoned attempts

	mu      sync.Mutex
	rng     *rand.Rand
	faults  int  // percentage of attempts
	loses   bool // with an unknown outcome
	rejects bool // permanently
}

var errRefused = errors.New("rejected permanently")

func (a *chaosAppender) RetainsBatches() bool { return true }

func (a *chaosAppender) roll(n int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rng.IntN(n)
}

func (a *chaosAppender) store(x *engine.Append) error {
	if err := a.next.Append([]*engine.Append{x}, storetype.AppendHooks{}); err != nil {
		return err
	}
	return x.Err
}

func (a *chaosAppender) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	for _, x := range appends {
		if a.roll(100) >= a.faults {
			x.Err = a.store(x)
			continue
		}
		if a.rejects && (!a.loses || a.roll(20) == 0) {
			x.Err = errRefused
			continue
		}
		delay := time.Duration(a.roll(3000)) * time.Millisecond
		switch a.roll(4) {
		case 0: // not stored
			x.Err = appendtest.LostError{}
		case 1: // stored, but the response is lost
			_ = a.store(x)
			x.Err = appendtest.LostError{}
		case 2: // acknowledged late
			err := a.store(x)
			x.Err = appendtest.LostError{}
			x.Wait = func() {
				time.Sleep(delay)
				x.Err = err
			}
		case 3: // stored late, possibly after a retry
			ghost := *x
			ghost.Memory.Hold()
			a.late.Go(func() {
				defer ghost.Memory.Release()
				time.Sleep(delay)
				_ = a.store(&ghost)
			})
			x.Err = appendtest.LostError{}
		}
	}
	if hooks.Enqueued != nil {
		hooks.Enqueued()
	}
	time.Sleep(time.Duration(a.roll(10)) * time.Millisecond)
	return nil
}

// Under random leader changes, each acknowledged record is stored once, in order and at its offset;
// callbacks run in order; and no buffer accounting leaks. Only permanently rejected batches fail,
// along with later batches if an attempt may have stored the rejected one.
func TestProducerWithFailingLeaders(t *testing.T) {
	for seed := range testenv.Size[uint64](6, 30) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { produceAmongFailingLeaders(t, seed) })
		})
	}
}

func produceAmongFailingLeaders(t *testing.T, seed uint64) {
	const partitions = 3
	rng := rand.New(rand.NewPCG(seed, 1))
	l, err := Open(t.Context(), Config{InMemory: true})
	require.NoError(t, err)
	mustTopic(t, l, "t", TopicConfig{Partitions: partitions})
	opts := []ProducerOption{WithBatchBytes(5000), WithPartitioner(ManualPartitioner), WithBufferBytes(2 * 128 << 10)}
	if rng.IntN(2) == 0 {
		opts = append(opts, WithLinger(5*time.Millisecond))
	}
	loses, rejects := seed%3 != 0, seed%3 != 1
	if loses && rejects {
		opts = append(opts, WithDeliveryTimeout(time.Duration(1+rng.IntN(5))*time.Second))
	} else {
		opts = append(opts, WithDeliveryTimeout(time.Hour))
	}
	p, err := l.NewProducer(opts...)
	require.NoError(t, err)
	chaos := &chaosAppender{next: instanceOf(l).engine, rng: rand.New(rand.NewPCG(seed, 2)), faults: rng.IntN(60), loses: loses, rejects: rejects}
	producerOf(p).Appender = chaos

	var produced, reported [partitions]int
	acked := make([]map[Offset]string, partitions)
	for i := range acked {
		acked[i] = make(map[Offset]string)
	}
	for range 600 {
		n := rng.IntN(partitions)
		i := produced[n]
		produced[n]++
		value := strconv.Itoa(i)
		p.Produce(t.Context(), Record{Topic: "t", Partition: int32(n), Key: make([]byte, rng.IntN(4000)), Value: []byte(value)}, func(m RecordMetadata, err error) {
			if reported[n] != i {
				t.Errorf("partition %d: record %d is answered for where %d should be", n, i, reported[n])
			}
			reported[n]++
			if err != nil {
				if !rejects || (!loses && !errors.Is(err, errRefused)) {
					t.Errorf("partition %d: record %d: %v", n, i, err)
				}
				return
			}
			acked[n][m.Offset] = value
		})
		switch rng.IntN(40) {
		case 0:
			time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
		case 1:
			_ = p.Flush(t.Context())
		}
	}
	_ = p.Close()
	chaos.late.Wait()
	require.Equal(t, produced, reported)
	p.idle(t)

	total := 0
	topic, err := l.Topic(t.Context(), "t")
	require.NoError(t, err)
	for n := range partitions {
		part, err := topic.Partition(int32(n))
		require.NoError(t, err)
		info, err := part.Info(t.Context())
		require.NoError(t, err)
		total += int(info.HighWatermark)
	}
	last := [partitions]int{-1, -1, -1}
	for _, r := range readAll(t, l, "t", total) {
		i, err := strconv.Atoi(string(r.Value))
		require.NoError(t, err)
		require.Greater(t, i, last[r.Partition], "partition %d offset %d", r.Partition, r.Offset)
		last[r.Partition] = i
		if want, ok := acked[r.Partition][r.Offset]; ok {
			require.Equal(t, want, string(r.Value))
			delete(acked[r.Partition], r.Offset)
		}
	}
	for n := range acked {
		require.Empty(t, acked[n], "acknowledged, and not there")
	}
	require.NoError(t, l.Close())
}

// idle checks that a closed producer's counters are back at rest.
func (p *Producer) idle(t *testing.T) {
	t.Helper()
	require.Equal(t, produce.Load{Flushing: 1}, producerOf(p).Load())
}

// failingFS fails every write once failing is set.
type failingFS struct {
	vfs.FS
	failing atomic.Bool
}

var errDisk = errors.New("disk is gone")

func (f *failingFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return file, err
	}
	return &failingFile{file, f}, nil
}

type failingFile struct {
	vfs.File
	fs *failingFS
}

func (f *failingFile) Write(p []byte) (int, error) {
	if f.fs.failing.Load() {
		return 0, errDisk
	}
	return f.File.Write(p)
}

func (f *failingFile) Sync() error {
	if f.fs.failing.Load() {
		return errDisk
	}
	return f.File.Sync()
}

func (f *failingFile) SyncData() error {
	if f.fs.failing.Load() {
		return errDisk
	}
	return f.File.SyncData()
}

var _ vfs.File = (*failingFile)(nil)

// This test uses every kind of producer through every method until the producer or the Log is
// closed, or the disk fails. Each record must complete exactly once, no call may hang, and no
// buffer accounting may leak.
func TestProducerStress(t *testing.T) {
	for i, end := range []string{"producer", "log", "disk"} {
		for j, acks := range []Acks{AcksAll, AcksLeader, AcksNone} {
			for k, linger := range []time.Duration{0, 3 * time.Millisecond} {
				if !testenv.Soak() && (i != j || k != i%2) {
					continue
				}
				t.Run(fmt.Sprintf("%s/acks=%d/linger=%v", end, acks, linger), func(t *testing.T) {
					t.Parallel()
					stressProducer(t, end, WithAcks(acks), WithLinger(linger))
				})
			}
		}
	}
}

func stressProducer(t *testing.T, end string, opts ...ProducerOption) {
	disk := &failingFS{FS: vfs.NewMem()}
	l, err := Open(t.Context(), seam.With(Config{AutoCreateTopics: true}, seam.Machine{FS: disk}))
	require.NoError(t, err)
	mustTopic(t, l, "small", TopicConfig{Partitions: 5, MaxMessageBytes: 2000})
	mustTopic(t, l, "large", TopicConfig{Partitions: 2})
	p, err := l.NewProducer(append(opts, WithBufferBytes(bufferBytesMin), WithBatchBytes(3000))...)
	require.NoError(t, err)
	var produced, reported, twice, ended atomic.Int64
	underWay := make(chan struct{}) // closed once a few hundred records have completed
	var wg sync.WaitGroup
	for i := range 6 {
		rng := rand.New(rand.NewPCG(uint64(i), 7))
		record := func() Record {
			r := Record{Topic: []string{"small", "large"}[rng.IntN(2)], Value: make([]byte, rng.IntN(2500))}
			if rng.IntN(50) == 0 {
				r.Topic = "no/topic"
			}
			if rng.IntN(50) == 0 {
				r.Value = make([]byte, bufferBytesMin*3/4)
			}
			return r
		}
		context1 := func() (context.Context, context.CancelFunc) {
			if rng.IntN(4) == 0 {
				return context.WithTimeout(context.Background(), time.Duration(rng.IntN(2000))*time.Microsecond)
			}
			return context.Background(), func() {}
		}
		wg.Go(func() {
			for range 10_000 {
				ctx, cancel := context1()
				var err error
				switch k := rng.IntN(20); {
				case k < 12:
					produced.Add(1)
					var once atomic.Bool
					p.Produce(ctx, record(), func(_ RecordMetadata, err error) {
						if !once.CompareAndSwap(false, true) {
							twice.Add(1)
						}
						if reported.Add(1) == 500 {
							close(underWay)
						}
						if errors.Is(err, ErrClosed) || errors.Is(err, ErrStorageFailed) {
							ended.Add(1)
						}
					})
				case k < 18:
					rs := make([]Record, 1+rng.IntN(80)) // may exceed the buffer
					for i := range rs {
						rs[i] = record()
					}
					_, err = p.ProduceSync(ctx, rs...)
				case k < 19:
					err = p.Flush(ctx)
				default:
					p.Produce(ctx, record(), nil)
				}
				cancel()
				if errors.Is(err, ErrClosed) || errors.Is(err, ErrStorageFailed) || ended.Load() > 0 {
					return
				}
			}
		})
	}
	<-underWay
	switch end {
	case "producer":
		_ = p.Close() // returns the first failure of a record without a callback
	case "log":
		_ = l.Close()
	case "disk":
		disk.failing.Store(true)
	}
	wg.Wait()
	_ = p.Close()
	require.Equal(t, produced.Load(), reported.Load())
	require.Zero(t, twice.Load())
	p.idle(t)
	if err := l.Close(); end == "disk" {
		require.ErrorIs(t, err, ErrStorageFailed)
	}
}
