//go:build linux

package power

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

const (
	recordsTopic = "records" // written by plain producers and read by a group
	bankTopic    = "bank"    // written in transactions
	partitions   = 3         // per topic
	group        = "group"

	deliveryTimeout    = 5 * time.Second
	callTimeout        = 5 * time.Second
	transactionTimeout = 5 * time.Second
)

// clients manages the Kafka clients of a run.
type clients struct {
	ctx   context.Context // canceled to stop starting new calls
	calls context.Context // canceled when the run fails, to abort calls in flight
	h     *history.History
	addrs []string

	running sync.WaitGroup
	mu      sync.Mutex
	failed  error // errors from calls that must not fail
}

func (c *clients) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed = errors.Join(c.failed, err)
}

func (c *clients) client(more ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(more, kgo.SeedBrokers(c.addrs...), kgo.MetadataMinAge(50*time.Millisecond), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(deliveryTimeout), kgo.ProduceRequestTimeout(deliveryTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }), kafkatest.AwaitPartitions())...)
}

// runClients calls use with a series of new clients until the run ends.
func (c *clients) runClients(name string, options []kgo.Opt, rng *rand.Rand, use func(client *kgo.Client, name string, rng *rand.Rand)) {
	c.running.Go(func() {
		for incarnation := 1; c.ctx.Err() == nil; incarnation++ {
			client, err := c.client(options...)
			if err != nil {
				c.fail(err)
				return
			}
			stop := context.AfterFunc(c.calls, client.Close) // Close unblocks calls that wait for a response
			use(client, fmt.Sprintf("%s.%d", name, incarnation), rng)
			stop()
			client.Close()
		}
	})
}

func (c *clients) pause(d time.Duration) bool {
	select {
	case <-c.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (c *clients) start(seed uint64) {
	for n := range 2 {
		rng := func(of uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, of<<8|uint64(n))) }
		c.runClients(fmt.Sprint("producer", n), nil, rng(1), c.produce)
		c.runClients(fmt.Sprint("transactor", n), []kgo.Opt{kgo.TransactionalID(fmt.Sprint("transactor", n)), kgo.TransactionTimeout(transactionTimeout)}, rng(2), c.transfer)
	}
	c.runClients("member", []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(recordsTopic), kgo.DisableAutoCommit(), kgo.FetchMaxWait(300 * time.Millisecond),
		kgo.InstanceID("member"), kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(300 * time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}, nil, c.consume)
	c.runClients("offset-fetcher", nil, nil, c.fetchOffsets)
}

// produce sends values without transactions.
func (c *clients) produce(client *kgo.Client, name string, rng *rand.Rand) {
	for n := int64(0); n < 1000 && c.pause(2*time.Millisecond); n++ {
		to := history.Partition{Topic: recordsTopic, Number: int32(n % partitions)}
		value := fmt.Sprintf("%s/%d", name, n)
		call := c.h.Begin(name, history.Send{Partition: to, Producer: name, Sequence: n, Values: []string{value}, Idempotent: true})
		// Vary the size, because large batches go to the value log.
		pad := kgo.RecordHeader{Key: "pad", Value: make([]byte, rng.IntN(1<<(4+rng.IntN(12))))}
		client.Produce(c.calls, &kgo.Record{Topic: to.Topic, Partition: to.Number, Value: []byte(value), Headers: []kgo.RecordHeader{pad}}, func(r *kgo.Record, err error) {
			if err == nil {
				call.OK(history.Result{Offset: r.Offset})
			} else {
				call.Unknown(err)
			}
		})
	}
	c.fail(client.Flush(c.calls))
}

// transfer runs transactions until one fails. Each writes to two partitions.
func (c *clients) transfer(client *kgo.Client, name string, rng *rand.Rand) {
	next := make(map[int32]int64)
	for n := 0; c.pause(5 * time.Millisecond); n++ {
		if client.BeginTransaction() != nil {
			return
		}
		from := rng.Int32N(partitions)
		var calls []history.Call
		var sent []*kgo.Record
		for i, to := range []int32{from, (from + 1) % partitions} {
			value := fmt.Sprintf("%s/%d/%d", name, n, i)
			calls = append(calls, c.h.Begin(name, history.Send{Partition: history.Partition{Topic: bankTopic, Number: to}, Producer: name, Sequence: next[to],
				Values: []string{value}, Idempotent: true, Transaction: fmt.Sprintf("%s/%d", name, n)}))
			next[to]++
			sent = append(sent, &kgo.Record{Topic: bankTopic, Partition: to, Value: []byte(value)})
		}
		failed := client.ProduceSync(c.calls, sent...).FirstErr()
		commit := kgo.TransactionEndTry(failed == nil && rng.IntN(4) > 0)
		endCtx, cancel := context.WithTimeout(c.calls, 2*callTimeout)
		err := client.EndTransaction(endCtx, commit)
		cancel()
		for i, call := range calls {
			switch {
			case err != nil:
				call.Unknown(errors.Join(err, failed))
			case bool(commit):
				call.OK(history.Result{Offset: sent[i].Offset})
			default:
				call.Failed(errors.New("aborted"))
			}
		}
		if errors.Join(err, failed) != nil {
			return
		}
	}
}

// consume reads as a group member and commits the consumed offsets.
func (c *clients) consume(client *kgo.Client, name string, _ *rand.Rand) {
	for c.ctx.Err() == nil {
		start := c.h.Since()
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		fetches := client.PollFetches(ctx)
		cancel()
		var calls []history.Call
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			if len(p.Records) == 0 {
				return
			}
			of := history.Partition{Topic: p.Topic, Number: p.Partition}
			read := history.Op{Client: name, Action: history.Read{Partition: of, Position: p.Records[0].Offset}, Start: start, End: c.h.Since(), Outcome: history.OK}
			for _, r := range p.Records {
				read.Result.Records = append(read.Result.Records, history.Record{Offset: r.Offset, Value: string(r.Value)})
			}
			c.h.Note(name, history.Seek{Partition: of, Position: history.None}) // a rebalance may have moved the position
			c.h.Add(read)
			calls = append(calls, c.h.Begin(name, history.Commit{Group: group, Partition: of, Member: name, Generation: history.None, Offset: p.Records[len(p.Records)-1].Offset + 1}))
		})
		if len(calls) == 0 {
			continue
		}
		ctx, cancel = context.WithTimeout(c.calls, callTimeout)
		err := client.CommitRecords(ctx, fetches.Records()...)
		cancel()
		for _, call := range calls {
			if err == nil {
				call.OK(history.Result{})
			} else {
				call.Unknown(err)
			}
		}
		if err != nil {
			return
		}
	}
}

// fetchOffsets repeatedly fetches the group's committed offsets.
func (c *clients) fetchOffsets(client *kgo.Client, name string, _ *rand.Rand) {
	for admin := kadm.NewClient(client); c.pause(50 * time.Millisecond); {
		var calls [partitions]history.Call
		for p := range calls {
			calls[p] = c.h.Begin(name, history.Committed{Group: group, Partition: history.Partition{Topic: recordsTopic, Number: int32(p)}})
		}
		ctx, cancel := context.WithTimeout(c.ctx, callTimeout)
		offsets, err := admin.FetchOffsets(ctx, group)
		cancel()
		for p, call := range calls {
			switch at, ok := offsets.Lookup(recordsTopic, int32(p)); {
			case err != nil || ok && at.Err != nil:
				call.Unknown(errors.Join(err, at.Err))
			case ok:
				call.OK(history.Result{Offset: at.At})
			default:
				call.OK(history.Result{Offset: history.None})
			}
		}
	}
}
