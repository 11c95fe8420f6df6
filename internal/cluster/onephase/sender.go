package onephase

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// ErrDeclined reports that nothing was stored, and that the update needs a Kafka transaction.
var ErrDeclined = errors.New("update cannot be committed in one phase")

const (
	// slotsPerShard bounds a node's commits in flight for one shard, and so the receipts that the shard keeps.
	slotsPerShard = 64
	// batchBytesMax bounds the batches of a commit. It leaves half of a frame for the read set and the offsets.
	batchBytesMax = core.MaxBatchBytes / 2
	// cancelGrace is how long an attempt continues after a cancellation or Close, so that its outcome is
	// usually known. A deadline ends it at once.
	cancelGrace = 250 * time.Millisecond
)

// Update is what a commit stores and depends on.
type Update struct {
	// Batches have their conditions in Update. A successful commit sets their offsets and timestamps.
	Batches []*engine.Append
	// Reads has the conditions of the partitions without a batch.
	Reads map[*core.Partition]*storetype.UpdateConditions
	Acks  []engine.Acks
	// Offsets may be nil. Otherwise OffsetsIn is the group's partition of __consumer_offsets.
	Offsets   *coordinator.CommitRequest
	OffsetsIn *core.Partition
	// Scanned is set if the update has read a key range. It is then declined, because the validation of a range
	// uses memory that differs between replicas.
	Scanned bool

	// Outcome is set by a Commit that has ended without a receipt. It waits for the receipt, and then returns as Commit
	// would have.
	Outcome engine.Remainder
}

// Sender commits this node's updates.
type Sender struct {
	core       *core.Core
	health     *health.Monitor
	leader     *Leader
	generation func() int
	calls      *core.CallLimit

	last atomic.Uint64 // the last counter of a sequence

	mu    sync.Mutex
	slots map[base.ShardID]*slots // only while a commit uses or awaits one
}

// slots are this node's slots in one shard.
type slots struct {
	free chan uint64 // the idle slot numbers; never closed
	// The commits that use or await a slot, and the numbers handed out so far. Guarded by Sender.mu.
	users, made int
}

// NewSender returns a Sender. generation returns the number of the cluster's recoveries from quorum loss.
func NewSender(c *core.Core, health *health.Monitor, leader *Leader, generation func() int) *Sender {
	return &Sender{core: c, health: health, leader: leader, generation: generation, calls: c.NewCallLimit(), slots: make(map[base.ShardID]*slots)}
}

// Commit stores an update, which must touch a partition. After engine.ErrOutcomeUnknown it may or may not be
// stored. After any other error it is not; these are ErrDeclined, a retriable error, or one of
// engine.Committer.Commit.
//
// Commit first waits until the earlier commits with an unknown outcome in the update's shards are decided,
// even if it then declines the update.
func (s *Sender) Commit(ctx context.Context, u *Update) error {
	partitions := u.partitions()
	in := partitions[0]
	for _, p := range partitions {
		if err := s.core.Abandoned.Wait(ctx, p.Shard); err != nil {
			return p.NoResponseError(err, err)
		}
	}
	spansShards := slices.ContainsFunc(partitions, func(p *core.Partition) bool { return p.Shard != in.Shard })
	if spansShards || !s.core.HasVersion(core.OnePhaseVersion) || u.Scanned || !u.fits() {
		return ErrDeclined
	}
	if err := checkTopics(partitions); err != nil {
		return err
	}
	for _, a := range u.Batches {
		if err := s.health.CheckInSync(core.PartitionOf(a.To)); err != nil {
			return err
		}
	}
	number, release, err := s.takeSlot(ctx, in.Shard)
	if err != nil {
		return in.NoResponseError(err, err)
	}
	req := u.request(in.Shard)
	// A broker epoch is an index of the metadata log, which only a recovery can shorten.
	req.commit.Slot, req.commit.Sequence = storetype.Slot{Node: s.core.Self, Number: number}, storetype.Sequence{uint64(s.generation()), s.core.Epoch(), s.last.Add(1)}
	before := s.core.Machine.Image()
	r, err := s.decide(ctx, in, req, before)
	if err != nil {
		// A copy may be in the log or on its way. The slot stays taken until an abort has decided the commit.
		u.Outcome = s.outcome(u, before, s.abandon(in, req.commit, release))
		return err
	}
	release()
	return u.finish(r, partitions)
}

