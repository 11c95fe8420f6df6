package fetch

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// remoteWait is how long an empty fetch waits on the remote node.
	remoteWait = 500 * time.Millisecond
	// remoteFetchesMax is how many fetches from a source are in flight at a time. Further
	// readers join the oldest fetch that can take them, or wait for one to end.
	remoteFetchesMax = 4
	// remotePartitionsMax bounds the partitions in a fetch. remoteFetchBytes bounds its response,
	// unless the first batch is larger.
	remotePartitionsMax = 10_000
	remoteFetchBytes    = 8 << 20
	// remoteAheadBytes bounds prefetched, unread data. The oldest is dropped, and fetched again on
	// demand.
	remoteAheadBytes = 64 << 20
	// remoteChecksMax bounds the concurrent out-of-range checks of one fetch.
	remoteChecksMax = 16
)

// Fetcher fetches partitions without a local replica for this node's Consumers. Concurrent
// reads from one node are combined into one long-polling request. Each reader requests one chunk at
// a time, from its next offset.
type Fetcher struct {
	core    *core.Core
	tasks   core.Tasks
	wake    chan struct{} // capacity 1; a read was queued or a fetch ended
	readers sync.Map      // the set of open readers

	mu      sync.Mutex
	wanting []*reader // readers without a fetch in flight, oldest first
	flights map[source][]*flight
	ahead   []*reader // readers with an unread chunk, oldest first
	bytes   int       // total size of those chunks
}

// fetchState is the per-reader state of Fetcher. Its fields are guarded by Fetcher.mu.
type fetchState struct {
	at     base.Offset // requested offset, and start of the chunk
	flight *flight     // the fetch in flight, or nil
	queued bool        // in Fetcher.wanting

	has     bool // a chunk or an error is ready
	batches [][]byte
	aborted []storetype.AbortedTransaction
	bytes   int
	skip    base.Offset // next offset if there are no batches
	err     error
	// tombstonesFrom is that of the replica that sent the chunk, or the maximum offset if unknown.
	tombstonesFrom base.Offset
	compactedTo    base.Offset // of the same replica, or 0 if unknown
	logStart       base.Offset // in the last response

	leaderOnly bool // a node lacked the offset or did not respond
	alone      bool // starved in a shared fetch, so fetch separately
	notBefore  time.Time
	pause      time.Duration // current backoff

	holes []base.NodeID // the other nodes that cannot read the batch at the offset
	tries int           // counts failures, to try each node that may have that batch
}

// source is the key by which readers share a fetch.
type source struct {
	node      base.NodeID
	committed bool // reader.committed
}

// flight is one Fetch request. A request names a partition only once, so readers of the same
// partition share a flight only if they want the same offset.
type flight struct {
	source
	readers []*reader
	parts   []peer.FetchPartition
	index   map[*core.Partition]int // into parts
	cancel  context.CancelFunc
	joined  bool // canceled, to be resent merged or to another node

	tombstones tombstonesReply // see askTombstones
}

// accepts reports whether the request can serve r too.
func (f *flight) accepts(r *reader) bool {
	if i, ok := f.index[r.part]; ok {
		return f.parts[i].Offset == r.remote.at
	}
	return len(f.parts) < remotePartitionsMax
}

// acceptsAll reports whether the two requests can be merged.
func (f *flight) acceptsAll(other *flight) bool {
	return len(f.parts)+len(other.parts) <= remotePartitionsMax &&
		!slices.ContainsFunc(other.readers, func(r *reader) bool { return !f.accepts(r) })
}

// add adds a reader that the request accepts.
func (f *flight) add(r *reader) {
	f.readers = append(f.readers, r)
	if i, ok := f.index[r.part]; ok {
		f.parts[i].MaxBytes = max(f.parts[i].MaxBytes, r.maxBytes)
		return
	}
	f.index[r.part] = len(f.parts)
	f.parts = append(f.parts, peer.FetchPartition{PartitionRef: r.part.Ref(), Offset: r.remote.at, LeaderEpoch: -1, MaxBytes: r.maxBytes})
}

