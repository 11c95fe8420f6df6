package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// The bank workload has one account per partition of a topic. A transfer is a transaction with a
// debit, a credit and a receipt. Clerks make random transfers. Movers are a consumer group that
// executes orders; their transactions include the group's offsets, so each order gets exactly one
// receipt.
const (
	bankTopic     = "bank"
	receiptsTopic = "receipts"
	ordersTopic   = "orders"
	moversGroup   = "movers"

	bankPartitions   = 3
	ordersPartitions = 2
	clerks           = 3
	movers           = 2
	// transactionTimeout is the time after which a dead producer's transaction is aborted.
	transactionTimeout = 5 * time.Second
	// moverSessionTimeout is the time after which a dead mover is removed from the group.
	moverSessionTimeout = 6 * time.Second
)

// openBank creates the bank's topics and starts its clients.
func (r *torture) openBank() {
	for topic, partitions := range map[string]int{bankTopic: bankPartitions, receiptsTopic: 1, ordersTopic: ordersPartitions} {
		cfg := leat.TopicConfig{Partitions: partitions}
		if topic == bankTopic && !r.dedicated {
			cfg.DedicatedShards = bankPartitions
		}
		if err := r.admin(nil, "create topic "+topic, func() error {
			_, err := r.c.Node(1).CreateTopic(r.t.Context(), topic, cfg)
			return err
		}); err != nil {
			r.t.Fatal(err)
		}
	}
	r.h.Declare(bankTopic, history.Topic{Transactional: true})
	r.h.Declare(receiptsTopic, history.Topic{Transactional: true})
	// One clerk and one mover are enough when several runs share the CPUs.
	for n := range clerks {
		if r.concurrent && n != int(r.seed%clerks) {
			continue
		}
		r.clients.Go(func() { r.clerk(n, rand.New(rand.NewPCG(r.seed, uint64(20+n)))) })
	}
	for n := range movers {
		if r.concurrent && n != int(r.seed%movers) {
			continue
		}
		r.clients.Go(func() { r.mover(n, rand.New(rand.NewPCG(r.seed, uint64(30+n)))) })
	}
	r.roam(14, 50, r.order)
	r.roam(15, 100, r.audit)
}

// order produces a few orders.
func (r *torture) order(l *leat.Log, rng *rand.Rand) {
	p, err := l.NewProducer(leat.WithDeliveryTimeout(deliveryTimeout), leat.WithPartitioner(leat.ManualPartitioner))
	if err != nil {
		return
	}
	defer p.Close()
	s := r.newSender("orderer")
	for range 1 + rng.IntN(5) {
		to := history.Partition{Topic: ordersTopic, Number: rng.Int32N(ordersPartitions)}
		if r.quiet.Load() {
			return
		}
		r.sending.Add(1)
		value := fmt.Sprintf("%s/%d/%d", s.producer, to.Number, s.next[to.Number])
		call := r.h.Begin(s.producer, history.Send{Partition: to, Producer: s.producer, Sequence: s.next[to.Number], Values: []string{value}, Idempotent: true})
		s.next[to.Number]++
		got, err := p.ProduceSync(r.ctx, leat.Record{Topic: ordersTopic, Partition: to.Number, Value: []byte(value)})
		r.sending.Add(-1)
		if err = r.errOrKilled(l, err); err != nil {
			call.Unknown(err)
			return
		}
		call.OK(history.Result{Offset: int64(got[0].Offset)})
	}
}

// audit reads the accounts from each node's replicas in turn.
func (r *torture) audit(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	topic := []string{bankTopic, receiptsTopic}[rng.IntN(2)]
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(func(p *leat.Partition) (leat.Offset, error) {
		end, err := leat.Latest(p)
		return max(0, end-leat.Offset(rng.IntN(200))), err
	}))
	if err != nil {
		return
	}
	defer c.Close()
	d := r.newReader(r.incarnationName("auditor"), topic)
	for range 5 {
		begun := r.h.Since()
		ctx, cancel := context.WithTimeout(ctx, pollTimeout)
		rs, err := c.Poll(ctx, 0)
		cancel()
		if r.c.Killed(l) || err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return
		}
		d.got(begun, rs)
	}
}

// txnProducer is one instance of a transactional producer.
type txnProducer struct {
	r    *torture
	name string
	next map[history.Partition]int64
	n    int // number of transactions
}

func (r *torture) newTxnProducer(id string) *txnProducer {
	return &txnProducer{r: r, name: r.incarnationName(id), next: make(map[history.Partition]int64)}
}

