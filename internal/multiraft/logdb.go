package multiraft

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// logDB implements dragonboat's ILogDB on the store, for all shards of a node. It is safe for
// concurrent use; the step workers call SaveRaftState concurrently for disjoint shards.
//
// dragonboat cannot continue without its log and panics on most errors. An error therefore fails
// the node. Where the panic could not be recovered, the call blocks until the node is closed and
// then reports success, which is safe because a failed node sends nothing.
type logDB struct {
	store *store.Store
	fault *fault
	pacer *pacer // if not nil, sees the saves
	dir   string // dragonboat's directory, with a trailing separator

	removals removals
	durable  durableEnds

	mu     sync.Mutex
	states map[raftio.NodeInfo]pb.State // last saved state
	ends   map[raftio.NodeInfo]logEnd   // last entry of each log
	kinds  map[base.ShardID]shardKind   // of every started shard
	// replays holds the applied index at startup of each data replica that has not campaigned since.
	replays map[raftio.NodeInfo]uint64
}

// shardKind identifies the command set of a shard's Raft log. The bytes alone are ambiguous: a
// MetaMachine numbers its commands freely, so one of them could parse as an append.
type shardKind uint8

const (
	// partitionShard carries this package's commands. The batch of an append is stored with its
	// partition, not in the log.
	partitionShard shardKind = 1
	// machineShard carries the commands of a MetaMachine, which are stored in the log verbatim.
	machineShard shardKind = 2
)

var _ raftio.ILogDB = (*logDB)(nil)

// logDBFactory supplies the logDB to dragonboat.
type logDBFactory struct{ l *logDB }

var _ config.LogDBFactory = logDBFactory{}

const logDBName = "leat"

func (f logDBFactory) Name() string { return logDBName }

func (f logDBFactory) Create(config.NodeHostConfig, config.LogDBCallback, []string, []string) (raftio.ILogDB, error) {
	return f.l, nil
}

func newLogDB(s *store.Store, f *fault, dir string) *logDB {
	return &logDB{
		store: s, fault: f, dir: dir,
		durable: durableEnds{fault: f, last: make(map[raftio.NodeInfo]uint64)},
		states:  make(map[raftio.NodeInfo]pb.State),
		ends:    make(map[raftio.NodeInfo]logEnd),
		kinds:   make(map[base.ShardID]shardKind),
		replays: make(map[raftio.NodeInfo]uint64),
	}
}

// begin registers a shard's kind. It must be called before the replica starts, so that the kind is
// known whenever dragonboat accesses the log.
func (l *logDB) begin(shard base.ShardID, kind shardKind) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if was, ok := l.kinds[shard]; ok && was != kind {
		return errors.New("shard id is in use by a shard of another kind")
	}
	l.kinds[shard] = kind
	return nil
}

func (l *logDB) kind(shard uint64) (shardKind, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if kind, ok := l.kinds[base.ShardID(shard)]; ok {
		return kind, nil
	}
	return 0, fmt.Errorf("shard %d was not started, so its kind is unknown", shard)
}

// Name returns the name that dragonboat checks against the one recorded in its directory.
func (l *logDB) Name() string { return logDBName }

// Close leaves the store open, because the Node does not own it.
func (l *logDB) Close() error { return nil }

// BinaryFormat returns the format version of dragonboat's own files.
func (l *logDB) BinaryFormat() uint32 { return raftio.PlainLogDBBinVersion }

func (l *logDB) ListNodeInfo() ([]raftio.NodeInfo, error) {
	replicas, err := l.store.Replicas()
	if err != nil {
		return nil, err
	}
	out := make([]raftio.NodeInfo, len(replicas))
	for i, r := range replicas {
		out[i] = raftio.GetNodeInfo(uint64(r.Shard), uint64(r.Replica))
	}
	return out, nil
}

func (l *logDB) SaveBootstrapInfo(shard, replica uint64, b pb.Bootstrap) error {
	v, err := b.Marshal()
	if err == nil {
		err = l.store.SetBootstrap(base.ShardID(shard), base.ReplicaID(replica), v)
	}
	return l.failAndReturn("write bootstrap record", shard, err)
}

