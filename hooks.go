package leat

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/db"
)

// Hooks are callbacks for events in a Log. Any of them may be nil.
//
// A hook runs on one of the Log's goroutines or on the goroutine of the call that triggered it:
// CreateTopic, DeleteTopic, DeleteRecords, ApplyRetention, Compact and Checkpoint may run their
// hook before returning. Do not make these calls while holding a lock that a hook acquires.
//
// Hooks must return quickly. They may call the Log's read methods, but calls that wait for the Log,
// such as Close and Producer.Flush, return [ErrInCallback]. A panic in a hook is recovered; see
// CallbackPanicked.
type Hooks struct {
	// StorageFailed is called once, when the Log stops after a failed write or because of a damaged file. err
	// matches [ErrStorageFailed] and wraps the cause. Another goroutine should then close the Log and open it again.
	StorageFailed func(err error)
	// DataDamaged is called once for each corrupt file, when the corruption is detected: during
	// Open, in the background, or by a read. It is also called for a file that Open has salvaged, and after each Open
	// for a loss that [Salvage] has not accepted. See [Damage].
	DataDamaged func(d Damage)
	// TopicCreated and TopicDeleted are called once the change is durable. A cluster node also calls
	// TopicCreated during Open, for each existing topic.
	TopicCreated func(topic string)
	TopicDeleted func(topic string)
	// RecordsRemoved is called when retention or DeleteRecords advances a log start offset.
	RecordsRemoved func(tp TopicPartition, from, to Offset)
	// Compacted is called when compaction has changed a partition. Calls are sequential.
	Compacted func(tp TopicPartition, recordsRemoved, bytesRemoved int64)
	// ReplicaDamaged is called on a cluster node when one of its replicas is corrupt. The replica
	// is rebuilt automatically from the other replicas, and ReplicaReplaced is called when the
	// rebuild is complete. A shard without other replicas needs [Salvage].
	ReplicaDamaged  func(r DamagedReplica)
	ReplicaReplaced func(r DamagedReplica)
	// NodeDead is called on the nodes of a cluster when a node has been down for
	// replication.Config.ReplaceAfter and its replicas are being rebuilt on other nodes. NodeReplaced is
	// called when that node has no replicas left.
	NodeDead     func(node uint64)
	NodeReplaced func(node uint64)
	// CheckpointProgress is called on a cluster node when a Checkpoint starts, and about once per
	// MiB after that. totalBytes is the approximate size of this node's replicas at the start. Data
	// already in an earlier backup counts as done.
	CheckpointProgress func(dir string, doneBytes, totalBytes int64)
	// BackupFailed is called after each failed attempt of the continuous backup, and after each gap. Attempts are
	// repeated, at most 15 s apart. lag is RemoteMetrics.BackupLag. It is also called once, with a lag of 0, when a directory
	// opens without the backup that it has had; see Config.EndBackup.
	BackupFailed func(err error, lag time.Duration)
	// CallbackPanicked is called after a panic in a produce callback or another hook has been
	// recovered. If it is nil, the panic is logged at level Error.
	CallbackPanicked func(recovered any, stack []byte)
}

// hook calls one of Config.Hooks and recovers from its panic.
func (in *instance) hook(call func()) {
	defer in.callouts.Enter(nil)()
	in.guard("hook", call)
}

// guard calls a user-supplied function and recovers from its panic.
func (in *instance) guard(what string, fn func()) {
	defer func() {
		if r := recover(); r != nil {
			in.callbackPanicked(what, r, debug.Stack())
		}
	}()
	fn()
}

// callbackPanicked reports a panic. If the CallbackPanicked hook itself panics, that is logged.
func (in *instance) callbackPanicked(what string, recovered any, stack []byte) {
	h := in.cfg.Hooks.CallbackPanicked
	if h == nil {
		in.cfg.Logger.Error(what+" panicked", "panic", recovered, "stack", string(stack))
		return
	}
	defer func() {
		if r := recover(); r != nil {
			in.cfg.Logger.Error("CallbackPanicked hook panicked", "panic", r, "told", recovered, "stack", string(debug.Stack()))
		}
	}()
	h(recovered, stack)
}

