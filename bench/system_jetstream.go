package bench

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

const (
	// jetStreamPending limits a producer's unacknowledged publishes. It is nats.go's default; four
	// times as many were no faster.
	jetStreamPending = 4_000
	// jetStreamFlow is the number of messages per acknowledgement in a fast batch.
	jetStreamFlow = 1_000
	// jetStreamPull is the number of messages per pull request.
	jetStreamPull = 8_192
	// jetStreamQueue bounds the messages that a Consumer holds between the
	// client's handler and Poll.
	jetStreamQueue = 8_192
	// jetStreamTimeout is the timeout for server startup and for requests. With a thousand
	// streams, each with its own fsyncs, the client's default of 5 s is sometimes too short.
	jetStreamTimeout = 30 * time.Second
)

// jetStreamMode is a configuration of JetStream. Its value is the system's name.
type jetStreamMode string

const (
	jetStreamDefault jetStreamMode = "jetstream"
	jetStreamFsync   jetStreamMode = "jetstream-fsync"
	// jetStreamTuned has the options for throughput: fast batch publishing and, on one server, acknowledgements
	// that do not wait for the write to the page cache.
	jetStreamTuned jetStreamMode = "jetstream-tuned"
	// jetStreamCompressed compresses each full block of a stream's files.
	jetStreamCompressed jetStreamMode = "jetstream-s2"
)

// stream returns the configuration of a partition's stream.
func (m jetStreamMode) stream(partition, replicas int) jetstream.StreamConfig {
	c := jetstream.StreamConfig{Name: jetStreamName(partition), Subjects: []string{jetStreamSubject(partition)},
		Storage: jetstream.FileStorage, Replicas: replicas, AllowBatchPublish: m == jetStreamTuned}
	if m == jetStreamTuned && replicas == 1 {
		c.PersistMode = jetstream.AsyncPersistMode
	}
	if m == jetStreamCompressed {
		c.Compression = jetstream.S2Compression
	}
	return c
}

// jetStream runs a NATS JetStream server in this process. Each partition is a stream with file
// storage and one subject.
func jetStream(mode jetStreamMode) System {
	return System{
		Name:        string(mode),
		Persistent:  true,
		SlowToFill:  mode == jetStreamFsync,
		Partitioned: true,
		Tails:       true,
		Open: func(ctx context.Context, cfg Config) (Instance, error) {
			return openJetStream(ctx, cfg, mode)
		},
	}
}

type jetStreamInstance struct {
	server     *server.Server // nil if it is in another process
	url        string
	partitions int
	mode       jetStreamMode
}

func openJetStream(ctx context.Context, cfg Config, mode jetStreamMode) (_ Instance, err error) {
	s, err := server.NewServer(&server.Options{
		ServerName:      "bench",
		Host:            "127.0.0.1",
		Port:            server.RANDOM_PORT,
		JetStream:       true,
		StoreDir:        cfg.Dir,
		SyncAlways:      mode == jetStreamFsync,
		JetStreamKey:    string(cfg.Key),
		JetStreamCipher: server.AES,
		NoLog:           true,
		NoSigs:          true,
	})
	if err != nil {
		return nil, err
	}
	s.Start()
	in := &jetStreamInstance{server: s, partitions: cfg.Partitions, mode: mode}
	defer func() {
		if err != nil {
			err = errors.Join(err, in.Close())
		}
	}()
	if !s.ReadyForConnections(jetStreamTimeout) {
		return nil, errors.New("jetstream: timed out waiting for the server to accept connections")
	}
	in.url = s.ClientURL()
	nc, js, err := in.connect()
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	for i := range cfg.Partitions {
		if _, err := js.CreateOrUpdateStream(ctx, mode.stream(i, 1)); err != nil {
			return nil, fmt.Errorf("jetstream: stream %d: %w", i, err)
		}
	}
	return in, nil
}

func jetStreamName(partition int) string    { return fmt.Sprintf("%s-%d", Topic, partition) }
func jetStreamSubject(partition int) string { return fmt.Sprintf("%s.%d", Topic, partition) }

func (in *jetStreamInstance) connect(opts ...jetstream.JetStreamOpt) (*nats.Conn, jetstream.JetStream, error) {
	nc, err := nats.Connect(in.url)
	if err != nil {
		return nil, nil, err
	}
	js, err := jetstream.New(nc, append(opts, jetstream.WithDefaultTimeout(jetStreamTimeout))...)
	if err != nil {
		nc.Close()
		return nil, nil, err
	}
	return nc, js, nil
}