// clientOf returns the client options for a transactional ID. Every second client uses transaction
// version 1.
func (r *torture) clientOf(n int, id string) []kgo.Opt {
	versions := kversion.Stable()
	if n%2 == 1 {
		versions = kversion.V3_5_0()
	}
	var logger kgo.Logger
	if *tortureLog {
		logger = clientLogger{r, id}
	}
	return []kgo.Opt{
		kgo.WithContext(r.lasting), kgo.WithLogger(logger),
		kgo.MaxVersions(versions), kafkatest.AwaitPartitions(), kgo.TransactionalID(id), kgo.TransactionTimeout(transactionTimeout),
		kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.dialClient), kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(deliveryTimeout), kgo.ProduceRequestTimeout(deliveryTimeout), kgo.ProducerLinger(0),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	}
}

// clientLogger writes a client's log to the test log.
type clientLogger struct {
	r  *torture
	id string
}

// Level implements kgo.Logger.
func (clientLogger) Level() kgo.LogLevel { return kgo.LogLevelInfo }

// Log implements kgo.Logger.
func (l clientLogger) Log(_ kgo.LogLevel, msg string, keyvals ...any) {
	l.r.t.Log(l.r.h.Since(), l.id, msg, keyvals)
}

// txnWrites holds the records that a transaction has sent. Their outcome is recorded once it is
// known.
type txnWrites struct {
	name  string
	calls []history.Call
	sent  []*kgo.Record

	mu  sync.Mutex
	err error // first error
}

func (t *txnProducer) begin() *txnWrites {
	t.n++
	return &txnWrites{name: fmt.Sprintf("%s/%d", t.name, t.n)}
}

// transfer produces the records of one transfer for the given order.
func (t *txnProducer) transfer(ctx context.Context, w *txnWrites, rng *rand.Rand, order string, produce func(context.Context, *kgo.Record, func(*kgo.Record, error))) {
	amount, from := 1+rng.IntN(100), rng.Int32N(bankPartitions)
	to := (from + 1 + rng.Int32N(bankPartitions-1)) % bankPartitions
	for _, part := range []struct {
		history.Partition
		says string
	}{
		{history.Partition{Topic: bankTopic, Number: from}, fmt.Sprint(-amount)},
		{history.Partition{Topic: bankTopic, Number: to}, fmt.Sprint(amount)},
		{history.Partition{Topic: receiptsTopic}, order},
	} {
		value := fmt.Sprintf("%s/%d %s", w.name, len(w.sent), part.says)
		w.calls = append(w.calls, t.r.h.Begin(t.name, history.Send{Partition: part.Partition, Producer: t.name, Sequence: t.next[part.Partition],
			Values: []string{value}, Idempotent: true, Transaction: w.name}))
		t.next[part.Partition]++
		rec := &kgo.Record{Topic: part.Topic, Partition: part.Number, Value: []byte(value)}
		w.sent = append(w.sent, rec)
		produce(ctx, rec, func(_ *kgo.Record, err error) { w.note(err) })
	}
}

// note records the first error.
func (w *txnWrites) note(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
}

// isFenced reports whether a newer producer has taken over the transactional ID.
func (w *txnWrites) isFenced() bool {
	err := w.failed()
	return errors.Is(err, kerr.ProducerFenced) || errors.Is(err, kerr.InvalidProducerEpoch)
}

// failed returns the first error of the completed sends.
func (w *txnWrites) failed() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// ended records the transaction's outcome.
func (w *txnWrites) ended(is history.Outcome, err error) {
	for i, call := range w.calls {
		switch is {
		case history.OK:
			call.OK(history.Result{Offset: w.sent[i].Offset})
		case history.Failed:
			call.Failed(errors.New("aborted"))
		default:
			call.Unknown(err)
		}
	}
}

// endingTimeout limits a client call that ends a transaction.
const endingTimeout = 2 * callTimeout

// end commits or aborts a transaction whose sends have completed. It returns false if the client
// must be replaced.
func (w *txnWrites) end(ctx context.Context, client *kgo.Client, commit kgo.TransactionEndTry) bool {
	ctx, cancel := context.WithTimeout(ctx, endingTimeout)
	defer cancel()
	failed := w.failed()
	if failed != nil {
		commit = kgo.TryAbort
	}
	err := client.EndTransaction(ctx, commit)
	w.note(err)
	switch {
	case err != nil:
		w.ended(history.Unknown, errors.Join(err, failed))
	case bool(commit):
		w.ended(history.OK, nil)
	default:
		w.ended(history.Failed, nil)
	}
	return err == nil && failed == nil
}

