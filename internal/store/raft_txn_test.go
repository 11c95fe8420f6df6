package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/producers"
	"github.com/leatlog/leat/internal/test/golden"
)

// transact saves and applies a batch that may be transactional.
func (r *replica) transact(p base.PartitionID, x *storetype.Append) (at base.Offset, err error) {
	r.t.Helper()
	i := r.save(p, x)
	r.apply(func(a *Apply) {
		c := r.command(p, i, x)
		c.Transactional, c.Ended, c.NewEpoch = true, x.Ended, x.NewEpoch
		at, _, err = a.Append(c)
	})
	return at, err
}

func (r *replica) mustTransact(p base.PartitionID, x *storetype.Append) base.Offset {
	r.t.Helper()
	at, err := r.transact(p, x)
	require.NoError(r.t, err)
	return at
}

// transactingShard returns a shard whose partition 7 has, by offset: 0 plain, 1 aborted, 2
// committed, 3 open (producer 3), 4 committed, 5 to 7 markers, 8 open (producer 4), 9 plain, and 10
// open without a sequence (producer 6).
func transactingShard(t testing.TB, s *Store) *replica {
	r := newReplica(t, s, 16)
	r.create(7, 8)
	p := r.partition(7)
	r.mustAppend(7, "plain")
	r.mustTransact(7, inTransaction(t, p, 1, 0, 0, keyValue{"a", "aborted", 0}))
	r.mustTransact(7, inTransaction(t, p, 2, 0, 0, keyValue{"b", strings.Repeat("committed", 500), 0}))
	r.mustTransact(7, inTransaction(t, p, 3, 0, 0, keyValue{"c", "open", 0}))
	r.mustTransact(7, inTransaction(t, p, 5, 0, 0, keyValue{"d", "committed", 0}))
	r.mustTransact(7, marker(t, p, 1, 0, aborts))
	r.mustTransact(7, marker(t, p, 2, 0, commits))
	r.mustTransact(7, marker(t, p, 5, 1, recordbatch.Marker{Commit: true, CoordinatorEpoch: 4}))
	r.mustTransact(7, inTransaction(t, p, 4, 0, 0, keyValue{"e", "open", 0}))
	r.mustAppend(7, "plain")
	r.mustTransact(7, inTransaction(t, p, 6, 4, recordbatch.NoSequence, keyValue{"f", "offsets", 0}))
	return r
}

// A replica built from a Raft snapshot has the same open transactions, aborted transactions and
// last markers as the other replicas.
func TestSnapshotWithOpenTransactions(t *testing.T) {
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := transactingShard(t, source)
	stream, want, sum := export(t, source, 16), contentKeys(t, source), hashOf(t, source, 16, nil)
	require.EqualValues(t, streamVersionTransactions, stream[len(streamMagic)], "earlier versions refuse it")

	for _, before := range []func(s *Store){
		func(*Store) {},
		func(s *Store) { // transactions of other producers, at other offsets
			r := newReplica(t, s, 16)
			r.create(7)
			p := r.partition(7)
			r.mustTransact(7, inTransaction(t, p, 9, 0, 0, keyValue{"x", "old", 0}))
			r.mustTransact(7, inTransaction(t, p, 3, 0, 0, keyValue{"x", "old", 0}))
			r.mustTransact(7, marker(t, p, 3, 0, aborts))
		},
	} {
		disk := faultdisk.NewMem()
		s := openMem(t, disk)
		before(s)
		saveLog(t, s, LogUpdate{Shard: 16, Replica: 1, Snapshot: []byte("s"), SnapshotIndex: r.last, SnapshotInstalled: true})
		_, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
		require.NoError(t, err)
		crashed := openMem(t, disk.CrashClone(vfs.CrashCloneCfg{}))
		for _, s := range []*Store{s, crashed} {
			require.Equal(t, want, contentKeys(t, s))
			require.Equal(t, sum, hashOf(t, s, 16, nil))
			require.Equal(t, stream, export(t, s, 16))
			require.EqualValues(t, db.FormatTransactions, s.Format())
			r := newReplica(t, s, 16)
			p := r.partition(7)
			require.NoError(t, p.valid())
			require.NoError(t, p.app.producers.Validate())
			require.Equal(t, base.Offset(3), p.LastStable())
			for producer, want := range map[int64][2]base.Offset{1: {-1, 5}, 2: {-1, 6}, 3: {3, -1}, 4: {8, -1}, 5: {-1, 7}, 6: {10, -1}, 9: {-1, -1}} {
				first, ended := p.Transaction(producer)
				require.Equal(t, want, [2]base.Offset{first, ended}, "producer %d", producer)
			}
			late := inTransaction(t, p, 1, 0, 1, keyValue{"a", "late", 0})
			late.Ended = -1
			_, err := r.transact(7, late)
			require.ErrorIs(t, err, storetype.ErrTransactionEnded)
			_, err = r.transact(7, marker(t, p, 5, 1, recordbatch.Marker{CoordinatorEpoch: 3}))
			require.ErrorIs(t, err, storetype.ErrCoordinatorFenced)
			_, err = r.transact(7, inTransaction(t, p, 6, 3, recordbatch.NoSequence, keyValue{"f", "offsets", 0}))
			require.ErrorIs(t, err, storetype.ErrInvalidProducerEpoch)
			_, _, err = r.append(7, sealed(t, 3, 0, 1, r.now, "plain"))
			require.ErrorIs(t, err, storetype.ErrInvalidTransactionState)
			r.mustTransact(7, inTransaction(t, p, 3, 0, 1, keyValue{"c", "open", 0}))
			require.Equal(t, base.Offset(12), r.mustTransact(7, marker(t, p, 3, 0, aborts)))
			require.Equal(t, base.Offset(8), p.LastStable())
			got, _, err := readCommitted(p, 3, 1<<20)
			require.NoError(t, err)
			require.Equal(t, []keyValue{{"d", "committed", 4}}, got)
		}
	}

	// Dropping the partition removes all its transaction state.
	r.save(0, nil)
	r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
	require.Zero(t, abortedKeys(t, source))
}

