package leat

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine"
)

// Damage describes corruption in the data directory, such as a bit flip on disk or in memory, or a
// truncated or missing file. Reads that need the corrupt data fail with [ErrCorrupt]. All other
// data remains readable and writable, and an affected topic can be deleted.
type Damage struct {
	// File is the corrupt file, or "" if Err names it.
	File string
	// Partitions lists the partitions that may have lost data. If it is empty, the corruption is in
	// the Log's internal data.
	Partitions []TopicPartition
	// Err describes the corruption.
	Err error
}

// DamagedReplica identifies a corrupt replica that is being rebuilt.
type DamagedReplica struct {
	Node  uint64
	Shard uint64 // see ShardInfo
	// Partitions lists all partitions of the shard, in no particular order.
	Partitions []TopicPartition
}

// repaired calls the hooks for a repair.
func (l *Log) repaired(r engine.Repair) {
	h := &l.cfg.Hooks
	if r.Shard == 0 {
		call := h.NodeDead
		if r.Done {
			call = h.NodeReplaced
		}
		if call != nil {
			l.hook(func() { call(uint64(r.Node)) })
		}
		return
	}
	call := h.ReplicaDamaged
	if r.Done {
		call = h.ReplicaReplaced
	}
	if call == nil {
		return
	}
	d := DamagedReplica{Node: uint64(r.Node), Shard: uint64(r.Shard)}
	for _, p := range r.Partitions {
		d.Partitions = append(d.Partitions, TopicPartition(p))
	}
	l.hook(func() { call(d) })
}

// damageReporter tracks which corruptions have been reported, so that each is reported once.
type damageReporter struct {
	ready atomic.Bool // the Log is open

	mu       sync.Mutex // held while reporting
	reported int
}

// damageFound reports corruption on a new goroutine, because the store calls it while it may hold
// locks that the Log's methods need.
func (l *Log) damageFound() {
	if l.damages.ready.Load() {
		l.failedHook.Go(func() {
			l.reportDamage()
			l.engine.DataDamaged()
		})
	}
}

// startDamageReports enables corruption reports and reports any corruption found during Open.
func (l *Log) startDamageReports() {
	l.damages.ready.Store(true)
	if len(l.store.Damages()) > 0 {
		l.damageFound()
	}
}

func (l *Log) reportDamage() {
	l.damages.mu.Lock()
	defer l.damages.mu.Unlock()
	found := l.store.Damages()
	for _, f := range found[l.damages.reported:] {
		d := Damage{File: f.File, Err: f.Err}
		for _, t := range l.allTopics() {
			for _, p := range t.partitions() {
				if f.Touches(p.entry.At.ID()) {
					d.Partitions = append(d.Partitions, p.name())
				}
			}
		}
		// Log the error as text: for Pebble's errors, a logger would also print the stack.
		l.cfg.Logger.Error("data corruption detected; other data remains readable and writable", "file", d.File, "partitions", d.Partitions, "err", fmt.Sprint(d.Err))
		if h := l.cfg.Hooks.DataDamaged; h != nil {
			l.hook(func() { h(d) })
		}
	}
	l.damages.reported = len(found)
}