// clerk runs a succession of producers with one transactional ID.
func (r *torture) clerk(n int, rng *rand.Rand) {
	id := fmt.Sprint("clerk", n)
	for r.pause(20 * time.Millisecond) {
		client, err := kgo.NewClient(r.clientOf(n, id)...)
		if err != nil {
			r.t.Error(err)
			return
		}
		t := r.newTxnProducer(id)
		for i := 5 + rng.IntN(100); i > 0 && r.pause(time.Duration(5+rng.IntN(20))*time.Millisecond); i-- {
			begun := time.Now()
			w := t.write(client, rng)
			if w == nil || !w.end(r.lasting, client, rng.IntN(4) > 0) {
				if w != nil && w.isFenced() && time.Since(begun) < transactionTimeout {
					r.t.Errorf("invariant 12: %s is fenced in transaction %s, and there is no newer one", id, w.name)
				}
				break
			}
		}
		if r.ctx.Err() != nil || rng.IntN(2) == 0 {
			client.Close()
			continue
		}
		// Leave a zombie producer running. Its successor either fences it or starts too late to do
		// so.
		w, after := t.write(client, rng), time.Duration(rng.IntN(300))*time.Millisecond
		r.clients.Go(func() {
			defer client.Close()
			r.pause(after)
			if w != nil {
				w.end(r.lasting, client, kgo.TryCommit)
			}
		})
	}
}

// write begins a transaction and writes a few transfers. It returns nil if the transaction cannot
// begin.
func (t *txnProducer) write(client *kgo.Client, rng *rand.Rand) *txnWrites {
	if client.BeginTransaction() != nil {
		return nil
	}
	w := t.begin()
	for range 1 + rng.IntN(3) {
		t.transfer(t.r.lasting, w, rng, "-", client.Produce)
	}
	_ = client.Flush(t.r.lasting) // each record's callback reports its error
	if rng.IntN(20) == 0 {
		t.r.pause(time.Duration(rng.IntN(1000)) * time.Millisecond) // a long transaction, to overlap with replica rebuilds
	}
	return w
}

// mover runs a member of the group that executes orders.
func (r *torture) mover(n int, rng *rand.Rand) {
	id := fmt.Sprint("mover", n)
	for r.pause(20 * time.Millisecond) {
		s, err := kgo.NewGroupTransactSession(append(r.clientOf(n, id), kgo.ConsumerGroup(moversGroup), kgo.ConsumeTopics(ordersTopic),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(pollTimeout),
			kgo.SessionTimeout(moverSessionTimeout), kgo.HeartbeatInterval(moverSessionTimeout/20), kgo.RebalanceTimeout(moverSessionTimeout))...)
		if err != nil {
			r.t.Error(err)
			return
		}
		t := r.newTxnProducer(id)
		for i := 50 + rng.IntN(200); (i > 0 || r.quiet.Load()) && t.move(s, rng); i-- {
		}
		s.Close()
	}
}

// move executes the next orders, if any. It returns false when the session is over.
func (t *txnProducer) move(s *kgo.GroupTransactSession, rng *rand.Rand) bool {
	ctx, cancel := context.WithTimeout(t.r.ctx, pollTimeout)
	fetches := s.PollRecords(ctx, 20)
	cancel()
	if t.r.ctx.Err() != nil {
		return false
	}
	orders := fetches.Records()
	if len(orders) == 0 {
		return true
	}
	if s.Begin() != nil {
		return false
	}
	w := t.begin()
	for _, o := range orders {
		t.transfer(t.r.lasting, w, rng, orderName(o.Partition, o.Offset), s.Produce)
	}
	ctx, cancel = context.WithTimeout(t.r.lasting, endingTimeout)
	defer cancel()
	_ = s.Client().Flush(ctx) // each record's callback reports its error
	failed := w.failed()
	committed, err := s.End(ctx, kgo.TransactionEndTry(failed == nil && (rng.IntN(10) > 0 || t.r.quiet.Load())))
	if committed {
		w.ended(history.OK, nil)
	} else {
		w.ended(history.Unknown, errors.Join(err, failed, errors.New("not committed, as far as the client knows")))
	}
	return err == nil // after an error, the session would not reread the unexecuted orders
}

func orderName(partition int32, offset int64) string {
	return fmt.Sprintf("%d:%d", partition, offset)
}

// settleTransactions waits until no transaction is open and the last stable offsets have reached
// the high watermarks.
func (r *torture) settleTransactions() {
	ctx, cancel := context.WithTimeout(r.t.Context(), transactionTimeout+settleWithin)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	for admin, last := kadm.NewClient(client), error(nil); ; {
		once, cancel := context.WithTimeout(ctx, callTimeout)
		err := openTransactions(once, admin)
		cancel()
		if err == nil {
			return
		} else if ctx.Err() == nil { // otherwise err only reports the timeout
			last = err
		}
		select {
		case <-ctx.Done():
			r.t.Errorf("invariant 12: transactions hang %v after all is whole: %v", transactionTimeout+settleWithin, last)
			return
		case <-time.After(50 * time.Millisecond): // poll until the transactions time out
		}
	}
}