// New returns a Fetcher, and registers the call that it serves.
func New(c *core.Core) *Fetcher {
	x := &Fetcher{core: c, wake: make(chan struct{}, 1), flights: make(map[source][]*flight)}
	c.Handle(rpc.KindTombstones, rpc.ToMembersOnceServing, rpc.JSONHandler(x.serveTombstones))
	return x
}

// Start starts sending fetches.
func (x *Fetcher) Start() { x.tasks.Go(x.run) }

// Wait waits for the goroutines of x, which end once the core is canceled.
func (x *Fetcher) Wait() { x.tasks.Wait() }

func (x *Fetcher) kick() { base.Signal(x.wake) }

// want reports whether a result is ready for r at an offset, and schedules a fetch if not.
func (x *Fetcher) want(r *reader, at base.Offset) (has bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := &r.remote
	if s.at == at {
		if s.has {
			return true
		}
		if s.queued || s.flight != nil {
			return false
		}
	}
	x.wantLocked(r, at)
	return false
}

// wantLocked discards r's chunk or pending fetch, and schedules a fetch at an offset.
func (x *Fetcher) wantLocked(r *reader, at base.Offset) {
	x.dropLocked(r)
	s := &r.remote
	if s.at != at {
		s.leaderOnly, s.alone, s.pause, s.notBefore, s.holes = false, false, 0, time.Time{}, nil
	}
	s.at, s.flight = at, nil // the response for the old offset will be ignored
	x.queueLocked(r)
}

func (x *Fetcher) queueLocked(r *reader) {
	if !r.remote.queued {
		r.remote.queued = true
		x.wanting = append(x.wanting, r)
	}
	x.kick()
}

// dropLocked discards r's chunk.
func (x *Fetcher) dropLocked(r *reader) {
	s := &r.remote
	if !s.has {
		return
	}
	if i := slices.Index(x.ahead, r); i >= 0 {
		x.ahead = slices.Delete(x.ahead, i, i+1)
		x.bytes -= s.bytes
	}
	s.has, s.batches, s.aborted, s.bytes, s.skip, s.err = false, nil, nil, 0, 0, nil
}

// forget stops fetching for r.
func (x *Fetcher) forget(r *reader) {
	x.mu.Lock()
	defer x.mu.Unlock()
	s := &r.remote
	if !s.has && !s.queued && s.flight == nil {
		return
	}
	x.dropLocked(r)
	if s.queued {
		i := slices.Index(x.wanting, r)
		x.wanting = slices.Delete(x.wanting, i, i+1)
	}
	r.remote = fetchState{at: -1}
}

// take returns r's chunk in f and prefetches the next.
func (x *Fetcher) take(r *reader, f *storetype.Fetch, from base.Offset) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	f.Batches, f.Bytes, f.Aborted = f.Batches[:0], 0, nil
	f.HighWatermark, f.LastStable, f.LogStart = from, from, r.part.LogStart()
	s := &r.remote
	if !s.has || s.at != from { // the chunk was evicted
		return nil
	}
	r.tombstonesFrom.Store(int64(s.tombstonesFrom))
	r.compactedTo.Store(int64(s.compactedTo))
	if err := s.err; err != nil {
		x.dropLocked(r)
		return err
	}
	if len(s.batches) == 0 {
		f.HighWatermark, f.LastStable = s.skip, s.skip
		x.dropLocked(r)
		return nil
	}
	f.Batches, f.Bytes, f.Aborted = append(f.Batches, s.batches...), s.bytes, s.aborted
	last := s.batches[len(s.batches)-1]
	x.dropLocked(r)
	if h, err := recordbatch.ParseHeader(last); err == nil && h.NextOffset() > from {
		x.wantLocked(r, h.NextOffset())
	}
	return nil
}

