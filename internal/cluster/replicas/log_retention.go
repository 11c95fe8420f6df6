package replicas

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/raftmeta"
)

// Every replica retains its Raft log for the shard's other replicas, because any of them may lead
// when an absent node returns. The times here are real, like Raft's.

// LogRetainer decides how much of their Raft logs the local replicas retain.
type LogRetainer struct {
	core     *core.Core
	replicas *Manager
	tasks    core.Tasks

	// retainedBytes is the space held back by the Raft logs that retain entries for other replicas.
	retainedBytes atomic.Int64
	// fencedSince maps each fenced node to the time.Time at which retainLogs first saw it fenced.
	fencedSince sync.Map
}

// NewLogRetainer returns a LogRetainer.
func NewLogRetainer(c *core.Core, replicas *Manager) *LogRetainer {
	return &LogRetainer{core: c, replicas: replicas}
}

// Start starts releasing log entries.
func (lr *LogRetainer) Start() { lr.tasks.Go(lr.retainLogs) }

// CollectMetrics fills in the size of the retained logs.
func (lr *LogRetainer) CollectMetrics(m *engine.ClusterMetrics) {
	m.RaftLogRetainedBytes = lr.retainedBytes.Load()
}

// Wait waits for the goroutines of lr, which end once the core is canceled.
func (lr *LogRetainer) Wait() { lr.tasks.Wait() }

const (
	// retainDefault replaces a ReplaceAfter that is disabled.
	retainDefault = 30 * time.Minute
	// retainInterval is the pause between checks of the logs that retain entries. It grows to
	// retainPauseFactor times the time taken to measure them.
	retainInterval    = time.Second
	retainPauseFactor = 10
	// retainProbeTimeout bounds the query for a replica's position.
	retainProbeTimeout = time.Second
	// retainProbeGap is the time after which a replica that was not probed may have made progress
	// unnoticed.
	retainProbeGap = time.Minute
	// The retained logs of a node may hold back 1/retainShare of its free space, or retainBytesDefault
	// if that is unknown.
	retainShare        = 4
	retainBytesDefault = 8 << 30
	// logAgeMin is the time, by the Log's clock, after which an entry that holds back space is removed
	// although the log is short.
	logAgeMin = 10 * time.Minute
	// agedLogBytesMin keeps the no-op that precedes such a removal from causing the next one.
	agedLogBytesMin = 64 << 10
	// logHeaderBytes is the approximate stored size of a Raft log entry without its batch.
	logHeaderBytes = 80
)

// logReader is what a replica knows about another replica of its shard.
type logReader struct {
	applied   base.RaftIndex
	receiving base.RaftIndex // index of the Raft snapshot that it is receiving, or 0
	probed    time.Time
	stalled   time.Time // since when it has been silent or stuck; zero if it makes progress
	fenced    time.Time // since when its node had been fenced at the last probe, or zero
}

// observe records the result of a probe, which is nil if the replica did not respond. own is the
// local applied index.
func (r *logReader) observe(reply *progressReply, own base.RaftIndex, now time.Time) {
	progress := reply != nil && (reply.Applied != r.applied || reply.Applied >= own || reply.Receiving > 0)
	if reply != nil {
		r.applied, r.receiving = reply.Applied, reply.Receiving
	}
	switch {
	case progress:
		r.stalled = time.Time{}
	case r.stalled.IsZero() || now.Sub(r.probed) > retainProbeGap:
		r.stalled = now
	}
	r.probed = now
}

