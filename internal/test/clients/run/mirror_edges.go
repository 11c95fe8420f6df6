package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const edgeTopic = "sales"

// edge is a standalone leat that is being written to, with one mirror for each mode.
type edge struct {
	t           *trial
	name        string
	server      *node
	mirrors     []*node
	writer      *sequences
	stopWriting func()
}

// startEdge starts an edge. Its mirrors reach Kafka through the proxy, and write to the topics
// edges-MODE.
func (t *trial) startEdge(name string) *edge {
	e := &edge{t: t, name: name, server: t.serve(name)}
	e.writer = t.newSequences(e.server.addr, name, edgeTopic, 2)
	e.stopWriting = t.repeat(100*time.Millisecond, func() { e.writer.write(10) })
	for mode, flag := range mirrorModes {
		e.mirrors = append(e.mirrors, t.startMirror(name+"-"+mode, e.server.addr, t.target.listeners.proxy, "--topic", edgeTopic+"=edges-"+mode, flag))
	}
	return e
}

func (e *edge) transactionalID() string { return "leat-mirror." + e.name + "-" + exactlyOnce }

func (e *edge) kill() {
	for _, n := range e.mirrors {
		e.t.must(n.kill())
	}
	e.t.must(e.server.kill())
}

func (e *edge) restart() {
	e.t.start(e.server)
	for _, n := range e.mirrors {
		e.t.start(n)
	}
}

func (e *edge) catchUp() {
	for mode := range mirrorModes {
		e.t.awaitCopied(e.name+"-"+mode, e.server.addr, edgeTopic)
	}
}

// crashInTransaction kills the edge at a request, checks that its transaction is open, and restarts it.
func (e *edge) crashInTransaction(p *proxy, at kmsg.Key, deliver bool) {
	id := e.transactionalID()
	p.spring(&trap{api: at, id: id, deliver: deliver, then: e.kill})
	described, err := e.t.admin(e.t.target.bootstrap()).DescribeTransactions(e.t.ctx, id)
	e.t.must(cmp.Or(err, described[id].Err))
	if state := described[id].State; state != "Ongoing" {
		e.t.failf("the transaction of %s is %s after the kill, want Ongoing", id, state)
	}
	e.restart()
}

// writeLostMarkers writes the markers that the completed transactions of idle producers lack, and returns their number.
// A restarting Kafka 4.3.1 skips those for partitions that have no leader (KAFKA-20734).
func (t *trial) writeLostMarkers(ids ...string) (lost int) {
	admin := t.admin(t.target.bootstrap())
	partitions := kadm.TopicsSet{"__consumer_offsets": {0: {}}, "edges-" + exactlyOnce: {0: {}, 1: {}}}
	t.await("the markers of all ended transactions", func() bool {
		done := true
		succeeded := func(err error) bool { // errors end once Kafka has loaded its partitions
			done = done && err == nil
			return err == nil
		}
		transactions, err := admin.DescribeTransactions(t.ctx, ids...)
		succeeded(err)
		producers, err := admin.DescribeProducers(t.ctx, partitions)
		succeeded(err)
		producers.EachPartition(func(p kadm.DescribedProducersPartition) { succeeded(p.Err) })
		for _, txn := range transactions {
			done = succeeded(txn.Err) && done && !strings.HasPrefix(txn.State, "Prepare")
			for _, p := range producers.SortedProducers() {
				if p.ProducerID != txn.ProducerID || p.CurrentTxnStartOffset < 0 || !strings.HasPrefix(txn.State, "Complete") {
					continue
				}
				written, err := admin.WriteTxnMarkers(t.ctx, kadm.TxnMarkers{ProducerID: txn.ProducerID, ProducerEpoch: txn.ProducerEpoch,
					Commit: txn.State == "CompleteCommit", CoordinatorEpoch: p.CoordinatorEpoch, Topics: kadm.TopicsSet{p.Topic: {p.Partition: {}}}})
				if succeeded(err) && succeeded(written.SortedPartitions()[0].Err) {
					lost++
				}
			}
		}
		return done
	})
	return lost
}

// mirrorEdges copies three edges into one Kafka topic for each mode, through faults of the link, the
// edges and the broker.
func mirrorEdges(t *trial) string {
	broker := t.target.nodes[0]
	for mode := range mirrorModes {
		t.createTopic(broker.addr, "edges-"+mode, 2)
	}
	p := t.startProxy()
	a, b, c := t.startEdge("a"), t.startEdge("b"), t.startEdge("c")

	// Each edge first survives a lost commit, so it has a checkpoint when it is killed. It catches up
	// after each fault, or the next trap could catch a retry of the same request.
	around := func(e *edge, crash func()) func() {
		return func() {
			p.loseCommit(e.transactionalID(), nil)
			e.catchUp()
			crash()
			e.catchUp()
		}
	}
	t.together(
		around(a, func() { p.loseCommit(a.transactionalID(), a.kill); a.restart() }), // the source group lacks the commit
		around(b, func() { b.crashInTransaction(p, kmsg.Produce, true) }),            // with records
		around(c, func() { c.crashInTransaction(p, kmsg.EndTxn, false) }),            // with records and a checkpoint
	)

	// Kafka dies as it commits, perhaps before it has written the markers, and so does the edge.
	p.loseCommit(a.transactionalID(), func() { t.must(broker.kill()); a.kill() })
	a.restart()
	p.down.Store(true)
	t.must(broker.start())
	t.must(broker.ready())
	lostMarkers := t.writeLostMarkers(a.transactionalID(), b.transactionalID(), c.transactionalID())
	p.down.Store(false)

	const lossesMin = 40
	p.lossPercent.Store(4)
	t.await("random losses", func() bool { return min(p.lostRequests.Load(), p.lostResponses.Load()) >= lossesMin })
	p.lossPercent.Store(0)

	for _, e := range []*edge{a, b, c} {
		e.stopWriting()
	}
	for _, e := range []*edge{a, b, c} {
		e.catchUp()
		for _, n := range e.mirrors {
			t.must(n.stop())
		}
	}
	once := t.consume(broker.addr, "edges-"+exactlyOnce)
	t.requireOnce(exactlyOnce, once, a.writer, b.writer, c.writer)
	duplicates, err := checkSequences(t.consume(broker.addr, "edges-"+atLeastOnce), sentBy(a.writer, b.writer, c.writer))
	t.must(err)
	return fmt.Sprintf("%d records; %d duplicates with %s; %d markers lost by Kafka", len(once), duplicates, atLeastOnce, lostMarkers)
}