// run sends fetches until the node closes.
func (x *Fetcher) run() {
	timer := x.core.Clock.NewTimer(time.Hour)
	defer timer.Stop()
	changed := x.core.Leaders.Next() // kept until it is handled, because select may prefer another case
	judged, failing := x.core.Eligibility.Next(), x.core.Failing.Done()
	for {
		if next := x.dispatch(); next > 0 {
			timer.Reset(next)
		}
		select {
		case <-x.wake:
		case <-changed:
			changed = x.core.Leaders.Next()
			x.leadersChanged()
			if !x.core.May(x.core.Self, eligibility.ServeReads) {
				x.wakeReaders()
			}
		case <-judged:
			judged = x.core.Eligibility.Next()
			x.wakeReaders()
		case <-failing:
			failing = nil
			x.wakeReaders()
		case <-timer.C():
		case <-x.core.Ctx.Done():
			return
		}
	}
}

// bypasses reports whether to read from another node although there may be a local replica. A leader whose disk
// hangs does not learn that it has been replaced.
func (x *Fetcher) bypasses(p *core.Partition) bool {
	c := x.core
	return (p.Bypassed() || !c.May(c.Self, eligibility.TrustItsMetadata)) && x.nearest(p, true) != 0
}

// wakeReaders has all readers choose their replica again.
func (x *Fetcher) wakeReaders() {
	for r := range x.readers.Range {
		r.(*reader).wakeConsumer()
	}
}

// leadersChanged cancels fetches from nodes that are no longer the right source, and clears all
// backoffs.
func (x *Fetcher) leadersChanged() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, r := range x.wanting {
		r.remote.notBefore = time.Time{}
	}
	for from, flights := range x.flights {
		for _, f := range flights {
			if slices.ContainsFunc(f.readers, func(r *reader) bool {
				return r.remote.flight == f && x.nodeForLocked(r) != from.node
			}) {
				f.joined = true
				f.cancel()
			}
		}
	}
}

// dispatch sends the queued reads. It returns the time until the next backoff expires, or 0 if
// there is none.
func (x *Fetcher) dispatch() (next time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.core.Clock.Now()
	var planned []*flight
	shared := make(map[source][]*flight) // planned fetches that accept more readers
	later := func(r *reader) {
		if left := r.remote.notBefore.Sub(now); left > 0 && (next == 0 || left < next) {
			next = left
		}
	}
	for _, r := range x.wanting {
		if r.remote.notBefore.After(now) {
			later(r)
			continue
		}
		node := x.nodeForLocked(r)
		if node == 0 && r.isAtHoleLocked() {
			x.giveUpLocked(r)
			continue
		}
		if node == 0 {
			r.remote.fail(now)
			later(r)
			continue
		}
		from := source{node, r.committed}
		alone := r.remote.alone && len(x.flights[from]) < remoteFetchesMax
		if i := slices.IndexFunc(shared[from], func(f *flight) bool { return f.accepts(r) }); i >= 0 && !alone {
			shared[from][i].add(r)
			continue
		}
		f := &flight{source: from, index: make(map[*core.Partition]int)}
		f.add(r)
		planned = append(planned, f)
		if !alone {
			shared[from] = append(shared[from], f)
		}
	}
	for _, f := range planned {
		flights := x.flights[f.source]
		if len(flights) < remoteFetchesMax {
			x.sendLocked(f)
			continue
		}
		// Cancel a fetch only to merge with it. Otherwise readers at different offsets would keep
		// cancelling each other before any response arrives.
		if i := slices.IndexFunc(flights, func(sent *flight) bool { return sent.joined || sent.acceptsAll(f) }); i >= 0 {
			flights[i].joined = true
			flights[i].cancel()
		}
	}
	x.wanting = slices.DeleteFunc(x.wanting, func(r *reader) bool { return !r.remote.queued })
	return next
}

// fail delays the reader's next attempt with exponential backoff.
func (s *fetchState) fail(now time.Time) {
	s.pause = base.NextDelay(s.pause, base.LeaderBackoffMin, base.LeaderBackoffMax)
	s.notBefore = now.Add(s.pause)
	s.tries++
}

func (x *Fetcher) sendLocked(f *flight) {
	for _, r := range f.readers {
		r.remote.queued, r.remote.flight = false, f
	}
	x.flights[f.source] = append(x.flights[f.source], f)
	ctx, cancel := context.WithTimeout(x.core.Ctx, remoteWait+core.RemoteTimeout)
	f.cancel = cancel
	x.tasks.Go(func() {
		defer cancel()
		x.runFetch(ctx, f)
	})
}

