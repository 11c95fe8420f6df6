package store

import (
	"errors"
	"fmt"
	"io"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
)

// ShardReceiver stages the streams of a ShardSender. The segments that it has staged outlive it, also
// after a crash, until the replica has caught up or is removed. It is not safe for concurrent use. The
// caller must close it; Store.Close waits for that.
type ShardReceiver struct {
	s        *Store
	sh       *shard
	imports  uint64 // sh.imports when held was read
	held     holdings
	segments *segments // nil in StageShard
}

// Staged describes a stream that was staged.
type Staged struct {
	// Snapshot is false for a segment, to which the other fields do not apply.
	Snapshot bool
	// Applied is the index to pass to InstallShard. Fresh is false if that index was already staged.
	Applied base.RaftIndex
	Fresh   bool
}

// StageShard reads a stream written by ExportShard and durably writes it to sstables outside the
// database, without changing the shard's partitions. It returns the index to pass to InstallShard;
// fresh is false if that index was already staged. The sstables are written to disk incrementally,
// so that they do not delay other fsyncs. progress and stop are as for ExportShard.
//
// StageShard returns ErrCorrupt if the stream is corrupt, is for another shard or violates a
// partition's invariants, io.ErrUnexpectedEOF if it is truncated, ErrAppliedRegressed if it is
// older than the applied index, and ErrShardStaging if another call is staging the shard. An error
// leaves nothing behind and never fails the store.
func (s *Store) StageShard(id base.ShardID, in io.Reader, progress func(bytes int64), stop <-chan struct{}) (applied base.RaftIndex, fresh bool, err error) {
	r, err := s.newReceiver(id)
	if err != nil {
		return 0, false, err
	}
	defer r.release()
	staged, err := r.stage(&frameReader{r: in, progress: progress, stop: stop})
	return staged.Applied, staged.Fresh, err
}

func (s *Store) newReceiver(id base.ShardID) (*ShardReceiver, error) {
	if err := s.BeginRead(); err != nil {
		return nil, err
	}
	sh, err := s.shard(id)
	if err == nil {
		err = errors.Join(sh.regressed, s.Failure())
	}
	if err == nil && !sh.staging.TryLock() {
		err = fmt.Errorf("%w: shard %d", ErrShardStaging, id)
	}
	if err != nil {
		s.EndRead()
		return nil, err
	}
	return &ShardReceiver{s: s, sh: sh, imports: sh.imports.Load()}, nil
}

func (r *ShardReceiver) release() {
	r.sh.staging.Unlock()
	r.s.EndRead()
}

// ReceiveShard returns a ShardReceiver for a local replica. It returns ErrShardStaging while the shard
// has another receiver, or a staged snapshot that Raft is about to install.
func (s *Store) ReceiveShard(id base.ShardID, replica base.ReplicaID) (*ShardReceiver, error) {
	r, err := s.newReceiver(id)
	if err != nil {
		return nil, err
	}
	if err := r.load(replica); err != nil {
		r.release()
		return nil, fmt.Errorf("receiving shard %d: %w", id, err)
	}
	return r, nil
}

// load finds what the replica holds.
func (r *ShardReceiver) load(replica base.ReplicaID) error {
	s, id := r.s, r.sh.id
	intact, err := r.loadInstalled()
	if err != nil {
		return err
	}
	// Raft discards a replica's log when it accepts a snapshot, even entries that are being applied.
	err = s.eachStaged(func(_ string, of base.ShardID, applied base.RaftIndex, finished bool) error {
		if of != id || !finished {
			return nil
		}
		if pending, err := s.wantsStaged(id, applied); err != nil || !pending {
			return err
		}
		return fmt.Errorf("%w: snapshot at index %d is not installed yet", ErrShardStaging, applied)
	})
	if err != nil {
		return err
	}
	r.segments, err = s.readSegments(id)
	if err != nil {
		return err
	}
	wanted, err := r.segments.wanted(r.sh)
	if err != nil {
		return err
	}
	if !wanted || r.segments.replica != replica {
		r.segments = s.newSegments(id, replica)
		if err := r.segments.remove(); err != nil {
			return err
		}
	}
	if err := r.segments.dropUnreadable(); err != nil {
		return err
	}
	r.held.applied = max(r.held.applied, r.segments.applied)
	for p, list := range r.segments.live {
		if h := list[len(list)-1].holding; intact || h.installed == 0 {
			r.held.partitions[p] = h
		}
	}
	return s.SyncApplied() // a crash must not shorten the installed prefixes
}