// Rolling upgrades require that older versions can read snapshots without transactions.
func TestSnapshotWithoutTransactionsIsBackwardCompatible(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	r := newReplica(t, s, 16)
	r.create(7)
	r.mustAppend(7, "a")
	// A command from before transaction support is non-transactional, whatever its batch header
	// says.
	_, _, err := r.append(7, keyed(t, recordbatch.FinishOptions{ProducerID: 1, Transactional: true}, 5, keyValue{"a", "1", 0}))
	require.NoError(t, err)
	require.Equal(t, base.Offset(2), r.partition(7).LastStable())
	stream := export(t, s, 16)
	require.EqualValues(t, streamVersion, stream[len(streamMagic)])
	require.EqualValues(t, db.FormatRaft, s.Format())

	// A stream of the old version must not contain transactions.
	r.mustTransact(7, inTransaction(t, r.partition(7), 2, 0, 0, keyValue{"a", "1", 0}))
	stream = export(t, s, 16)
	stream[len(streamMagic)] = streamVersion
	_, err = importShard(openMem(t, db.NewMemFS()), 16, bytes.NewReader(stream), nil, nil)
	require.ErrorIs(t, err, storetype.ErrCorrupt)

	// A snapshot staged by an older version can be installed.
	staged := stagedRecord{shard: 16, applied: 5, partitions: []base.PartitionID{7}}
	staged.tables = [len(stagedKinds)]int{1, 1, 0, 1, 0, 1, 1}
	old := staged.encode()
	require.EqualValues(t, stagedVersion, old[0])
	require.Len(t, old, 1+2+stagedKindsV1+2+4)
	staged.transacts = true
	for _, b := range [][]byte{old, staged.encode()} {
		var back stagedRecord
		require.NoError(t, back.decode(b))
		require.Equal(t, b, back.encode())
		require.Equal(t, staged.tables, back.tables)
	}
}

// Every flipped bit is detected, without a panic.
func TestImportWithTransactionsDetectsCorruption(t *testing.T) {
	t.Parallel()
	source := openMem(t, db.NewMemFS())
	r := newReplica(t, source, 16)
	r.create(7)
	r.mustTransact(7, inTransaction(t, r.partition(7), 1, 0, 0, keyValue{"a", "aborted", 0}))
	r.mustTransact(7, marker(t, r.partition(7), 1, 0, aborts))
	stream := export(t, source, 16)
	golden.Hex(t, "shard-stream-transactions", stream)
	s := openMem(t, db.NewMemFS())
	for i := range stream {
		bad := bytes.Clone(stream)
		bad[i] ^= 1 << (i % 8)
		_, err := importShard(s, 16, bytes.NewReader(bad), nil, nil)
		if !errors.Is(err, storetype.ErrCorrupt) && !errors.Is(err, storetype.ErrNewerFormat) && !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("byte %d: %v", i, err)
		}
	}
	_, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
	require.NoError(t, err)
}

