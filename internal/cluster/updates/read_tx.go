package updates

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
)

// A read-only transaction writes nothing to Raft and takes no locks. It looks at each shard twice,
// and starts all second looks after all first ones. Let T be a time in between. Whatever the first
// looks saw was committed before T. A transaction that was committed before T had stored all its
// batches, so a second look finds each of its writes either applied or pending, however late its
// markers are. If the rows that were read are unchanged and have no pending write, they are therefore
// the state at T. With a single shard, one snapshot serves as both looks.

const (
	// probesMax is how often a retry looks, during one turn, for a moment at which its last reads are
	// valid. It then runs the function regardless, which by now may read other rows.
	probesMax = 6
	// readSetBytesMax bounds the read set of one partition. Beyond it, the whole partition counts as read.
	readSetBytesMax    = 256 << 10
	rangeOverheadBytes = 64 // counted for each range, in addition to its keys
)

// readTx is a read-only transaction.
type readTx struct {
	*rows       // the first look of the current attempt
	later *rows // the second look, or nil
	// looks is rows.looks at the time of the second look, which a further first look makes useless.
	looks int
	reads map[*core.Partition]*partitionReads
	// settled is the only row that the previous attempt read, once the transactions that were open
	// at that time have ended.
	settled *partitionReads

	waiter  engine.Waiter
	release func() // ends the turn; nil without one
}

var (
	_ engine.ReadTx        = (*readTx)(nil)
	_ engine.ValidatedRows = (*readTx)(nil)
)

// partitionReads is what an attempt has read in one partition.
type partitionReads struct {
	in     *core.Partition
	local  *store.Partition // the replica that was read; nil for the leader
	newest base.Offset      // the last offset at the first look
	ranges []storetype.KeyRange
	bytes  int
}

// ReadTx implements engine.Committer.
func (cm *Committer) ReadTx(ctx context.Context, w engine.Waiter) engine.ReadTx {
	return &readTx{rows: cm.tables.newRows(ctx, true), waiter: w}
}