// loadInstalled adds the installed partitions to r.held, unless they are corrupt or incomplete.
func (r *ShardReceiver) loadInstalled() (intact bool, err error) {
	r.held = holdings{partitions: make(map[base.PartitionID]holding)}
	v, err := r.s.View(r.sh.id)
	if errors.Is(err, storetype.ErrShardImporting) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	r.held.applied = v.applied
	err = v.read(func() error {
		members, err := r.s.members(v.snapshot, r.sh.id)
		for i := 0; i < len(members) && err == nil; i++ {
			err = r.addInstalled(v, members[i])
		}
		return err
	})
	damaged := r.s.KnownCorrupt(r.sh.id) // includes corruption that was just found
	if damaged {
		clear(r.held.partitions)
		err = nil
	}
	return !damaged, errors.Join(err, v.Close())
}

func (r *ShardReceiver) addInstalled(v *View, id base.PartitionID) (err error) {
	p, err := v.partition(id)
	if err != nil {
		return err
	}
	it, err := v.snapshot.NewIter(p.bounds(keys.KindIndex, 0, p.HighWatermark()))
	if err != nil {
		return r.s.ReadError("the index", err)
	}
	defer func() { err = errors.Join(err, r.s.ReadError("the index", it.Close())) }()
	if !it.Last() {
		return nil
	}
	h := noHolding()
	if err := p.decodeIndex(it, &h.last); err != nil {
		return err
	}
	h.at = keys.EntryOffset(it.Key())
	h.last.ImplyPosition(h.at)
	h.installed, h.installedPosition, h.rows.to = h.end(), h.last.Position, p.LastStable()
	r.held.partitions[id] = h
	return nil
}

// Held returns a description of what the replica has of the shard, for SendShard, and the size of the
// streams of its segments.
func (r *ShardReceiver) Held() (held []byte, segmentBytes int64) {
	for _, x := range r.segments.sorted() {
		segmentBytes += x.streamBytes
	}
	return r.held.encode(), segmentBytes
}

// Stage is like StageShard for a stream of a ShardSender. It also returns ErrShardImporting if the
// shard's partitions were replaced or removed since ReceiveShard. After an error, only Close may be
// called.
func (r *ShardReceiver) Stage(in io.Reader, stop <-chan struct{}) (Staged, error) {
	return r.stage(&frameReader{r: in, stop: stop, resumes: true})
}

func (r *ShardReceiver) stage(f *frameReader) (Staged, error) {
	g := &stager{r: r, s: r.s, f: f}
	if err := g.run(); err != nil {
		return Staged{}, fmt.Errorf("staging shard %d: %w", r.sh.id, err)
	}
	return Staged{Snapshot: !g.isSegment, Applied: g.rec.applied, Fresh: g.fresh}, nil
}

// checkHeld returns an error if r.held may no longer describe the shard.
func (r *ShardReceiver) checkHeld() error {
	if r.segments != nil && r.sh.imports.Load() != r.imports {
		return storetype.ErrShardImporting
	}
	return nil
}

// Close releases the shard for other receivers. It must be called once.
func (r *ShardReceiver) Close() error {
	defer r.s.EndRead()
	err := r.segments.close()
	r.sh.staging.Unlock()
	if r.checkHeld() != nil {
		r.s.sweepSegments() // the sweep that followed the change skipped this shard
	}
	return err
}