func (l *logDB) GetBootstrapInfo(shard, replica uint64) (pb.Bootstrap, error) {
	var b pb.Bootstrap
	v, ok, err := l.store.Bootstrap(base.ShardID(shard), base.ReplicaID(replica))
	if err == nil && !ok {
		return b, raftio.ErrNoBootstrapInfo
	}
	if err == nil {
		err = b.Unmarshal(v)
	}
	return b, l.failAndReturn("read bootstrap record", shard, err)
}

// failAndReturn fails the node on an error and returns the error. It is for code that runs within a
// call to a Node method, where dragonboat's panic is recovered.
func (l *logDB) failAndReturn(what string, shard uint64, err error) error {
	if err != nil {
		err = fmt.Errorf("shard %d: %s: %w", shard, what, err)
		l.fault.fail(err)
	}
	return err
}

// failAndWait fails the node on an error and blocks until the node is closing. It always returns
// nil.
func (l *logDB) failAndWait(what string, shard uint64, err error) error {
	if err == nil {
		return nil
	}
	l.fault.fail(fmt.Errorf("shard %d: %s: %w", shard, what, err))
	l.fault.wait()
	return nil
}

// saveScratch holds the buffers of one SaveRaftState call.
type saveScratch struct {
	updates []store.LogUpdate
	entries []store.LogEntry
	heads   []byte
}

var errOverflow = errors.New("too many entries in one write")

func (l *logDB) SaveRaftState(updates []pb.Update, worker uint64) error {
	if l.fault.err() != nil {
		l.fault.wait()
		return nil
	}
	dropOwnVotes(updates)
	if l.pacer != nil {
		l.pacer.breakTies(updates)
	}
	s, err := l.collect(updates)
	if err == nil && len(s.updates) > 0 {
		if l.pacer != nil {
			l.pacer.beginSave(worker, updates)
			defer l.pacer.endSave(worker)
		}
		if err = l.store.SaveLog(s.updates); err == nil {
			l.removals.saved(updates)
			l.durable.saved(updates)
		}
	}
	var shard uint64
	if len(updates) > 0 {
		shard = updates[0].ShardID
	}
	return l.failAndWait("write Raft log", shard, err)
}

// collect converts dragonboat's updates into store updates. The payloads alias the entries.
func (l *logDB) collect(updates []pb.Update) (*saveScratch, error) {
	var entries, bytes int
	for i := range updates {
		for j := range updates[i].EntriesToSave {
			// Enough for an append; longer commands grow the buffer.
			bytes += logHeadMax + min(len(updates[i].EntriesToSave[j].Cmd), 1+appendHeaderBytes)
		}
		entries += len(updates[i].EntriesToSave)
	}
	if entries > math.MaxInt32 {
		return nil, errOverflow
	}
	s := &saveScratch{
		updates: make([]store.LogUpdate, 0, len(updates)),
		entries: make([]store.LogEntry, 0, entries),
		heads:   make([]byte, 0, bytes),
	}
	for i := range updates {
		u := &updates[i]
		out := store.LogUpdate{
			Shard:   base.ShardID(u.ShardID),
			Replica: base.ReplicaID(u.ReplicaID),
			Sync:    len(u.EntriesToSave) > 0,
		}
		if err := l.removals.note(u.ShardID, u.EntriesToSave, true); err != nil {
			return nil, err
		}
		if !pb.IsEmptyState(u.State) {
			if changed, voted := l.recordState(u); changed {
				out.State = encodeRaftState(u.State)
				// A new term or vote must be durable before a peer sees it, or the replica could vote twice after a
				// crash. A new commit index needs no fsync, unless it commits the removal of a replica; see removals.
				_, removes := l.removals.committed(u.ShardID, u.Commit)
				out.Sync = out.Sync || voted || removes
			}
		}
		// A snapshot in an update has come from the leader, and replaces the log. Local ones arrive in SaveSnapshots.
		if !pb.IsEmptySnapshot(u.Snapshot) {
			meta, err := l.encodeSnapshot(u.Snapshot)
			if err != nil {
				return nil, err
			}
			out.Snapshot, out.SnapshotIndex = meta, base.RaftIndex(u.Snapshot.Index)
			out.SnapshotInstalled, out.Sync = true, true
		}
		if len(u.EntriesToSave) > 0 {
			kind, err := l.kind(u.ShardID)
			if err != nil {
				return nil, err
			}
			first := len(s.entries)
			for j := range u.EntriesToSave {
				if err := s.add(kind, &u.EntriesToSave[j]); err != nil {
					return nil, err
				}
			}
			out.Entries = s.entries[first:len(s.entries):len(s.entries)]
			l.endsAt(u.ShardID, u.ReplicaID, &u.EntriesToSave[len(u.EntriesToSave)-1])
		}
		if out.State != nil || out.Snapshot != nil || len(out.Entries) > 0 {
			s.updates = append(s.updates, out)
		}
	}
	return s, nil
}