// outcome returns Update.Outcome. before is the metadata as of the first request.
func (s *Sender) outcome(u *Update, before *raftmeta.Image, a *abort) engine.Remainder {
	partitions := u.partitions()
	result := sync.OnceValue(func() error {
		if a.err != nil {
			return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, a.err)
		}
		if a.reply.progress != decided || a.reply.receipt.Outcome != store.Committed {
			if err := s.checkResend(partitions[0], before); err != nil {
				return err
			}
		}
		return u.finish(a.reply, partitions)
	})
	return func(ctx context.Context) error {
		select {
		case <-a.done:
		case <-ctx.Done():
			select {
			case <-a.done:
			case <-time.After(grace(ctx)):
				return s.noResponse(ctx, partitions[0], nil)
			}
		}
		return result()
	}
}

// grace returns how long a commit continues once its context has ended.
func grace(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(cancelGrace, time.Until(deadline))
	}
	return cancelGrace
}

// partitions returns the partitions that the update touches. It may repeat some.
func (u *Update) partitions() []*core.Partition {
	all := make([]*core.Partition, 0, len(u.Batches)+len(u.Reads)+len(u.Acks)+1)
	for _, a := range u.Batches {
		all = append(all, core.PartitionOf(a.To))
	}
	for p := range u.Reads {
		all = append(all, p)
	}
	for _, a := range u.Acks {
		all = append(all, core.PartitionOf(a.In))
	}
	if u.Offsets != nil {
		all = append(all, u.OffsetsIn)
	}
	return all
}

// fits reports whether the update is small enough, and no Kafka transaction has put its producer in a batch.
func (u *Update) fits() bool {
	bytes := 0
	for _, a := range u.Batches {
		bytes += len(a.Batch)
		if a.Header.IsTransactional() || bytes > batchBytesMax {
			return false
		}
	}
	if u.Offsets != nil {
		for part := range coordinator.CommitParts(u.Offsets.Group, u.Offsets.Offsets) {
			return len(part) == len(u.Offsets.Offsets)
		}
	}
	return true
}

// checkTopics returns an error if the topic of a partition was deleted.
func checkTopics(partitions []*core.Partition) error {
	for _, p := range partitions {
		if p.Topic.Deleted() {
			return engine.WithTopic(p.Topic.Name, engine.ErrTopicDeleted)
		}
	}
	return nil
}

// request returns the update's request, without a slot. The batches are its first parts.
func (u *Update) request(shard base.ShardID) *request {
	req := &request{shard: shard, commit: &storetype.ShardCommit{Parts: make([]storetype.CommitPart, 0, len(u.Batches)+len(u.Reads))}}
	for _, a := range u.Batches {
		req.commit.Parts = append(req.commit.Parts, storetype.CommitPart{Partition: a.To.ID(), Batch: a.Batch, Conditions: a.Update})
		if a.Header.TimestampType() == recordbatch.LogAppendTime {
			if req.AheadMax == nil {
				req.AheadMax = make(map[base.PartitionID]int64)
			}
			req.AheadMax[a.To.ID()] = a.AheadMax
		}
	}
	for p, conditions := range u.Reads {
		req.commit.Parts = append(req.commit.Parts, storetype.CommitPart{Partition: p.ID(), Conditions: conditions})
	}
	for _, a := range u.Acks {
		p := core.PartitionOf(a.In)
		req.Acks = append(req.Acks, wireAcks{p.Topic.ID, p.Number, []byte(a.Group), a.Member, a.List})
	}
	if o := u.Offsets; o != nil {
		req.Offsets = &wireOffsets{[]byte(o.Group), []byte(o.Member), []byte(o.InstanceID), o.Epoch, o.Offsets, o.Sequence}
	}
	return req
}