// A reader that got batches from memory, and then finds the aborted transactions deleted, must not
// treat their records as committed.
func TestAbortedRecordsStayHiddenDuringPartitionRemoval(t *testing.T) {
	t.Parallel()
	for what, replaced := range map[string]func(r *replica, stream []byte){
		"dropped": func(r *replica, _ []byte) {
			r.save(0, nil)
			r.apply(func(a *Apply) { require.NoError(t, a.DropPartition(7, r.last)) })
		},
		"replaced": func(r *replica, stream []byte) {
			_, err := importShard(r.s, 16, bytes.NewReader(stream), nil, nil)
			require.NoError(t, err)
		},
		"removed": func(r *replica, _ []byte) {
			require.NoError(t, r.s.RemoveReplica(16, 1))
			require.NoError(t, r.s.RemoveShard(16))
		},
	} {
		s := openMem(t, db.NewMemFS())
		r := transactingShard(t, s)
		stream := export(t, s, 16)
		p := r.partition(7)
		f := storetype.Fetch{Committed: true, End: p.LastStable()}
		found, err := p.readTail(&f, 1, 1<<20)
		require.NoError(t, err)
		require.True(t, found)
		same, err := p.tailAborted(&f, 1)
		require.NoError(t, err)
		require.True(t, same, what)
		require.Len(t, f.Aborted, 1)
		replaced(r, stream)
		same, err = p.tailAborted(&f, 1)
		require.NoError(t, err)
		require.False(t, same, what)
		require.Empty(t, f.Batches, what)
	}
}

// Malformed markers are rejected without stopping the replica.
func TestApplyRejectsMalformedMarkers(t *testing.T) {
	t.Parallel()
	r := newReplica(t, openMem(t, db.NewMemFS()), 16)
	r.create(7)
	good := recordbatch.BuildMarker(commits, 1, 0, 5)
	for i := recordbatch.HeaderSize; i < len(good); i++ {
		_, err := r.transact(7, &storetype.Append{Batch: good[:i:i], Header: toAppend(t, good).Header, Ended: -1})
		require.ErrorIs(t, err, recordbatch.ErrInvalidRecord, "%d bytes", i)
	}
	for i := 21; i < len(good); i++ { // after the checksum
		for bit := range 8 {
			bad := bytes.Clone(good)
			bad[i] ^= 1 << bit
			h, err := recordbatch.ParseHeader(bad)
			if err != nil || h.Size() != len(bad) {
				continue // caught by earlier validation
			}
			_, ended := r.partition(7).Transaction(h.ProducerID)
			if _, err := r.transact(7, &storetype.Append{Batch: bad, Header: h, Ended: ended}); err != nil && !errors.As(err, new(*storetype.SequenceError)) && !errors.As(err, new(*storetype.TransactionError)) {
				require.ErrorIs(t, err, recordbatch.ErrInvalidRecord, "bit %d of byte %d", bit, i)
			}
		}
	}
	require.NoError(t, r.partition(7).app.producers.Validate())
}

