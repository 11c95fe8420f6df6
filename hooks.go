package leat

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine"
)

// Hooks tell a program what happens in its Log. Each may be nil. They are called
// where it happens, on a goroutine of the Log or on one of the program that is in a
// call: CreateTopic, DeleteTopic, DeleteRecords, ApplyRetention, Compact and Checkpoint may run
// their hook before they return. A lock that a hook takes must not be held in such a
// call. Hooks must return soon, and may call the Log's reading methods. What waits for
// the Log, such as Close and Producer.Flush, returns ErrInCallback in them. A panic of
// a hook is caught, see CallbackPanicked.
type Hooks struct {
	// StorageFailed is called once, when the disk failed and writes are refused
	// from now on. err is ErrStorageFailed and wraps the cause.
	StorageFailed func(err error)
	// DataDamaged is called once for each damaged file, when that is noticed: while the Log is
	// opened, in the background, or by who reads. See Damage.
	DataDamaged func(d Damage)
	// TopicCreated and TopicDeleted are called when that is durable.
	TopicCreated func(topic string)
	TopicDeleted func(topic string)
	// RecordsRemoved is called when retention or DeleteRecords moved a log start.
	RecordsRemoved func(tp TopicPartition, from, to Offset)
	// Compacted is called when the compaction of a partition changed something.
	Compacted func(tp TopicPartition, recordsRemoved, bytesRemoved int64)
	// ReplicaDamaged is called on a node of a cluster when one of its replicas cannot be read as it was
	// written: it is replaced from the others, by itself. ReplicaReplaced is called when that is done.
	ReplicaDamaged  func(r DamagedReplica)
	ReplicaReplaced func(r DamagedReplica)
	// NodeDead is called on the nodes of a cluster when one of them has been dead for
	// ClusterConfig.ReplaceAfter and its replicas are being rebuilt on others; NodeReplaced when it has none left.
	NodeDead     func(node uint64)
	NodeReplaced func(node uint64)
	// CheckpointProgress is called during Checkpoint on a node of a cluster: when it begins, and after each MiB
	// or so. totalBytes is about what the replicas of this node had then; what an earlier copy has counts as done.
	CheckpointProgress func(dir string, doneBytes, totalBytes int64)
	// CallbackPanicked is called when a produce callback or another hook panicked; the
	// panic goes no further. Without this hook it is logged at level Error.
	CallbackPanicked func(recovered any, stack []byte)
}

// hook calls one of Config.Hooks and keeps its panic from ending the process.
func (l *Log) hook(call func()) {
	defer l.callouts.Enter(nil)()
	l.guard("a hook", call)
}

// guard calls a function of the program's and keeps its panic from ending the process.
func (l *Log) guard(what string, fn func()) {
	defer func() {
		if r := recover(); r != nil {
			l.callbackPanicked(what, r, debug.Stack())
		}
	}()
	fn()
}

// callbackPanicked reports a panic, and also one of the hook that is there to be told.
func (l *Log) callbackPanicked(what string, recovered any, stack []byte) {
	h := l.cfg.Hooks.CallbackPanicked
	if h == nil {
		l.cfg.Logger.Error(what+" panicked", "panic", recovered, "stack", string(stack))
		return
	}
	defer func() {
		if r := recover(); r != nil {
			l.cfg.Logger.Error("the hook CallbackPanicked panicked", "panic", r, "told", recovered, "stack", string(debug.Stack()))
		}
	}()
	h(recovered, stack)
}

// Damage tells of bytes in the directory that are not what was written: a disk or a memory
// that flipped a bit, a file that was cut or removed. Reads that need them get an error that is
// ErrCorrupt. All else can be read and written, and a topic that is damaged can be deleted.
type Damage struct {
	// File is the damaged file, "" if Err names it.
	File string
	// Partitions are those that may have lost something. With none it is about what the
	// Log keeps for itself.
	Partitions []TopicPartition
	// Err says what was found.
	Err error
}

// DamagedReplica is a replica of a node that is replaced since some of it cannot be read.
type DamagedReplica struct {
	Node  uint64
	Shard uint64 // see ShardInfo
	// Partitions are all that the shard has, in no order.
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
		d.Partitions = append(d.Partitions, TopicPartition{Topic: p.Topic, Partition: p.Partition})
	}
	l.hook(func() { call(d) })
}

// damageTeller tells of damage, each once.
type damageTeller struct {
	ready atomic.Bool // the Log is open

	mu   sync.Mutex // held to tell
	told int
}

// damageFound is called by the store, which may hold locks here that a call of the Log needs.
func (l *Log) damageFound() {
	if l.damages.ready.Load() {
		l.failedHook.Go(func() {
			l.tellDamage()
			l.engine.DataDamaged()
		})
	}
}

// beginToTell tells of the damage that opening the Log has met, and of what comes later.
func (l *Log) beginToTell() {
	l.damages.ready.Store(true)
	if len(l.store.Damages()) > 0 {
		l.damageFound()
	}
}

func (l *Log) tellDamage() {
	l.damages.mu.Lock()
	defer l.damages.mu.Unlock()
	found := l.store.Damages()
	for _, f := range found[l.damages.told:] {
		d := Damage{File: f.File, Err: f.Err}
		for _, t := range l.catalog.all() {
			for _, p := range t.state.Load().partitions {
				if f.Touches(p.at.ID()) {
					d.Partitions = append(d.Partitions, p.name())
				}
			}
		}
		// As text: of Pebble's errors a logger would print the stack too.
		l.cfg.Logger.Error("data is damaged; the rest can be read and written", "file", d.File, "partitions", d.Partitions, "err", fmt.Sprint(d.Err))
		if h := l.cfg.Hooks.DataDamaged; h != nil {
			l.hook(func() { h(d) })
		}
	}
	l.damages.told = len(found)
}