// runFetch sends a fetch and delivers its results.
func (x *Fetcher) runFetch(ctx context.Context, f *flight) {
	req := peer.FetchRequest{MaxWait: remoteWait, MinBytes: 1, MaxBytes: remoteFetchBytes, ReadCommitted: f.committed, Partitions: f.parts} // no rack, or leaders would redirect the fetch
	got, err := x.core.Peers.Fetch(ctx, f.node, req)
	if err == nil {
		f.tombstones, err = x.askTombstones(f, got)
	}
	var checks errgroup.Group
	checks.SetLimit(remoteChecksMax)
	for _, r := range x.handleResponse(f, got, err) {
		checks.Go(func() error {
			x.verify(f, r)
			return nil
		})
	}
	_ = checks.Wait() // never fails
}

// handleResponse delivers a fetch's results. It returns the readers whose offsets were reported out
// of range, which the leader must confirm.
func (x *Fetcher) handleResponse(f *flight, got []peer.Fetched, err error) (outOfRange []*reader) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.flights[f.source] = slices.DeleteFunc(x.flights[f.source], func(other *flight) bool { return other == f })
	defer x.kick()
	total := 0
	for i := range got {
		for _, b := range got[i].Batches {
			total += len(b)
		}
	}
	now := x.core.Clock.Now()
	for _, r := range f.readers {
		s := &r.remote
		if s.flight != f { // the reader has moved on
			continue
		}
		if err != nil {
			s.flight = nil
			if !f.joined {
				x.rejectedLocked(r, f.node, err)
				s.leaderOnly = !s.leaderOnly
				s.fail(now)
			}
			x.queueLocked(r)
			continue
		}
		one := &got[f.index[r.part]]
		s.compactedTo = f.tombstones.CompactedTo[r.part.ID()]
		s.tombstonesFrom = math.MaxInt64
		if from, ok := f.tombstones.From[r.part.ID()]; ok {
			s.tombstonesFrom = from
		}
		if one.Err == nil || errors.Is(one.Err, kerr.OffsetOutOfRange) {
			r.part.Learn(one.LogStart, one.HighWatermark)
		}
		if one.LogStart > s.logStart { // a trim wakes the readers of a local replica too
			s.logStart = one.LogStart
			r.wakeConsumer()
		}
		end := one.HighWatermark
		if f.committed {
			end = one.LastStable
		}
		switch {
		case errors.Is(one.Err, kerr.OffsetOutOfRange):
			outOfRange = append(outOfRange, r) // s.flight stays set until verify
			continue
		case one.Err != nil && len(one.Batches) == 0:
			x.failedLocked(r, f.node, one.Err, now)
		case len(one.Batches) > 0:
			s.aborted = abortedIn(one)
			x.keepLocked(r, slices.Clone(one.Batches), total)
		case end > s.at && total == 0:
			s.flight = nil
			s.has, s.skip = true, end // compaction removed the whole range
			r.wakeConsumer()
		default:
			s.flight, s.pause = nil, 0
			s.alone = end > s.at // the response had no space for this partition
			x.queueLocked(r)
		}
	}
	return outOfRange
}

// abortedIn returns the aborted transactions in a fetch response. Each ends at its producer's next
// abort marker, or after the last batch.
func abortedIn(f *peer.Fetched) (list []storetype.AbortedTransaction) {
	if len(f.Aborted) == 0 {
		return nil
	}
	open := make(map[int64][]base.Offset) // first offsets by producer, ascending
	for _, a := range f.Aborted {
		open[a.ProducerID] = append(open[a.ProducerID], a.First)
	}
	for _, firsts := range open {
		slices.Sort(firsts)
	}
	for _, b := range f.Batches {
		h, err := recordbatch.ParseHeader(b)
		if err != nil {
			break // the reader will get the error
		}
		firsts := open[h.ProducerID]
		if !h.IsControl() || len(firsts) == 0 || firsts[0] > h.BaseOffset {
			continue
		}
		if m, err := recordbatch.ParseMarker(b); err == nil && !m.Commit {
			list = append(list, storetype.AbortedTransaction{ProducerID: h.ProducerID, First: firsts[0], Marker: h.BaseOffset})
			open[h.ProducerID] = firsts[1:]
		}
	}
	for producer, firsts := range open {
		if len(firsts) > 0 {
			list = append(list, storetype.AbortedTransaction{ProducerID: producer, First: firsts[0], Marker: math.MaxInt64})
		}
	}
	return list
}