// Begin implements engine.ReadTx. A retry expects to read what the previous attempt read.
func (t *readTx) Begin() (engine.Rows, error) {
	last := t.reads
	t.reads, t.settled = make(map[*core.Partition]*partitionReads), nil
	var err error
	if r := singleRow(last); r != nil {
		err = t.settle(r)
	} else if len(last) > 0 {
		err = t.prepare(last)
	}
	if err != nil {
		t.reads = last // for the function's next read
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// settle waits for the transactions that had a pending write to a row when it was read. Only those can
// have committed before this transaction began, so any later read of that row alone is linearizable.
func (t *readTx) settle(r *partitionReads) error {
	for tries := 1; ; tries++ {
		a, err := t.tables.activity(t.ctx, r.in, r, t.rows)
		err = cmp.Or(err, t.reset())
		if err != nil {
			return err
		}
		if a.Pending < 0 || a.Pending > r.newest {
			t.settled = r
			return nil
		}
		if err := t.waiter.AwaitRetry(tries); err != nil {
			return err
		}
	}
}

// prepare takes both looks before the function runs, at a moment at which the reads are valid. A slow
// function then succeeds like a fast one. It delays no writer, unless it reads rows from a leader.
func (t *readTx) prepare(reads map[*core.Partition]*partitionReads) error {
	err := t.probe(reads)
	if err == nil && len(t.rows.newest) > 0 {
		// Rows that come from a leader are read while the function runs, and validated afterwards. A quiet moment now says nothing
		// about that time, so the writers must wait.
		err = storetype.ErrRowChanged
	}
	for tries := 0; errors.Is(err, storetype.ErrRowChanged) && tries < probesMax; tries++ {
		if tries == 0 {
			t.release, err = t.waiter.TakeTurn()
		} else {
			err = t.waiter.AwaitRetry(tries) // for commits that were in flight when the turn began
		}
		if err == nil {
			err = t.probe(reads)
		}
	}
	if errors.Is(err, storetype.ErrRowChanged) {
		t.endTurn()
		return t.reset()
	}
	if len(t.rows.newest) == 0 { // no leader is read, so the snapshots have all the rows
		t.endTurn()
	}
	return err
}

// probe takes new looks, and returns storetype.ErrRowChanged unless the reads would be valid in them.
func (t *readTx) probe(reads map[*core.Partition]*partitionReads) error {
	if err := t.reset(); err != nil {
		return err
	}
	t.rows.pin(reads)
	for _, r := range reads {
		if err := t.look(r); err != nil {
			return err
		}
	}
	return t.check(reads)
}

func (t *readTx) endTurn() {
	if t.release != nil {
		t.release()
		t.release = nil
	}
}

// Validate implements engine.ReadTx.
func (t *readTx) Validate() error {
	// A row that is written all the time would fail every check. Reading it alone needs none once it has settled.
	r := singleRow(t.reads)
	readsSettledRow := r != nil && t.settled != nil && r.in == t.settled.in && bytes.Equal(r.ranges[0].From, t.settled.ranges[0].From)
	if readsSettledRow {
		return nil
	}
	return t.check(t.reads)
}

// confirmRows validates the rows of an update that stores nothing, by reading them again in a read-only
// transaction. It leaves the update undecided if that transaction conflicts.
func (tb *Tables) confirmRows(ctx context.Context, seen engine.Seen) (decided bool, err error) {
	t := &readTx{rows: tb.newRows(ctx, true), reads: make(map[*core.Partition]*partitionReads)}
	defer func() {
		if closeErr := t.Close(); closeErr != nil {
			decided, err = true, closeErr
		}
	}()
	reads := make([]engine.Read, len(seen.Rows))
	for i, read := range seen.Rows {
		reads[i] = engine.RowRead(read.In, read.Key)
	}
	for i, read := range seen.Rows {
		if err := t.Prefetch(reads[i], slices.Values(reads[i+1:])); err != nil {
			return true, err
		}
		row, exists, err := t.Row(read.In, read.Key)
		if err != nil {
			return true, err
		}
		if exists != (read.Offset >= 0) || exists && row.Offset != read.Offset {
			return true, storetype.ErrRowChanged
		}
	}
	err = t.Validate()
	return !errors.Is(err, storetype.ErrRowChanged), err
}

// singleRow returns the reads if they are of one row, and otherwise nil.
func singleRow(reads map[*core.Partition]*partitionReads) *partitionReads {
	for _, r := range reads {
		if len(reads) == 1 && len(r.ranges) == 1 && bytes.Equal(r.ranges[0].To, keyAfter(r.ranges[0].From)) {
			return r
		}
	}
	return nil
}

// keyAfter returns the lowest key above key.
func keyAfter(key []byte) []byte { return append(slices.Clip(key), 0) }

// check returns storetype.ErrRowChanged if a second look finds a change or a pending write among the reads.
func (t *readTx) check(reads map[*core.Partition]*partitionReads) error {
	second := t.rows
	oneLocalSnapshot := len(t.rows.views) <= 1 && len(t.rows.newest) == 0
	if !oneLocalSnapshot {
		// If the function has read a shard that prepare did not expect, the second look came too early.
		if t.later == nil || t.looks != t.rows.looks() {
			if err := t.closeLater(); err != nil {
				return err
			}
			t.later, t.looks = t.tables.newRows(t.ctx, true), t.rows.looks()
		}
		second = t.later
	}
	second.pin(reads) // so that the calls below only read it
	_, err := fanout.Map(slices.Collect(maps.Values(reads)), func(r *partitionReads) (store.RowActivity, error) {
		a, err := t.tables.activity(t.ctx, r.in, r, second)
		if err == nil && (a.Changed || a.Pending >= 0) {
			err = fmt.Errorf("topic %q partition %d: %w", r.in.Topic.Name, r.in.Number, storetype.ErrRowChanged)
		}
		return a, err
	})
	return err
}

// looks counts the shards and remote partitions whose state r has fixed.
func (r *rows) looks() int { return len(r.views) + len(r.newest) }

// pin is viewFor for the partitions that were read.
func (r *rows) pin(reads map[*core.Partition]*partitionReads) {
	r.choose(slices.Collect(maps.Keys(reads)), r.readsLocally)
}

// look takes the first look at a partition.
func (t *readTx) look(r *partitionReads) (err error) {
	r.newest, err = t.rows.Newest(r.in.Handle())
	if err != nil {
		return err
	}
	snapshot, stored := t.viewFor(r.in)
	r.local = nil
	if snapshot != nil {
		r.local = stored
	}
	return nil
}

// note adds a range to the read set. It returns the partition's reads and the index of the range, or -1
// if the whole partition counts as read.
func (t *readTx) note(in engine.Partition, keys storetype.KeyRange) (*partitionReads, int, error) {
	p := core.PartitionOf(in)
	r := t.reads[p]
	if r == nil {
		r = &partitionReads{in: p}
		if err := t.look(r); err != nil {
			return nil, 0, err
		}
		t.reads[p] = r
	}
	r.bytes += rangeOverheadBytes + len(keys.From) + len(keys.To)
	if r.bytes > readSetBytesMax {
		r.ranges = append(r.ranges[:0], storetype.KeyRange{})
		return r, -1, nil
	}
	r.ranges = append(r.ranges, keys)
	return r, len(r.ranges) - 1, nil
}

// Row implements engine.Rows.
func (t *readTx) Row(in engine.Partition, key []byte) (storetype.Row, bool, error) {
	to := keyAfter(key)
	if _, _, err := t.note(in, storetype.KeyRange{From: to[:len(key)], To: to}); err != nil {
		return storetype.Row{}, false, err
	}
	return t.rows.Row(in, key)
}

// Rows implements engine.Rows. If the iteration ends early, only the keys up to its last row count as read.
func (t *readTx) Rows(in engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	return func(yield func(storetype.Row, error) bool) {
		r, i, err := t.note(in, keys)
		if err != nil {
			yield(storetype.Row{}, err)
			return
		}
		var last []byte // the caller may modify the row's key
		for row, err := range t.rows.Rows(in, keys) {
			last = append(last[:0], row.Key...)
			if yield(row, err) {
				continue
			}
			if err == nil && r.bytes <= readSetBytesMax {
				r.ranges[i] = keys.Through(last)
			}
			return
		}
	}
}

// ReadAll implements engine.ValidatedRows.
func (t *readTx) ReadAll(parts []engine.Partition) error {
	for _, in := range parts {
		if _, _, err := t.note(in, storetype.KeyRange{}); err != nil {
			return err
		}
	}
	return nil
}

// Close implements engine.Rows. It ends an attempt.
func (t *readTx) Close() error {
	t.endTurn()
	return t.reset()
}

// End implements engine.ReadTx. Close has released everything.
func (t *readTx) End() {}

func (t *readTx) closeLater() error {
	later := t.later
	t.later = nil
	if later == nil {
		return nil
	}
	return later.Close()
}

// reset discards both looks.
func (t *readTx) reset() error {
	err := errors.Join(t.rows.Close(), t.closeLater())
	t.rows = t.tables.newRows(t.ctx, true)
	return err
}

// activityRequest asks a partition leader for the store.RowActivity of key ranges.
type activityRequest struct {
	partitionRequest
	Ranges [][2][]byte `json:"ranges"` // from and to; null means unbounded
	Since  base.Offset `json:"since"`
}

type activityReply struct {
	Changed bool        `json:"changed"`
	Pending base.Offset `json:"pending"`
}

// activity returns the writes to what was read. It takes them from second if that has the replica that
// was read. Otherwise it asks the leader, because rows that came from there may be newer than second.
func (tb *Tables) activity(ctx context.Context, p *core.Partition, read *partitionReads, second *rows) (a store.RowActivity, err error) {
	if snapshot, stored := second.viewFor(p); snapshot != nil && stored == read.local {
		a, err = snapshot.Activity(stored, read.ranges, read.newest)
		if !core.IsReplicaUnavailable(err) {
			return a, err
		}
	}
	req := activityRequest{partitionRequest: partitionRequest{p.Topic.ID, p.Number}, Since: read.newest}
	for _, k := range read.ranges {
		req.Ranges = append(req.Ranges, [2][]byte{k.From, k.To})
	}
	var reply activityReply
	err = p.AskLeader(ctx, func() (err error) {
		reply, err = tb.activityHere(p, req)
		return err
	}, func(ctx context.Context, node base.NodeID) (err error) {
		reply, err = rpc.Ask[activityReply](ctx, tb.core.Transport, tb.core.RaftAddr(node), rpc.KindActivity, req)
		if err != nil {
			return fmt.Errorf("topic %q partition %d: validating a read-only transaction on node %d: %w", p.Topic.Name, p.Number, node, p.CallError(err))
		}
		return nil
	})
	return store.RowActivity(reply), err
}

// activityHere serves req from the local replica.
func (tb *Tables) activityHere(p *core.Partition, req activityRequest) (_ activityReply, err error) {
	stored := p.Here()
	if stored == nil {
		return activityReply{}, tb.core.NotLeader(p.Shard)
	}
	ranges := make([]storetype.KeyRange, len(req.Ranges))
	for i, k := range req.Ranges {
		ranges[i] = storetype.KeyRange{From: k[0], To: k[1]}
	}
	t := tb.core.Store.RowView()
	a, err := t.Activity(stored, ranges, req.Since)
	return activityReply(a), errors.Join(err, t.Close())
}

func (tb *Tables) serveActivity(ctx context.Context, req activityRequest) (activityReply, error) {
	p, err := tb.ledHere(ctx, req.Topic, req.Partition)
	if err != nil {
		return activityReply{}, err
	}
	reply, err := tb.activityHere(p, req)
	if errors.Is(err, kafkatype.ErrNotLeader) || core.IsReplicaUnavailable(err) && !errors.Is(err, storetype.ErrNoRows) {
		err = &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return reply, err
}