// openTransactions returns an error that describes an open transaction, if there is one.
func openTransactions(ctx context.Context, admin *kadm.Client) error {
	all, err := admin.ListTransactions(ctx, nil, nil)
	if err != nil {
		return err
	}
	for _, t := range all {
		if t.State != "Empty" && !strings.HasPrefix(t.State, "Complete") {
			return fmt.Errorf("transactional id %s is %s", t.TxnID, t.State)
		}
	}
	topics := []string{bankTopic, receiptsTopic, "__consumer_offsets"}
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return err
	}
	stable, err := admin.ListCommittedOffsets(ctx, topics...)
	if err != nil {
		return err
	}
	ends.Each(func(end kadm.ListedOffset) {
		at, ok := stable.Lookup(end.Topic, end.Partition)
		if failed := errors.Join(end.Err, at.Err); failed != nil || !ok || at.Offset != end.Offset {
			err = errors.Join(err, fmt.Errorf("partition %d of %s: the last stable offset is %d, the high watermark %d, %v", end.Partition, end.Topic, at.Offset, end.Offset, failed))
		}
	})
	return err
}

// closeBank reads the accounts on each node and compares them with the executed orders.
func (r *torture) closeBank() {
	r.settleTransactions()
	ctx, cancel := context.WithTimeout(r.t.Context(), settleWithin)
	defer cancel()
	for _, id := range r.nodes {
		accounts, receipts := r.readCommitted(ctx, id, bankTopic), r.readCommitted(ctx, id, receiptsTopic)
		r.checkBank(ctx, fmt.Sprintf("node %d", id), r.c.Node(id), accounts, receipts)
	}
}

// checkBank checks that a Log's accounts, receipts and committed mover offsets agree, so that every
// transfer is complete.
func (r *torture) checkBank(ctx context.Context, on string, l *leat.Log, accounts, receipts []leat.Record) {
	says := func(rec leat.Record) string {
		_, what, _ := strings.Cut(string(rec.Value), " ")
		return what
	}
	sum, orders := 0, make(map[string]int)
	for _, rec := range accounts {
		var amount int
		if _, err := fmt.Sscan(says(rec), &amount); err != nil {
			r.t.Errorf("record %q of topic %s: %v", rec.Value, bankTopic, err)
		}
		sum += amount
	}
	if sum != 0 {
		r.t.Errorf("invariant 11: on %s the sum of all accounts is %d", on, sum)
	}
	for _, rec := range receipts {
		orders[says(rec)]++
	}
	delete(orders, "-") // clerks' transfers have no order
	offsets, err := l.GroupOffsets(ctx, moversGroup)
	if err != nil {
		r.t.Errorf("offsets of group %s on %s: %v", moversGroup, on, err)
		return
	}
	due := 0
	for tp, o := range offsets {
		due += int(o.Offset)
		for at := range int64(o.Offset) {
			if n := orders[orderName(tp.Partition, at)]; n != 1 {
				r.t.Errorf("invariant 11: on %s the order at offset %d of partition %d has %d receipts; the group has committed offset %d", on, at, tp.Partition, n, o.Offset)
			}
		}
	}
	if len(orders) != due {
		r.t.Errorf("invariant 11: on %s %d orders have receipts, and the group has committed %d", on, len(orders), due)
	}
}

// readCommitted reads all committed records of a topic from a node's replicas.
func (r *torture) readCommitted(ctx context.Context, id int, topic string) []leat.Record {
	l := r.c.Node(id)
	c, err := l.NewConsumer(leat.Assign(topic))
	if err != nil {
		r.t.Error(err)
		return nil
	}
	defer c.Close()
	var all []leat.Record
	replicas := make(map[int32]*history.Replica)
	for rec, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			r.t.Errorf("reading topic %s by node %d: %v", topic, id, err)
			return nil
		}
		rec.Value = []byte(strings.Clone(string(rec.Value)))
		all = append(all, rec)
		p := replicas[rec.Partition]
		if p == nil {
			p = &history.Replica{Name: simcluster.HostName(id), Partition: history.Partition{Topic: topic, Number: rec.Partition}}
			replicas[rec.Partition] = p
		}
		p.Records, p.End = append(p.Records, history.Record{Offset: int64(rec.Offset), Value: string(rec.Value)}), int64(rec.Offset)+1
	}
	for _, p := range replicas {
		r.h.Replica(*p)
	}
	return all
}