// failedLocked handles a partition-level error.
func (x *Fetcher) failedLocked(r *reader, node base.NodeID, err error, now time.Time) {
	s := &r.remote
	s.flight = nil
	if errors.Is(err, kerr.CorruptMessage) {
		s.holes = append(s.holes, node)
		x.queueLocked(r)
		return
	}
	if engine.IsRetriable(err) {
		x.rejectedLocked(r, node, err)
		s.leaderOnly = !s.leaderOnly
		s.fail(now)
		x.queueLocked(r)
		return
	}
	s.has = true
	s.err = &engine.LeaderError{Topic: r.part.Topic.Name, Partition: r.part.Number, Rule: "could not be read from another node", Err: err}
	r.wakeConsumer()
}

// rejectedLocked updates the leader table from a node's error, if that node is the known leader.
func (x *Fetcher) rejectedLocked(r *reader, node base.NodeID, err error) {
	if at := r.part.Leader(); at.Node == node {
		x.core.NoteLeaderError(at, err)
	}
}

// keepLocked holds batches until they are read.
func (x *Fetcher) keepLocked(r *reader, batches [][]byte, total int) {
	s := &r.remote
	s.flight, s.leaderOnly, s.alone, s.pause = nil, false, false, 0
	s.has, s.batches = true, batches
	for _, b := range batches {
		s.bytes += len(b)
	}
	if s.bytes < total/4 { // copy, or the batches would pin the whole response
		for i, b := range batches {
			batches[i] = slices.Clone(b)
		}
	}
	x.ahead = append(x.ahead, r)
	x.bytes += s.bytes
	for x.bytes > x.core.Store.Memory().Scale(remoteAheadBytes) && x.ahead[0] != r {
		x.dropLocked(x.ahead[0])
	}
	r.wakeConsumer()
}

// verify asks the leader whether an offset is out of range. A follower may lag, and a newly elected
// leader may not have applied everything yet.
func (x *Fetcher) verify(f *flight, r *reader) {
	ctx, cancel := context.WithTimeout(x.core.Ctx, core.RemoteTimeout)
	defer cancel()
	low, end, err := r.part.LeaderBounds(ctx)
	x.mu.Lock()
	defer x.mu.Unlock()
	s := &r.remote
	if s.flight != f {
		return
	}
	at := s.at
	s.flight = nil
	if err == nil && (at < low || at > end) {
		s.has = true
		s.err = &storetype.OffsetOutOfRangeError{Partition: r.part.ID(), Offset: at, LogStart: low, HighWatermark: end}
		r.wakeConsumer()
		return
	}
	s.leaderOnly = true
	s.fail(x.core.Clock.Now())
	x.queueLocked(r)
}

// nearest returns the node to read a remote partition from: a replica in this node's rack unless
// leaderOnly, else the leader, else any live replica, else 0.
func (x *Fetcher) nearest(p *core.Partition, leaderOnly bool) base.NodeID {
	img := x.core.Machine.Image()
	s := img.Shard(p.Shard)
	if s == nil {
		return 0
	}
	leader := p.Leader().Node
	if leader == x.core.Self {
		leader = 0
	}
	if leaderOnly && leader != 0 {
		return leader
	}
	var any base.NodeID
	for _, rep := range s.Replicas {
		b := img.Broker(rep.Node)
		if rep.Node == x.core.Self || b == nil || !b.Live() || !rep.State.Stays() {
			continue
		}
		if x.core.Config.Rack != "" && b.Rack == x.core.Config.Rack && x.core.May(rep.Node, eligibility.ServeReads) {
			return rep.Node
		}
		any = rep.Node
	}
	if leader != 0 {
		return leader
	}
	return any
}