// recordState records a replica's state and reports whether it changed since the last save, and
// whether its term or vote did. Term and vote must be durable before they are sent to a peer; the
// commit index can be recovered, but see removals.
func (l *logDB) recordState(u *pb.Update) (changed, voted bool) {
	id := raftio.GetNodeInfo(u.ShardID, u.ReplicaID)
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.states[id]
	l.states[id] = u.State
	if u.Term != old.Term && u.Vote == u.ReplicaID {
		delete(l.replays, id)
	}
	return old != u.State, old.Term != u.State.Term || old.Vote != u.State.Vote
}

// logEnd is the last entry of a Raft log. It is cached because dragonboat asks for its term for
// every election message and every potential log line.
type logEnd struct{ index, term uint64 }

// endsAt caches the last saved entry.
func (l *logDB) endsAt(shard, replica uint64, e *pb.Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ends[raftio.GetNodeInfo(shard, replica)] = logEnd{e.Index, e.Term}
}

// endTerm returns the term of the entry at index if that is the cached last entry.
func (l *logDB) endTerm(shard, replica, index uint64) (term uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	end, ok := l.ends[raftio.GetNodeInfo(shard, replica)]
	return end.term, ok && end.index == index
}

// loadEnd caches the last entry of a replica that is about to start. dragonboat asks for its term during the start, under
// the lock of all shards. If that read failed, it would wait for Close, and Close for the lock.
func (l *logDB) loadEnd(shard base.ShardID, replica base.ReplicaID) error {
	first, last, err := l.store.LogBounds(shard, replica)
	var end pb.Entry
	if err == nil && first <= last {
		err = l.store.LogEntries(shard, replica, last, last+1, 0, func(le store.LogEntry) (_ bool, err error) {
			end, err = decodeLogHead(le)
			return false, err
		})
	}
	if err == nil && end.Index > 0 {
		id := raftio.GetNodeInfo(uint64(shard), uint64(replica))
		l.mu.Lock()
		if _, ok := l.ends[id]; !ok { // the replica has run before, or is running
			l.ends[id] = logEnd{end.Index, end.Term}
		}
		l.mu.Unlock()
	}
	return l.failAndReturn("read Raft log", uint64(shard), err)
}

func (s *saveScratch) add(kind shardKind, e *pb.Entry) error {
	out, err := payloadOf(kind, e)
	if err != nil {
		return err
	}
	begin := len(s.heads)
	s.heads = appendLogHead(s.heads, e, len(e.Cmd)-len(out.Payload))
	out.Head = s.heads[begin:len(s.heads):len(s.heads)]
	s.entries = append(s.entries, out)
	return nil
}