// finish returns the result of a commit that is certain to be stored, or certain not to be.
func (u *Update) finish(r reply, partitions []*core.Partition) error {
	rule := "has no leader that accepted the commit"
	switch r.receipt.Outcome {
	case store.Committed:
		if len(r.receipt.Batches) < len(u.Batches) {
			return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, errReply)
		}
		for i, a := range u.Batches {
			a.BaseOffset, a.Header.MaxTimestamp = r.receipt.Batches[i].Offset, r.receipt.Batches[i].Timestamp
		}
		return nil
	case store.Conflicted:
		return storetype.ErrRowChanged
	case store.Invalid:
		return fmt.Errorf("%w: topic %q partition %d, or another of the update in shard %d, rejected its batch or its reads",
			recordbatch.ErrInvalidRecord, partitions[0].Topic.Name, partitions[0].Number, partitions[0].Shard)
	case store.PartitionMissing:
		rule = "is in an update with a partition that is being created"
	}
	if err := checkTopics(partitions); err != nil {
		return err
	}
	if r.receipt.Outcome <= store.Aborted && isRejection(r.err) {
		return r.err
	}
	return &engine.LeaderError{Topic: partitions[0].Topic.Name, Partition: partitions[0].Number, Rule: rule, Err: r.err}
}

// takeSlot waits for an idle slot in a shard. Each shard has its own, so that one without a quorum delays no other.
func (s *Sender) takeSlot(ctx context.Context, shard base.ShardID) (number uint64, release func(), err error) {
	s.mu.Lock()
	all := s.slots[shard]
	if all == nil {
		all = &slots{free: make(chan uint64, slotsPerShard)}
		s.slots[shard] = all
	}
	all.users++
	if all.users > all.made && all.made < slotsPerShard {
		all.free <- uint64(all.made)
		all.made++
	}
	s.mu.Unlock()
	leave := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		all.users--
		if all.users == 0 {
			delete(s.slots, shard)
		}
	}
	select {
	case number = <-all.free:
		return number, func() { all.free <- number; leave() }, nil
	case <-ctx.Done():
		leave()
		return 0, nil, context.Cause(ctx)
	}
}

// decide sends a request until its result is certain. in is one of its partitions.
func (s *Sender) decide(ctx context.Context, in *core.Partition, req *request, before *raftmeta.Image) (r reply, err error) {
	var logResend sync.Once
	for range s.core.Attempts(ctx) {
		if req.resent {
			if err := s.checkResend(in, before); err != nil {
				return r, err
			}
			logResend.Do(func() {
				s.core.Logger.Info("commit got no receipt; resending", "shard", in.Shard, "topic", in.Topic.Name, "partition", in.Number, "err", r.err)
			})
		}
		r = s.attempt(ctx, in.Leader(), req)
		// A leader that rejects the only copy settles the matter. But if an earlier copy went to a leader that fell
		// silent, that copy may be in the log, whatever happens to this one.
		neverProposed := r.progress == notProposed && !req.resent
		if r.progress == decided || neverProposed {
			return r, nil
		}
		req.resent = true
	}
	return r, s.noResponse(ctx, in, r.err)
}

// noResponse returns the error of an undecided commit whose context has ended. It is no LeaderError, which would tell the
// caller that a retry is safe.
func (s *Sender) noResponse(ctx context.Context, in *core.Partition, last error) error {
	return fmt.Errorf("%w: topic %q partition %d: no response from its leader: %w", engine.ErrOutcomeUnknown, in.Topic.Name, in.Number,
		s.core.OrClosed(engine.Interrupted(context.Cause(ctx), last)))
}

// abort is the decision of an abandoned commit.
type abort struct {
	done  chan struct{} // closed when the other fields are set
	reply reply         // undecided if the shard no longer exists
	err   error         // why this node will never know
}