// LogReaders implements multiraft.Config.LogReaders.
func (lr *LogRetainer) LogReaders(ctx context.Context, id base.ShardID, first base.RaftIndex) []base.RaftIndex {
	s, img := lr.replicas.shards.Get(id), lr.core.Machine.Image()
	meta := img.Shard(id)
	own, err := lr.core.Applied(id)
	if s == nil || meta == nil || err != nil { // the replica is starting or stopping
		return []base.RaftIndex{first - 1}
	}
	ctx, cancel := context.WithTimeout(ctx, retainProbeTimeout)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	// A replica on a full disk may be unable to store the entries, and a Raft snapshot omits what
	// was deleted.
	others := slices.DeleteFunc(slices.Clone(meta.Replicas), func(r raftmeta.Replica) bool {
		return r.Node == lr.core.Self || !r.State.Runs() || !lr.core.May(r.Node, eligibility.StoreRecords)
	})
	replies := make([]*progressReply, len(others))
	var probes sync.WaitGroup
	for i, r := range others {
		if b := img.Broker(r.Node); b != nil && b.Live() {
			probes.Go(func() {
				if reply, err := rpc.Ask[progressReply](ctx, lr.core.Transport, b.RaftAddr, rpc.KindProgress, progressRequest{Shard: id, Replica: r.ID}); err == nil {
					replies[i] = &reply
				}
			})
		}
	}
	probes.Wait()

	limit := lr.core.Config.ReplaceAfter
	if limit <= 0 {
		limit = retainDefault
	}
	if s.erasing.Load() > 0 {
		limit = min(limit, eraseRetainMax)
	}
	now, full := time.Now(), !lr.core.May(lr.core.Self, eligibility.StoreRecords)
	known := make(map[base.ReplicaID]logReader, len(others))
	var indexes []base.RaftIndex
	for i, r := range others {
		reader, ok := s.readers[r.ID]
		// Probes are sent only when there are entries to remove, so they can miss an absence or a return.
		since, _ := lr.fencedSince.Load(r.Node)
		fenced, _ := since.(time.Time)
		if returned := !reader.fenced.IsZero() && !reader.fenced.Equal(fenced); !ok || returned {
			reader = logReader{applied: first - 1} // until it responds, it may need the whole log
		}
		reader.observe(replies[i], own, now)
		reader.fenced = fenced
		if !fenced.IsZero() && fenced.Before(reader.stalled) {
			reader.stalled = fenced
		}
		known[r.ID] = reader
		switch {
		case reader.stalled.IsZero():
			indexes = append(indexes, reader.applied)
		case full || now.Sub(reader.stalled) >= limit:
			continue
		case reader.applied >= first:
			indexes = append(indexes, reader.applied-1) // a catch-up starts with the term of its last entry
		default:
			indexes = append(indexes, reader.applied)
		}
		if reader.receiving > 0 {
			indexes = append(indexes, reader.receiving)
		}
	}
	s.readers = known
	return indexes
}

// retainLogs releases retained log entries that are no longer needed or take too much space, until
// the node closes.
func (lr *LogRetainer) retainLogs() {
	timer := time.NewTimer(retainInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-lr.core.Failing.Done():
			return
		case <-lr.core.Ctx.Done():
			return
		}
		lr.trackFenced()
		for _, s := range lr.replicas.shards.All() {
			s.releaseLog(false)
		}
		began := time.Now()
		logs := lr.retainedLogs()
		timer.Reset(max(retainInterval, retainPauseFactor*time.Since(began)))
		lr.limitLogs(logs)
	}
}

// trackFenced updates lr.fencedSince.
func (lr *LogRetainer) trackFenced() {
	img := lr.core.Machine.Image()
	for b := range img.Brokers() {
		if b.Fenced {
			lr.fencedSince.LoadOrStore(b.ID, time.Now())
		} else {
			lr.fencedSince.Delete(b.ID)
		}
	}
	for b := range img.RemovedBrokers() {
		lr.fencedSince.Delete(b.ID)
	}
}

// retainedLog is a Raft log that retains entries for other replicas.
type retainedLog struct {
	shard *managedShard
	bytes int64 // see heldBytes
}

// retainedLogs returns the logs that retain entries, largest first.
func (lr *LogRetainer) retainedLogs() (logs []retainedLog) {
	for _, s := range lr.replicas.shards.All() {
		first, last, err := s.Raft.RetainedLog()
		if err != nil || last < first {
			continue // the error is that of a closed or failed store
		}
		bytes, err := s.heldBytes()
		steps, failed := lr.core.Store.LoggedRoundBytes(storetype.LogReplica{Shard: s.ID, Replica: s.Replica}, first, last)
		if err = cmp.Or(err, failed); err != nil {
			lr.core.Logger.Debug("measuring a Raft log failed", "shard", s.ID, "err", err) // the limit applies to the rest
		}
		logs = append(logs, retainedLog{s, bytes + max(steps, int64(last-first+1)*logHeaderBytes)})
	}
	slices.SortFunc(logs, func(a, b retainedLog) int { return cmp.Compare(b.bytes, a.bytes) })
	return logs
}

// heldBytes estimates the space that the shard's Raft log keeps from retention and compaction. It
// assumes that compaction would remove all batches of compacted topics.
func (s *managedShard) heldBytes() (int64, error) {
	bytes, _, err := s.core.Store.HeldByLog(s.ID)
	for id, ref := range s.core.Machine.Image().PartitionsOf(s.ID) {
		if t := s.core.TopicByID(engine.TopicID(ref.Topic)); t != nil && t.Rules().Compacts {
			n, failed := s.core.Store.LoggedBytes(id)
			bytes, err = bytes+n, cmp.Or(err, failed)
		}
	}
	return bytes, err
}