// IterateEntries appends the entries in [low, high), up to and including the first entry that takes
// the total size above maxSize. It stops at catchUpBurstBytes, because all shards wait for it.
func (l *logDB) IterateEntries(entries []pb.Entry, size, shard, replica, low, high, maxSize uint64) ([]pb.Entry, uint64, error) {
	termOnly := maxSize == 0 && high == low+1 // how dragonboat asks for a term
	if termOnly {
		if term, ok := l.endTerm(shard, replica, low); ok {
			return append(entries, pb.Entry{Index: low, Term: term}), size, nil
		}
	}
	applied, err := l.replay(shard, replica, low, high)
	entries = append(entries, applied...)
	if err == nil {
		// The store's size limit is not used, because it would omit the entry that exceeds the limit.
		err = l.store.LogEntries(base.ShardID(shard), base.ReplicaID(replica), base.RaftIndex(low)+base.RaftIndex(len(applied)), base.RaftIndex(high), math.MaxUint64,
			func(le store.LogEntry) (bool, error) {
				e, err := decodeLogHead(le)
				if err != nil {
					return false, err
				}
				entries = append(entries, e)
				size += uint64(e.SizeUpperLimit())
				return size <= min(maxSize, catchUpBurstBytes), nil
			})
	}
	if err == nil {
		err = l.removals.note(shard, entries, false)
	}
	// The read has stopped at the limit of a burst, which can be below maxSize. dragonboat takes fewer entries than
	// would fit for a gap in the log, so the reported size says that no more fit.
	if size > catchUpBurstBytes && uint64(len(entries)) < high-low {
		size = max(size, maxSize+1)
	}
	if errors.Is(err, store.ErrLogRange) {
		return entries, size, nil // compacted concurrently; dragonboat falls back to a snapshot
	}
	if err != nil {
		if err = l.failAndWait("read Raft log", shard, err); err == nil {
			// The node is closing, so the placeholders are never used.
			return placeholderEntries(low, high, l.term(shard, replica)), size, nil
		}
	}
	return entries, size, err
}

func (l *logDB) term(shard, replica uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.states[raftio.GetNodeInfo(shard, replica)].Term
}

// placeholderEntries returns empty entries for all of [low, high). dragonboat limits the range to
// what fits in memory, and would mistake a partial result below its size limit for a gap in the
// log.
func placeholderEntries(low, high, term uint64) []pb.Entry {
	entries := make([]pb.Entry, 0, high-low)
	for i := low; i < high; i++ {
		entries = append(entries, pb.Entry{Index: i, Term: term})
	}
	return entries
}

// ReadRaftState returns the Raft state and the range of entries after the given snapshot index.
func (l *logDB) ReadRaftState(shard, replica, snapshot uint64) (raftio.RaftState, error) {
	if err := l.fault.err(); err != nil { // see GetSnapshot
		return raftio.RaftState{}, err
	}
	v, ok, err := l.store.LogState(base.ShardID(shard), base.ReplicaID(replica))
	if err == nil && !ok {
		return raftio.RaftState{}, raftio.ErrNoSavedLog
	}
	var out raftio.RaftState
	if err == nil {
		out.State, err = decodeRaftState(v)
	}
	if err == nil {
		var first, last base.RaftIndex
		first, last, err = l.store.LogBounds(base.ShardID(shard), base.ReplicaID(replica))
		if err == nil && uint64(last) > snapshot {
			if uint64(first) > snapshot+1 {
				err = fmt.Errorf("stored Raft log starts at %d, leaving a gap after the snapshot at %d", first, snapshot)
			}
			out.FirstIndex, out.EntryCount = snapshot+1, uint64(last)-snapshot
		}
	}
	if err != nil {
		return raftio.RaftState{}, l.failAndReturn("read Raft state", shard, err)
	}
	l.mu.Lock()
	l.states[raftio.GetNodeInfo(shard, replica)] = out.State
	l.mu.Unlock()
	// dragonboat applies committed entries before it saves the commit index, so a snapshot of them can be recorded first.
	// It refuses to start from such a state, although all that a snapshot covers is committed.
	out.State.Commit = max(out.State.Commit, snapshot)
	return out, nil
}

func (l *logDB) RemoveEntriesTo(shard, replica, index uint64) error {
	return l.failAndWait("truncate Raft log", shard, l.removeTo(base.ShardID(shard), base.ReplicaID(replica), base.RaftIndex(index)))
}

func (l *logDB) removeTo(shard base.ShardID, replica base.ReplicaID, index base.RaftIndex) error {
	kind, err := l.kind(uint64(shard))
	switch {
	case err != nil:
		return err
	case kind == partitionShard:
		return l.store.RemoveLogTo(shard, replica, index)
	}
	return l.store.DropLogTo(shard, replica, index) // only dragonboat knows the machine's applied index
}