// Readers see each committed record once and in order, and no aborted record, while the replica
// applies entries, installs Raft snapshots and compacts.
func TestReadCommittedOfAReplica(t *testing.T) {
	t.Parallel()
	const entries, snapshotEvery = 120, 40
	source := openMem(t, db.NewMemFS())
	r := newReplica(t, source, 16)
	r.create(7)
	rnd := rand.New(rand.NewPCG(1, 1))
	var log []*storetype.Append
	streams := map[int][]byte{} // by number of entries covered
	open, want := map[int64][]keyValue{}, []keyValue(nil)
	seq := map[int64]int32{}
	for i := range entries {
		producer := 1 + rnd.Int64N(3)
		if len(open[producer]) == 0 || rnd.IntN(3) > 0 {
			x := keyValue{key: fmt.Sprint("k", i), value: fmt.Sprint("v", i, strings.Repeat("x", rnd.IntN(200)))}
			log = append(log, inTransaction(t, r.partition(7), producer, 0, seq[producer], x))
			x.offset = r.mustTransact(7, log[i])
			open[producer] = append(open[producer], x)
			seq[producer]++
		} else {
			commit := rnd.IntN(2) == 0
			log = append(log, marker(t, r.partition(7), producer, 0, recordbatch.Marker{Commit: commit}))
			r.mustTransact(7, log[i])
			if commit {
				want = append(want, open[producer]...)
			}
			open[producer] = nil
		}
		if i%snapshotEvery == snapshotEvery-1 {
			streams[i+1] = export(t, source, 16)
		}
	}
	stable := r.partition(7).LastStable()
	want = slices.DeleteFunc(want, func(x keyValue) bool { return x.offset >= stable })
	slices.SortFunc(want, func(a, b keyValue) int { return int(a.offset - b.offset) })

	for _, tail := range []int64{1, 1 << 20} {
		s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), TailCacheBytes: tail, MemTableBytes: 64 << 10})
		require.NoError(t, err)
		f := newReplica(t, s, 16)
		f.create(7)
		p := f.partition(7)
		done := make(chan struct{})
		var working sync.WaitGroup
		working.Go(func() {
			now := int64(1)
			repeatUntil(t, done, func() error {
				now++
				if _, err := p.Compact(t.Context(), CompactOptions{Now: now}); !errors.Is(err, storetype.ErrShardImporting) {
					return err
				}
				return nil
			})
		})
		got := make([][]keyValue, 2)
		for i := range got {
			working.Go(func() {
				wake := make(chan struct{}, 1)
				p.Watch(wake)
				defer p.Unwatch(wake)
				for from, over := base.Offset(0), false; ; {
					records, next, err := readCommitted(p, from, 1<<10)
					if err == nil {
						got[i], from = append(got[i], records...), next
					} else if !errors.Is(err, storetype.ErrShardImporting) {
						t.Errorf("reading from %d: %v", from, err)
						return
					}
					p.Transaction(1)
					if over {
						return
					}
					select {
					case <-wake:
					case <-done:
						over = true // one more read
					}
				}
			})
		}
		for i := 0; i < entries; {
			if stream := streams[i+snapshotEvery/2]; stream != nil {
				applied, err := importShard(s, 16, bytes.NewReader(stream), nil, nil)
				require.NoError(t, err)
				i, f.last = i+snapshotEvery/2, applied
				continue
			}
			f.mustTransact(7, log[i])
			if i++; i%10 == 0 {
				require.NoError(t, s.RemoveLogTo(16, 1, f.last))
			}
		}
		close(done)
		working.Wait()
		for i := range got {
			require.Equal(t, want, got[i])
		}
		require.Equal(t, stable, p.LastStable())
		compactedHere := func(base.PartitionID) bool { return true }
		require.Equal(t, hashOf(t, source, 16, compactedHere), hashOf(t, s, 16, compactedHere))
		require.NoError(t, s.Close())
	}
}

// A transaction that is rejected because its producer expired leaves the same state on a running
// replica, a restarted replica, and a replica that had already expired the producer.
func TestProducerExpiryIsEqualOnAllReplicas(t *testing.T) {
	t.Parallel()
	var sums [3][32]byte
	for i := range sums {
		fs := db.NewMemFS()
		s, err := Open(db.Options{Dir: "log", FS: fs})
		require.NoError(t, err)
		r := newReplica(t, s, 16)
		r.create(7)
		p := r.partition(7)
		r.mustTransact(7, inTransaction(t, p, 1, 0, 0, keyValue{"a", "1", 0}))
		r.mustTransact(7, marker(t, p, 1, 0, commits))
		began, late := r.now, inTransaction(t, p, 1, 0, 1, keyValue{"a", "2", 0})
		r.now += producers.ReplicatedExpiration.Milliseconds() + 1
		if i == 2 {
			p.app.producers.Expire(r.now - producers.ReplicatedExpiration.Milliseconds())
		}
		_, err = r.transact(7, late)
		require.ErrorIs(t, err, storetype.ErrTransactionEnded, "the coordinator is asked again")
		_, ended := p.Transaction(1)
		require.Equal(t, base.Offset(-1), ended)
		if i == 1 {
			require.NoError(t, s.Close())
			s, err = Open(db.Options{Dir: "log", FS: fs})
			require.NoError(t, err)
			r = newReplica(t, s, 16)
		}
		r.now = began + 1 // from a leader whose clock is behind
		late.Ended = -1
		require.Equal(t, base.Offset(2), r.mustTransact(7, late))
		sums[i] = hashOf(t, s, 16, nil)
		require.NoError(t, s.Close())
	}
	require.Equal(t, sums[0], sums[1])
	require.Equal(t, sums[0], sums[2])
}