func (in *jetStreamInstance) NewProducer(_ context.Context, goal Goal) (Producer, error) {
	p := &jetStreamProducer{subjects: in.subjects()}
	nc, js, err := in.connect(
		jetstream.WithPublishAsyncMaxPending(jetStreamPending),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) {
			p.failed.CompareAndSwap(nil, &err)
		}))
	if err != nil {
		return nil, err
	}
	p.conn, p.js = nc, js
	if in.mode == jetStreamTuned && goal == Throughput {
		return &jetStreamBatchProducer{p, make([]jetstreamext.FastPublisher, len(p.subjects))}, nil
	}
	return p, nil
}

func (in *jetStreamInstance) subjects() []string {
	subjects := make([]string, in.partitions)
	for i := range subjects {
		subjects[i] = jetStreamSubject(i)
	}
	return subjects
}

func (in *jetStreamInstance) NewSyncProducer(context.Context, int) (SyncProducer, error) {
	nc, js, err := in.connect()
	if err != nil {
		return nil, err
	}
	return &jetStreamSyncProducer{conn: nc, js: js, subjects: in.subjects()}, nil
}

func (in *jetStreamInstance) NewConsumer(ctx context.Context) (Consumer, error) {
	nc, js, err := in.connect()
	if err != nil {
		return nil, err
	}
	c := &jetStreamConsumer{conn: nc, js: js, next: make([]uint64, in.partitions)}
	for i := range c.next {
		c.next[i] = 1
	}
	c.more, c.notFull = make(chan struct{}, 1), sync.NewCond(&c.mu)
	if err := c.Resume(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (in *jetStreamInstance) Close() error {
	in.server.Shutdown()
	in.server.WaitForShutdown()
	return nil
}

// jetStreamProducer publishes asynchronously over one connection, choosing the stream round-robin
// or by key hash. The key itself is not sent: JetStream has no keys, and a header would only slow
// it down.
type jetStreamProducer struct {
	conn     *nats.Conn
	js       jetstream.JetStream
	subjects []string
	rotation int
	failed   atomic.Pointer[error]
}

// choose returns the stream of a record.
func (p *jetStreamProducer) choose(key []byte) int {
	if key == nil {
		p.rotation++
		return p.rotation % len(p.subjects)
	}
	h := fnv.New32a()
	h.Write(key) // a hash never fails
	return int(h.Sum32() % uint32(len(p.subjects)))
}

func (p *jetStreamProducer) Send(ctx context.Context, key, value []byte) error {
	if err := p.failed.Load(); err != nil {
		return *err
	}
	for i := p.choose(key); ; {
		_, err := p.js.PublishAsync(p.subjects[i], value)
		// The client gives up after 200 ms at the pending limit. Passing an option for a longer
		// wait costs as much as the publish, so retry instead.
		if !errors.Is(err, jetstream.ErrTooManyStalledMsgs) || ctx.Err() != nil {
			return err
		}
	}
}

func (p *jetStreamProducer) Flush(ctx context.Context) error {
	select {
	case <-p.js.PublishAsyncComplete():
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (p *jetStreamProducer) Close() error {
	p.conn.Close()
	return nil
}

// jetStreamBatchProducer has one fast batch open for each stream, until Flush. The server acknowledges many
// messages at a time.
type jetStreamBatchProducer struct {
	*jetStreamProducer
	batches []jetstreamext.FastPublisher
}

func (p *jetStreamBatchProducer) Send(_ context.Context, key, value []byte) (err error) {
	i := p.choose(key)
	if p.batches[i] == nil {
		flow := jetstreamext.FastPublishFlowControl{Flow: jetStreamFlow, MaxOutstandingAcks: 2}
		p.batches[i], err = jetstreamext.NewFastPublisher(p.js, flow)
		if err != nil {
			return err
		}
	}
	_, err = p.batches[i].Add(p.subjects[i], value)
	return err
}

func (p *jetStreamBatchProducer) Flush(ctx context.Context) error {
	defer clear(p.batches)
	for _, batch := range p.batches {
		if batch == nil {
			continue
		}
		if _, err := batch.Close(ctx); err != nil {
			return err
		}
	}
	return nil
}

// jetStreamSyncProducer publishes over one shared connection. Writer i publishes to stream i modulo
// the number of streams.
type jetStreamSyncProducer struct {
	conn     *nats.Conn
	js       jetstream.JetStream
	subjects []string
}

func (p *jetStreamSyncProducer) SendSync(ctx context.Context, writer int, value []byte) error {
	_, err := p.js.Publish(ctx, p.subjects[writer%len(p.subjects)], value)
	return err
}

func (p *jetStreamSyncProducer) Close() error {
	p.conn.Close()
	return nil
}

// jetStreamConsumer reads each stream through its own ordered consumer, all over one connection.
// The client's message handlers fill a queue that Poll drains.
type jetStreamConsumer struct {
	conn *nats.Conn
	js   jetstream.JetStream
	runs []jetstream.ConsumeContext
	next []uint64 // by stream: the sequence after the last visited one

	more chan struct{} // signaled when a message is queued; never closed

	mu      sync.Mutex
	notFull *sync.Cond // signaled when the queue is drained or the consumer is paused
	queue   []jetStreamMessage
	paused  bool
	failure error

	taken []jetStreamMessage // owned by Poll
}

type jetStreamMessage struct {
	partition int
	msg       jetstream.Msg
}

func (c *jetStreamConsumer) put(partition int, msg jetstream.Msg) {
	c.mu.Lock()
	for len(c.queue) >= jetStreamQueue && !c.paused {
		c.notFull.Wait()
	}
	if c.paused {
		c.mu.Unlock()
		return
	}
	c.queue = append(c.queue, jetStreamMessage{partition, msg})
	c.mu.Unlock()
	c.wake()
}

func (c *jetStreamConsumer) fail(err error) {
	if errors.Is(err, nats.ErrNoResponders) {
		// The first pull arrived before this server learned of a consumer hosted on another server.
		// The client recreates the consumer.
		return
	}
	c.mu.Lock()
	c.failure = errors.Join(c.failure, err)
	c.mu.Unlock()
	c.wake()
}

func (c *jetStreamConsumer) wake() {
	select {
	case c.more <- struct{}{}:
	default:
	}
}

func (c *jetStreamConsumer) Poll(ctx context.Context, visit func([]byte)) (int, error) {
	for {
		c.mu.Lock()
		c.taken, c.queue = c.queue, c.taken[:0]
		err := c.failure
		c.mu.Unlock()
		c.notFull.Broadcast()
		if err != nil {
			return 0, err
		}
		if len(c.taken) > 0 {
			break
		}
		select {
		case <-c.more:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	for i := range c.taken {
		visit(c.taken[i].msg.Data())
		c.next[c.taken[i].partition]++ // without deletes, sequences have no gaps
	}
	n := len(c.taken)
	clear(c.taken)
	return n, nil
}

func (c *jetStreamConsumer) Pause(context.Context) error {
	c.mu.Lock()
	c.paused = true
	c.mu.Unlock()
	c.notFull.Broadcast()
	for _, run := range c.runs {
		run.Stop()
		<-run.Closed()
	}
	c.runs = nil
	c.mu.Lock()
	clear(c.queue)
	c.queue = c.queue[:0]
	c.mu.Unlock()
	return nil
}

func (c *jetStreamConsumer) Resume(ctx context.Context) error {
	c.mu.Lock()
	c.paused = false
	c.mu.Unlock()
	for i, next := range c.next {
		ordered, err := c.js.OrderedConsumer(ctx, jetStreamName(i), jetstream.OrderedConsumerConfig{
			DeliverPolicy: jetstream.DeliverByStartSequencePolicy,
			OptStartSeq:   next,
		})
		if err != nil {
			return fmt.Errorf("jetstream: consumer of stream %d: %w", i, err)
		}
		run, err := ordered.Consume(
			func(msg jetstream.Msg) { c.put(i, msg) },
			jetstream.PullMaxMessages(jetStreamPull),
			jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) { c.fail(err) }))
		if err != nil {
			return fmt.Errorf("jetstream: consumer of stream %d: %w", i, err)
		}
		c.runs = append(c.runs, run)
	}
	return nil
}

func (c *jetStreamConsumer) Close() error {
	err := c.Pause(context.Background())
	c.conn.Close()
	return err
}