// CompactEntriesTo does nothing; the store reclaims space by itself.
func (l *logDB) CompactEntriesTo(uint64, uint64, uint64) (<-chan struct{}, error) {
	done := make(chan struct{})
	close(done)
	return done, nil
}

// SaveSnapshots records locally created Raft snapshots.
func (l *logDB) SaveSnapshots(updates []pb.Update) error {
	var out []store.LogUpdate
	var shard uint64
	for i := range updates {
		u := &updates[i]
		if pb.IsEmptySnapshot(u.Snapshot) {
			continue
		}
		shard = u.ShardID
		meta, err := l.encodeSnapshot(u.Snapshot)
		if err != nil {
			return err
		}
		out = append(out, store.LogUpdate{
			Shard: base.ShardID(u.ShardID), Replica: base.ReplicaID(u.ReplicaID),
			Snapshot: meta, SnapshotIndex: base.RaftIndex(u.Snapshot.Index), Sync: true,
		})
	}
	if len(out) == 0 {
		return nil
	}
	if l.fault.err() != nil { // the snapshot's files may not be durable
		return statemachine.ErrSnapshotStopped
	}
	if l.failAndReturn("record Raft snapshot", shard, l.store.SaveLog(out)) != nil {
		return statemachine.ErrSnapshotStopped // dragonboat does not panic on this error
	}
	return nil
}

// GetSnapshot returns a replica's latest Raft snapshot.
//
// dragonboat also calls it on its own goroutines, before it shrinks or removes the file of a snapshot, and panics on an
// error or an older snapshot. A failed node therefore reports a snapshot that is newer than all, and has no file. Such a
// node removes no files, and a replica that is starting ends at its next call, which is ReadRaftState.
func (l *logDB) GetSnapshot(shard, replica uint64) (pb.Snapshot, error) {
	v, _, ok, err := l.store.LogSnapshot(base.ShardID(shard), base.ReplicaID(replica))
	var out pb.Snapshot
	if err == nil && ok {
		out, err = l.decodeSnapshot(v)
		out.Dummy = out.Dummy || l.installed(shard, &out)
	}
	if l.failAndReturn("read Raft snapshot record", shard, err) != nil || l.fault.err() != nil {
		return pb.Snapshot{Index: math.MaxInt64, Dummy: true}, nil
	}
	return out, nil
}

// installed reports whether the store has the data of a received snapshot. dragonboat would read and rewrite
// its file at every start, unless it takes the snapshot for a dummy, which has no data.
func (l *logDB) installed(shard uint64, s *pb.Snapshot) bool {
	if kind, err := l.kind(shard); err != nil || kind == machineShard {
		return false
	}
	applied, err := l.store.AppliedIndex(base.ShardID(shard))
	return l.failAndReturn("read applied index", shard, err) == nil && uint64(applied) >= s.OnDiskIndex
}

func (l *logDB) RemoveNodeData(shard, replica uint64) error {
	err := l.store.RemoveReplica(base.ShardID(shard), base.ReplicaID(replica))
	l.mu.Lock()
	delete(l.states, raftio.GetNodeInfo(shard, replica))
	delete(l.replays, raftio.GetNodeInfo(shard, replica))
	l.mu.Unlock()
	return l.failAndReturn("remove replica", shard, err)
}

// ImportSnapshot is unsupported. Only dragonboat's quorum-loss repair tool calls it, and leat does
// not use that tool.
func (l *logDB) ImportSnapshot(pb.Snapshot, uint64) error {
	return errors.New("replication: importing Raft snapshots is not supported")
}

// relativePath marks a path as relative to the node's directory, so that the directory can be
// moved.
const relativePath = "./"

func (l *logDB) encodeSnapshot(s pb.Snapshot) ([]byte, error) {
	if rest, ok := strings.CutPrefix(s.Filepath, l.dir); ok {
		s.Filepath = relativePath + rest
	}
	return s.Marshal()
}

func (l *logDB) decodeSnapshot(b []byte) (pb.Snapshot, error) {
	var s pb.Snapshot
	if err := s.Unmarshal(b); err != nil {
		return s, err
	}
	if rest, ok := strings.CutPrefix(s.Filepath, relativePath); ok {
		s.Filepath = l.dir + rest
	}
	return s, nil
}