// abandon has the log decide a commit whose caller leaves, by sending an abort in the background until there is
// a receipt. It then releases the commit's slot.
func (s *Sender) abandon(in *core.Partition, c *storetype.ShardCommit, release func()) *abort {
	a := &abort{done: make(chan struct{})}
	req := &request{shard: in.Shard, resent: true, commit: &storetype.ShardCommit{Slot: c.Slot, Sequence: c.Sequence, Abort: true}}
	end := s.core.Abandoned.Add(in.Shard)
	s.leader.tasks.Go(func() {
		defer func() {
			end(a.err)
			close(a.done)
			release()
		}()
		for range s.core.Attempts(s.core.Ctx) {
			a.err = s.core.Store.Failure()
			shardDeleted := s.core.Machine.Image().Shard(in.Shard) == nil // a dedicated shard ends with its topic
			if a.err != nil || shardDeleted {
				return
			}
			a.reply = s.attempt(s.core.Ctx, in.Leader(), req)
			if a.reply.progress == decided {
				return
			}
		}
		a.err = engine.ErrClosed
	})
	return a
}

// checkResend returns an error if no receipt can tell the outcome of a commit that was first sent when the
// metadata was as in before.
func (s *Sender) checkResend(in *core.Partition, before *raftmeta.Image) error {
	img, shard := s.core.Machine.Image(), before.Shard(in.Shard)
	if shard == nil || img.Shard(in.Shard) == nil { // a dedicated shard ends with its topic
		return engine.WithTopic(in.Topic.Name, engine.ErrTopicDeleted)
	}
	if failed := s.core.Store.Failure(); failed != nil { // a failed node may never learn of the leader
		return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, failed)
	}
	for _, r := range shard.Replicas {
		// A recovery from quorum loss removes nodes, and may lose the receipt of a commit that was stored.
		was, is := before.Broker(r.Node), img.Broker(r.Node)
		removedSince := was != nil && !was.Removed && is.Removed
		if removedSince {
			return fmt.Errorf("%w: node %d, a replica of shard %d, was removed during the commit", engine.ErrOutcomeUnknown, r.Node, in.Shard)
		}
	}
	return nil
}

// attempt sends a request to a leader once.
func (s *Sender) attempt(caller context.Context, at routing.Leadership, req *request) reply {
	body, err := req.encode() // a copy, which the leader may use after this call has returned
	switch {
	case err != nil:
		return reply{err: err}
	case caller.Err() != nil:
		return reply{err: caller.Err()}
	case at.Node == 0:
		return reply{err: s.core.NotLeader(at.Shard)}
	}
	// A caller that cancels just before the receipt arrives would get an unknown outcome, so the attempt outlasts it briefly.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(caller), s.core.AppendTimeout())
	defer cancel()
	defer s.core.Leaders.OnLeaderChange(at, cancel)()
	defer context.AfterFunc(caller, func() { time.AfterFunc(grace(caller), cancel) })()
	if at.Node == s.core.Self {
		return s.leader.serve(ctx, at.Node, body)
	}
	release, err := s.calls.Acquire(ctx, at.Node)
	if err != nil {
		return reply{err: err}
	}
	defer release()
	// The transport must not resend the request, because the copy would claim to be the first.
	body, err = s.core.Transport.Ask(base.WithoutResend(ctx), s.core.RaftAddr(at.Node), rpc.KindCommit, body)
	switch {
	case errors.Is(err, multiraft.ErrTooLarge):
		return reply{err: ErrDeclined}
	case errors.Is(err, multiraft.ErrTimeout), errors.Is(err, multiraft.ErrBadFrame):
		return reply{progress: undecided, err: err}
	case err != nil: // not sent, or not passed to the Leader
		return reply{err: err}
	}
	r, err := decodeReply(body)
	if err != nil {
		return reply{progress: undecided, err: err}
	}
	return r
}
