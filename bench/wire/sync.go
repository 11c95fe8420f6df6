package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// syncLoad is a workload of synchronous producers, which wait for each acknowledgement before
// sending the next record. Each has its own connections and no linger.
type syncLoad struct {
	nodes      int
	clients    int
	partitions int
	pinned     bool // pin each client to one partition instead of using the default partitioner
	records    int  // total over all clients
	bytes      int  // value size
	logins     int  // background authentications per minute
	acks       acks
}

func (l syncLoad) name() string {
	name := fmt.Sprintf("KafkaProduceSync%s/clients=%d/size=1KiB/partitions=%d", nodesSuffix(l.nodes), l.clients, l.partitions)
	if l.logins > 0 {
		name += fmt.Sprintf("/logins=%d", l.logins)
	}
	return name + l.acks.suffix()
}

// run runs the workload on one cluster.
func (l syncLoad) run(ctx context.Context, on *cluster, topic string, r *reporter) error {
	admin, err := on.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := on.createTopic(ctx, admin, topic, int32(l.partitions)); err != nil {
		return err
	}
	clients := make([]*kgo.Client, l.clients)
	value := bench.NewValues(l.bytes).Next()
	for i := range clients {
		opts := append(l.acks.options(), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0))
		if l.pinned {
			opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
		}
		clients[i], err = on.client(opts...)
		if err != nil {
			return err
		}
		defer clients[i].Close()
	}
	// send produces the given total number of records across all clients.
	send := func(records int, latency []*bench.Latencies) error {
		var (
			sent   atomic.Int64
			failed atomic.Pointer[error]
			wg     sync.WaitGroup
		)
		for i, c := range clients {
			wg.Go(func() {
				for sent.Add(1) <= int64(records) && failed.Load() == nil {
					start := time.Now()
					if err := c.ProduceSync(ctx, &kgo.Record{Value: value, Partition: int32(i % l.partitions)}).FirstErr(); err != nil {
						failed.CompareAndSwap(nil, &err)
						return
					}
					if latency != nil {
						latency[i].Record(time.Since(start))
					}
				}
			})
		}
		wg.Wait()
		if err := failed.Load(); err != nil {
			return *err
		}
		return nil
	}
	if err := send(20*l.partitions+5*l.clients, nil); err != nil {
		return err
	}
	latency := make([]*bench.Latencies, l.clients)
	for i := range latency {
		latency[i] = bench.NewLatencies()
	}
	m, err := on.measure()
	if err != nil {
		return err
	}
	stopAuthenticating := on.startAuthenticating(ctx, l.logins)
	if err := errors.Join(send(l.records, latency), stopAuthenticating(), m.end(l.name(), l.records, r)); err != nil {
		return err
	}
	for _, other := range latency[1:] {
		latency[0].Merge(other)
	}
	r.addLatencies(l.name(), on.system.name, latency[0])
	return deleteTopic(ctx, admin, topic)
}
