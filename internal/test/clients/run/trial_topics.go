package main

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// connect returns a client, which the trial closes at its end.
func (t *trial) connect(broker string, opts ...kgo.Opt) *kgo.Client {
	cl, err := newClient(broker, opts...)
	t.must(err)
	t.background.Go(func() {
		<-t.ctx.Done()
		cl.Close() // an idempotent producer would otherwise wait for a killed broker
	})
	return cl
}

func (t *trial) admin(broker string) *kadm.Client { return kadm.NewClient(t.connect(broker)) }

// createTopic creates a topic with configs of the form NAME=VALUE.
func (t *trial) createTopic(broker, topic string, partitions int32, configs ...string) {
	byName := make(map[string]*string)
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		byName[name] = &value
	}
	_, err := t.admin(broker).CreateTopic(t.ctx, partitions, 1, byName, topic)
	t.must(err)
}

// awaitCopied waits until a mirror has committed the end offsets of its source topics.
func (t *trial) awaitCopied(name, source string, topics ...string) {
	admin := t.admin(source)
	ends, err := admin.ListEndOffsets(t.ctx, topics...)
	t.must(cmp.Or(err, ends.Error()))
	t.await("mirror "+name+" to catch up", func() bool {
		committed, err := admin.FetchOffsets(t.ctx, "leat-mirror."+name)
		t.must(cmp.Or(err, committed.Error()))
		done := true
		ends.Each(func(end kadm.ListedOffset) {
			at, _ := committed.Lookup(end.Topic, end.Partition)
			done = done && at.At >= end.Offset
		})
		return done
	})
}

// aborted is the value of every record in an aborted transaction.
const aborted = "aborted"

// produce writes records, and waits for their acknowledgements. A transactional client first writes
// their keys in a transaction that it aborts.
func (t *trial) produce(cl *kgo.Client, records ...*kgo.Record) {
	if transactional := cl.OptValues(kgo.TransactionalID)[1].(bool); !transactional {
		t.must(cl.ProduceSync(t.ctx, records...).FirstErr())
		return
	}
	var decoys []*kgo.Record
	for _, r := range records {
		decoys = append(decoys, &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: r.Key, Value: []byte(aborted)})
	}
	transact := func(records []*kgo.Record, end kgo.TransactionEndTry) {
		t.must(cl.BeginTransaction())
		t.must(cl.ProduceSync(t.ctx, records...).FirstErr())
		t.must(cl.EndTransaction(t.ctx, end))
	}
	transact(decoys, kgo.TryAbort)
	transact(records, kgo.TryCommit)
}

// sequences writes numbered records. Each partition has one key, whose values count from 0.
type sequences struct {
	t          *trial
	client     *kgo.Client
	source     string // the prefix of the keys
	topic      string
	partitions int32
	sent       map[string]int // by key
}

// newSequences creates a topic, and returns its writer.
func (t *trial) newSequences(broker, source, topic string, partitions int32, opts ...kgo.Opt) *sequences {
	t.createTopic(broker, topic, partitions)
	s := &sequences{t: t, source: source, topic: topic, partitions: partitions, sent: make(map[string]int)}
	s.connect(broker, opts...)
	return s
}

// connect directs further records to a broker.
func (s *sequences) connect(broker string, opts ...kgo.Opt) {
	s.client = s.t.connect(broker, append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
}

// write appends n records to each partition, after applying the edits to them.
func (s *sequences) write(n int, edits ...func(*kgo.Record)) {
	var records []*kgo.Record
	for p := range s.partitions {
		key := fmt.Sprintf("%s/%d", s.source, p)
		for range n {
			r := &kgo.Record{Topic: s.topic, Partition: p, Key: []byte(key), Value: fmt.Append(nil, s.sent[key]),
				Headers: []kgo.RecordHeader{{Key: "source", Value: []byte(s.source)}}}
			for _, edit := range edits {
				edit(r)
			}
			records = append(records, r)
			s.sent[key]++
		}
	}
	s.t.produce(s.client, records...)
}

// sentBy returns the number of records of each key of all writers.
func sentBy(writers ...*sequences) map[string]int {
	all := make(map[string]int)
	for _, s := range writers {
		maps.Copy(all, s.sent)
	}
	return all
}
