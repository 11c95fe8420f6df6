package availability

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/replication/replicationtest"
)

const (
	partitions = 3
	workers    = 16 // on each node, as by default
	pace       = 700 * time.Millisecond
)

// service is a program that runs on all nodes. Its readers take the records of the topic "in", and write to "out" with the
// name of their workload as the key.
type service struct {
	*oracle
	t       *testing.T
	c       *replicationtest.Cluster
	volume  *faultdisk.Disk // of the faulty node; nil unless the fault needs one
	healthy []int           // the nodes whose operations count
	ctx     context.Context
	running sync.WaitGroup
}

// repeat calls fn with a pause after each call, until the service stops.
func (s *service) repeat(pause time.Duration, fn func(i int)) {
	s.running.Go(func() {
		for i := 0; s.ctx.Err() == nil; i++ {
			fn(i)
			_ = base.Sleep(s.ctx, base.SystemClock{}, pause) // the loop checks the context
		}
	})
}

// serve keeps a blocking call running.
func (s *service) serve(workload string, fn func() error) {
	s.repeat(time.Second, func(int) { s.fail(workload, fn()) })
}

// call runs one operation after another, and retries each until it succeeds.
func (s *service) call(workload string, counts bool, pause time.Duration, fn func(i int, id string) error) {
	s.repeat(pause, func(i int) {
		id := fmt.Sprint(workload, ".", i)
		if counts {
			s.begin(workload, id)
		}
		for err := fn(i, id); err != nil && s.ctx.Err() == nil; err = fn(i, id) {
			s.fail(workload, err)
			time.Sleep(200 * time.Millisecond)
		}
		s.end(workload, id)
	})
}

// acknowledged makes every reader owe a record.
func (s *service) acknowledged(id string) {
	for _, reader := range []string{"group", "process", "work", "kafka-consume", "group-dialed", "process-dialed", "work-dialed", "consume-dialed"} {
		s.begin(reader, id)
	}
	for _, node := range s.healthy {
		s.begin(fmt.Sprint("consume-", node), id)
	}
}

func (s *service) start() {
	for topic, cfg := range map[string]leat.TopicConfig{
		"in":   {Partitions: partitions, Spread: true},
		"out":  {},
		"rows": {Table: true, CleanupPolicy: leat.Compact},
	} {
		_, err := s.c.Node(1).CreateTopic(s.ctx, topic, cfg)
		require.NoError(s.t, err)
	}
	for node := 1; node <= 3; node++ {
		l, name, counts := s.c.Node(node), fmt.Sprint(node), slices.Contains(s.healthy, node)
		s.startMembers(l, "", workers)
		if counts {
			s.startConsumer(l, name)
		}
		s.startWriters(l, name, counts)
		s.startCounters(l, name, counts)
	}
	s.startSchedule()
	s.startKafka()
}

// startDialed runs the workloads on a Log that dials the given node first. It has its own groups, so that no node does its work.
func (s *service) startDialed(first int) {
	addrs := s.c.ClientAddrs()
	cfg := leat.DialConfig{Addrs: slices.Concat(addrs[first-1:], addrs[:first-1]), Dialer: s.c.Dial}
	if *logs {
		cfg.Logger = slog.New(slog.NewTextHandler(s.t.Output(), nil)).With("on", "dialed")
	}
	l, err := leat.Dial(s.ctx, cfg)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, l.Close()) })
	s.startMembers(l, "-dialed", 3*workers) // it runs as many jobs as the three nodes
	s.startConsumer(l, "dialed")
	s.startWriters(l, "dialed", true)
	s.startCounters(l, "dialed", true)
}