func (in *instance) recordsRemoved(tp base.TopicPartition, from, to Offset) {
	if h := in.cfg.Hooks.RecordsRemoved; h != nil {
		in.hook(func() { h(TopicPartition(tp), from, to) })
	}
}

func (in *instance) compacted(tp base.TopicPartition, records, bytes int64) {
	if h := in.cfg.Hooks.Compacted; h != nil {
		in.hook(func() { h(TopicPartition(tp), records, bytes) })
	}
}

// Damage describes corruption in the data directory, such as a bit flip, a bad sector, or a truncated or
// missing file. Reads that need the corrupt data fail with [ErrCorrupt].
//
// If only records are unreadable, all other data remains readable and writable. Other damage stops a cluster node at
// once, and a standalone Log when the storage engine's own work meets it; see [ErrStorageFailed].
type Damage struct {
	// File is the corrupt file, or "" if Err names it.
	File string
	// Partitions lists the partitions that may have lost data. If it is empty, the corruption is in
	// the Log's internal data, or Open has salvaged the file and reports any loss separately.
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
func (in *instance) repaired(r engine.Repair) {
	h := &in.cfg.Hooks
	if r.Shard == 0 {
		call := h.NodeDead
		if r.Done {
			call = h.NodeReplaced
		}
		if call != nil {
			in.hook(func() { call(uint64(r.Node)) })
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
	in.hook(func() { call(d) })
}

// damageReporter tracks which corruptions have been reported, so that each is reported once.
type damageReporter struct {
	ready atomic.Bool // the Log is open

	mu       sync.Mutex // held while reporting
	reported int
}

// damageFound reports corruption on a new goroutine, because the store calls it while it may hold
// locks that the Log's methods need.
func (in *instance) damageFound() {
	if in.damages.ready.Load() {
		in.failedHook.Go(func() {
			in.reportDamage()
			in.engine.DataDamaged()
		})
	}
}

// startDamageReports enables corruption reports and reports any corruption found during Open.
func (in *instance) startDamageReports() {
	in.damages.ready.Store(true)
	if len(in.store.Damages()) > 0 {
		in.damageFound()
	}
}

func (in *instance) reportDamage() {
	in.damages.mu.Lock()
	defer in.damages.mu.Unlock()
	found := in.store.Damages()
	for _, f := range found[in.damages.reported:] {
		d := Damage{File: f.File, Err: f.Err}
		for _, t := range in.catalog.All() {
			for _, p := range t.Partitions() {
				if f.Touches(p.At.ID()) {
					d.Partitions = append(d.Partitions, TopicPartition{Topic: t.Name, Partition: p.Number})
				}
			}
		}
		// Log the error as text: for Pebble's errors, a logger would also print the stack.
		in.cfg.Logger.Error("data corruption detected", "file", d.File, "partitions", d.Partitions, "err", fmt.Sprint(d.Err))
		if h := in.cfg.Hooks.DataDamaged; h != nil {
			in.hook(func() { h(d) })
		}
	}
	in.damages.reported = len(found)
}

// storageFailed calls the StorageFailed hook at most once; on a cluster node both the store and the
// replicas report a disk failure. The hook runs on its own goroutine because the database may hold
// locks here that the Log's methods need.
func (in *instance) storageFailed(err error) {
	in.failed.Do(func() {
		if errors.Is(err, db.ErrSalvageDue) && in.started.CompareAndSwap(false, true) {
			return // Open starts again, and the program never sees this Log
		}
		if h := in.cfg.Hooks.StorageFailed; h != nil {
			in.failedHook.Go(func() { in.hook(func() { h(err) }) })
		}
	})
}
