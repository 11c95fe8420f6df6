// Jetstream is the footprint program that embeds NATS JetStream, with file storage and its default sync interval.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/leatlog/leat/bench/footprint/load"
)

// pull is the number of messages per pull request, and of unacknowledged jobs.
const pull = 2000

func main() { load.Main(load.System{Open: open, Cluster: cluster}) }

type log struct {
	server *server.Server
	conn   *nats.Conn
	js     jetstream.JetStream
	stream jetstream.Stream
	failed chan error // the first error of an asynchronous publish
}

// start starts a server, and connects to it without a socket. After an error, the program exits.
func start(o *server.Options) (l *log, err error) {
	o.JetStream, o.NoLog, o.NoSigs = true, true, true
	l = &log{failed: make(chan error, 1)}
	l.server, err = server.NewServer(o)
	if err != nil {
		return nil, err
	}
	l.server.Start()
	if !l.server.ReadyForConnections(time.Minute) {
		return nil, errors.New("the server did not start")
	}
	l.conn, err = nats.Connect("", nats.InProcessServer(l.server))
	if err != nil {
		return nil, err
	}
	l.js, err = jetstream.New(l.conn, jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) {
		select {
		case l.failed <- err:
		default:
		}
	}))
	return l, err
}

func open(ctx context.Context, o load.Options) (load.Log, error) {
	l, err := start(&server.Options{StoreDir: o.Dir, DontListen: true})
	if err != nil {
		return nil, err
	}
	cfg := jetstream.StreamConfig{Name: "t", Subjects: []string{"t.*"}, Storage: jetstream.FileStorage}
	if o.Compacted {
		cfg.MaxMsgsPerSubject = 1
	}
	if o.Queue {
		cfg.Retention = jetstream.WorkQueuePolicy
	}
	l.stream, err = l.js.CreateOrUpdateStream(ctx, cfg)
	return l, err
}

func (l *log) Produce(ctx context.Context, r load.Records) (err error) {
	for i, subject := 0, "t.0"; i < r.Count && err == nil; i++ {
		if r.Keys > 0 {
			subject = "t." + strconv.Itoa(i%r.Keys)
		}
		if r.Sync {
			_, err = l.js.Publish(ctx, subject, r.Value(i))
		} else if _, err = l.js.PublishAsync(subject, r.Value(i)); errors.Is(err, jetstream.ErrTooManyStalledMsgs) {
			i, err = i-1, ctx.Err()
		}
	}
	select {
	case <-l.js.PublishAsyncComplete():
	case <-ctx.Done():
	}
	if len(l.failed) > 0 {
		return <-l.failed
	}
	return errors.Join(err, ctx.Err())
}

func (l *log) Consume(ctx context.Context, n int) error {
	return l.read(ctx, n, jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy}, func(jetstream.Msg) error { return nil })
}

func (l *log) Work(ctx context.Context, n int) error {
	return l.read(ctx, n, jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: pull}, jetstream.Msg.Ack)
}

func (l *log) read(ctx context.Context, n int, cfg jetstream.ConsumerConfig, fn func(jetstream.Msg) error) error {
	c, err := l.stream.CreateConsumer(ctx, cfg)
	if err != nil {
		return err
	}
	messages, err := c.Messages(jetstream.PullMaxMessages(pull))
	if err != nil {
		return err
	}
	defer messages.Stop()
	for range n {
		m, err := messages.Next()
		if err == nil {
			err = fn(m)
		}
		if err != nil {
			return err
		}
	}
	return l.conn.Flush()
}

func (l *log) Close() error {
	l.conn.Close()
	l.server.Shutdown()
	l.server.WaitForShutdown()
	return nil
}

func cluster(ctx context.Context, dirs, addrs []string) error {
	var routes []*url.URL
	for _, addr := range addrs[:len(dirs)] {
		routes = append(routes, &url.URL{Scheme: "nats-route", Host: addr})
	}
	var l *log
	for i, dir := range dirs {
		addr, err := net.ResolveTCPAddr("tcp", addrs[i])
		if err != nil {
			return err
		}
		l, err = start(&server.Options{ServerName: fmt.Sprint("n", i), StoreDir: dir, Host: "127.0.0.1", Port: server.RANDOM_PORT,
			Routes: routes, Cluster: server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: addr.Port}})
		if err != nil {
			return err
		}
	}
	for i := 0; i < load.Partitions; i++ {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		_, err := l.js.CreateOrUpdateStream(attempt, jetstream.StreamConfig{Name: fmt.Sprint("t", i), Storage: jetstream.FileStorage, Replicas: len(dirs)})
		cancel()
		if err != nil && ctx.Err() != nil {
			return err
		}
		if err != nil { // the cluster is still forming
			time.Sleep(100 * time.Millisecond)
			i--
		}
	}
	return nil
}