func (s *service) startWriters(l *leat.Log, name string, counts bool) {
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(s.t, err)
	rows, err := l.Table(s.ctx, "rows")
	require.NoError(s.t, err)
	shared := []byte("shared")
	s.call("produce-"+name, counts, pace, func(i int, id string) error {
		_, err := p.ProduceSync(s.ctx, leat.Record{Topic: "in", Partition: int32(i % partitions), Value: []byte(id)})
		if err == nil && counts {
			s.acknowledged(id)
		}
		return err
	})
	s.call("update-"+name, counts, pace, func(_ int, id string) error {
		return l.Update(s.ctx, func(tx *leat.Tx) error { // spans two shards for most keys
			_, _, err := tx.Get(rows, shared)
			return errors.Join(err, tx.Put(rows, shared, []byte(id)), tx.Produce(leat.Record{Topic: "in", Key: []byte(id)}))
		})
	})
	s.call("get-"+name, counts, pace, func(int, string) error {
		_, _, err := rows.Get(s.ctx, shared)
		return err
	})
	s.call("create-"+name, counts, 7*pace, func(_ int, id string) error {
		if _, err := l.CreateTopic(s.ctx, id, leat.TopicConfig{}); err != nil && !errors.Is(err, leat.ErrTopicExists) {
			return err
		}
		_, err := p.ProduceSync(s.ctx, leat.Record{Topic: id})
		return err
	})
}

// startMembers joins the groups whose names end with suffix.
func (s *service) startMembers(l *leat.Log, suffix string, workers int) {
	process, work, group := "process"+suffix, "work"+suffix, "group"+suffix
	in, earliest := []string{"in"}, leat.StartAt(leat.Earliest)
	result := func(workload string, r leat.Record) leat.Record {
		return leat.Record{Topic: "out", Key: []byte(workload), Value: r.Value}
	}
	s.serve(process, func() error {
		return l.Process(s.ctx, process, in, func(tx *leat.Tx, r leat.Record) error { return tx.Produce(result(process, r)) }, earliest)
	})
	s.serve(work, func() error {
		return l.Work(s.ctx, work, in, func(ctx context.Context, j *leat.Job) error {
			return l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(tx.Ack(j), tx.Produce(result(work, j.Record))) })
		}, leat.WithWorkers(workers))
	})
	s.serve(group, func() error {
		g, err := l.JoinGroup(s.ctx, group, in, earliest)
		if err != nil {
			return err
		}
		for r, err := range g.Records(s.ctx) {
			if err != nil {
				return errors.Join(err, g.Close())
			}
			s.end(group, string(r.Value))
			g.Mark(r)
		}
		return g.Close()
	})
}

func (s *service) startConsumer(l *leat.Log, name string) {
	c, err := l.NewConsumer(leat.Assign("in"), leat.Assign("out"), leat.StartAt(leat.Earliest))
	require.NoError(s.t, err)
	consume := "consume-" + name
	s.serve(consume, func() error {
		for r, err := range c.Records(s.ctx) {
			switch {
			case err != nil:
				return err
			case r.Topic == "in":
				s.end(consume, string(r.Value))
			case r.Tick().IsZero():
				s.end(string(r.Key), string(r.Value))
			default:
				s.end("schedule", fmt.Sprint(r.Tick().Unix()))
			}
		}
		return nil
	})
}

func (s *service) startSchedule() {
	require.NoError(s.t, s.c.Node(1).SetSchedule(s.ctx, leat.Schedule{Name: "s", Every: time.Second, CatchUp: true, Topic: "out"}))
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	s.repeat(time.Second, func(int) { s.begin("schedule", fmt.Sprint(time.Now().Unix())) })
}

func (s *service) startKafka() {
	client, err := kgo.NewClient(kgo.SeedBrokers(s.c.ClientAddrs()...), kgo.Dialer(s.c.Dial), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup("kafka"), kgo.ConsumeTopics("in"),
		kgo.MetadataMinAge(time.Second)) // by default, the client itself pauses for up to 5 s after each change of leader
	require.NoError(s.t, err)
	s.running.Go(func() {
		<-s.ctx.Done()
		client.Close()
	})
	s.call("kafka-produce", true, pace, func(i int, id string) error {
		err := client.ProduceSync(s.ctx, &kgo.Record{Topic: "in", Partition: int32(i % partitions), Value: []byte(id)}).FirstErr()
		if err == nil {
			s.acknowledged(id)
		}
		return err
	})
	s.repeat(time.Millisecond, func(int) {
		fetches := client.PollFetches(s.ctx)
		fetches.EachError(func(_ string, _ int32, err error) { s.fail("kafka-consume", err) })
		fetches.EachRecord(func(r *kgo.Record) { s.end("kafka-consume", string(r.Value)) })
	})
}
