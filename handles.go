package leat

import (
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/update"
)

// Log and the types that its methods lead to are handles: each keeps its state in a field "inner" of type any, and a function here returns it.
//
// The compiler instantiates the generic methods of every type that a package can reach through fields and methods, even
// unexported ones. With typed fields, each package of a program that names *leat.Log would compile over a thousand of them
// again. The signature of a function is read only by its callers, so these are functions and not methods.
// TestHandlesAreCheapToName in internal/test/archtest checks the result. A package that names a generic type, such as Index,
// compiles its methods anyway, so those types hide nothing.

func instanceOf(l *Log) *instance                 { return l.inner.(*instance) }
func topicOf(t *Topic) *catalog.Topic             { return t.inner.(*catalog.Topic) }
func partitionOf(p *Partition) *catalog.Partition { return p.inner.(*catalog.Partition) }
func producerOf(p *Producer) *produce.Producer    { return p.inner.(*produce.Producer) }
func consumerOf(c *Consumer) *consume.Consumer    { return c.inner.(*consume.Consumer) }
func memberOf(g *ConsumerGroup) *member.Member    { return g.inner.(*member.Member) }
func workerOf(w *Worker) *worker.Worker           { return w.inner.(*worker.Worker) }

// txOf returns a transaction that has ended for a Tx that no Update or View has passed to its function.
func txOf(tx *Tx) *update.Tx {
	if state, ok := tx.inner.(*update.Tx); ok {
		return state
	}
	return new(update.Tx)
}

// tableOf returns nil for a Table that the Log has not returned, so that a Tx can reject it.
func tableOf(t *Table) *table.Table {
	if t == nil {
		return nil
	}
	rows, _ := t.inner.(*table.Table)
	return rows
}

// jobOf returns nil for a Job that no worker has returned, such as a copy of one.
func jobOf(j *Job) *worker.Job {
	if j == nil {
		return nil
	}
	state, ok := j.inner.(*worker.Job)
	if !ok || state.Handle != j {
		return nil
	}
	return state
}