// limitLogs gives up the largest logs until the rest fit the limit.
func (lr *LogRetainer) limitLogs(logs []retainedLog) {
	var total int64
	for _, l := range logs {
		total += l.bytes
	}
	lr.retainedBytes.Store(total)
	if len(logs) == 0 {
		lr.core.ReportBlocked(retainFault, nil)
		return
	}
	for limit := lr.retainLimit(); total > limit; logs = logs[1:] {
		lr.core.ReportBlocked(retainFault, errRetainLimit)
		logs[0].shard.releaseLog(true)
		total -= logs[0].bytes
	}
}

// releaseLog calls ReleaseLog. The next check retries after an error.
func (s *managedShard) releaseLog(force bool) {
	if err := s.Raft.ReleaseLog(s.ctx, force); err != nil && s.ctx.Err() == nil {
		s.core.Logger.Debug("Raft log compaction failed", "shard", s.ID, "err", err)
	}
}

const retainFault = "cannot retain Raft logs for lagging replicas"

var errRetainLimit = errors.New("too little free disk space; the replicas will receive Raft snapshots")

// retainLimit returns the space that the retained logs may hold back.
func (lr *LogRetainer) retainLimit() int64 {
	switch room := lr.core.Raft.Room(); {
	case !lr.core.May(lr.core.Self, eligibility.StoreRecords):
		return 0
	case room < 0:
		return retainBytesDefault
	default:
		return room / retainShare
	}
}

// ReleaseSpace compacts the Raft logs of local shards that pin at least bytesMin of deleted
// batches, or anything for longer than logAgeMin. A batch stays on disk, and cannot be compacted, while its
// entry is in the log.
func (lr *LogRetainer) ReleaseSpace(ctx context.Context, bytesMin int64) {
	for _, s := range lr.replicas.shards.All() {
		if err := s.releaseSpace(ctx, bytesMin); err != nil && ctx.Err() == nil {
			lr.core.Logger.Debug("Raft log compaction failed", "shard", s.ID, "err", err)
		}
	}
}

// logMark is a shard's applied index at some time.
type logMark struct {
	index base.RaftIndex
	at    time.Time
}

// agedIndex returns, once per logAgeMin, an index up to which the Raft log is at least that old. It returns 0
// at other times, and if the log holds back no space.
func (s *managedShard) agedIndex() (base.RaftIndex, error) {
	old, now := s.mark.Load(), s.core.Clock.Now()
	if old != nil && now.Sub(old.at).Abs() < s.core.Store.Pace(0, logAgeMin) {
		return 0, nil
	}
	applied, err := s.core.Store.AppliedIndex(s.ID)
	if err != nil || !s.mark.CompareAndSwap(old, &logMark{applied, now}) || old == nil {
		return 0, err
	}
	first, _, err := s.Raft.RetainedLog()
	if err != nil || old.index < first {
		return 0, err
	}
	held, err := s.heldBytes()
	steps, failed := s.core.Store.LoggedRoundBytes(storetype.LogReplica{Shard: s.ID, Replica: s.Replica}, first, old.index)
	if err = cmp.Or(err, failed); err != nil || held == 0 && steps < agedLogBytesMin {
		return 0, err
	}
	return old.index, nil
}

func (s *managedShard) releaseSpace(ctx context.Context, bytesMin int64) error {
	bytes, index, err := s.core.Store.HeldByLog(s.ID)
	if err != nil {
		return err
	}
	if bytes < bytesMin {
		index, err = s.agedIndex()
		if err != nil || index == 0 {
			return err
		}
	}
	return s.compactLogTo(ctx, index)
}

// compactLogTo removes the entries up to an applied index, unless another replica needs them.
func (s *managedShard) compactLogTo(ctx context.Context, index base.RaftIndex) error {
	first, obsolete, err := s.Raft.RetainedLog()
	if err != nil {
		return err
	}
	if first <= index && index <= obsolete {
		return s.Raft.ReleaseLog(ctx, false)
	}
	applied, err := s.Raft.Applied()
	if err == nil && index >= applied && s.Raft.IsLeader() {
		err = s.Raft.Barrier(ctx) // a catch-up needs the follower's last entry to be in the log
	}
	if err != nil {
		return err
	}
	return s.Raft.CompactLogTo(ctx, index)
}
