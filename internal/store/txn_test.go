package store

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/producers"
)

// inTransaction returns a transactional batch whose Ended matches the partition's current state.
func inTransaction(t testing.TB, p *Partition, producer int64, epoch int16, seq int32, records ...keyValue) *storetype.Append {
	t.Helper()
	o := recordbatch.FinishOptions{ProducerID: producer, ProducerEpoch: epoch, BaseSequence: seq, Transactional: true}
	a := keyed(t, o, 10, records...)
	a.Partition = p
	_, a.Ended = p.Transaction(producer)
	return a
}

// marker returns a transaction marker whose Ended matches the partition's current state.
func marker(t testing.TB, p *Partition, producer int64, epoch int16, m recordbatch.Marker) *storetype.Append {
	t.Helper()
	a := toAppend(t, recordbatch.BuildMarker(m, producer, epoch, 10))
	a.Partition = p
	_, a.Ended = p.Transaction(producer)
	return a
}

var (
	commits = recordbatch.Marker{Commit: true}
	aborts  = recordbatch.Marker{}
)

// readCommitted reads like a Kafka consumer with isolation.level=read_committed. It returns the
// records and the next offset.
func readCommitted(p *Partition, from base.Offset, maxBytes int) (out []keyValue, next base.Offset, err error) {
	f := storetype.Fetch{Committed: true}
	for {
		if err := p.Read(&f, from, maxBytes); err != nil {
			return nil, 0, err
		}
		if len(f.Batches) == 0 {
			return out, from, nil
		}
		aborted := map[int64]bool{}
		told := f.Aborted
		for _, b := range f.Batches {
			h, records, err := decodeBatch(b)
			if err != nil {
				return nil, 0, err
			}
			for i := range told {
				if told[i].First >= 0 && told[i].First <= h.LastOffset() {
					aborted[told[i].ProducerID] = true
					told[i].First = -1
				}
			}
			switch {
			case h.IsControl():
				if m, err := recordbatch.ParseMarker(b); err == nil && !m.Commit {
					delete(aborted, h.ProducerID)
				}
			case h.IsTransactional() && aborted[h.ProducerID]:
			default:
				for _, r := range records {
					if r.offset >= from {
						out = append(out, r)
					}
				}
			}
			from = h.NextOffset()
		}
	}
}

func TestTransactionsMoveTheLastStableOffset(t *testing.T) {
	s, p := openPartition(t, db.Options{TailCacheBytes: 1})
	require.Equal(t, base.Offset(0), p.LastStable())
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"a", "plain", 0}))
	require.Equal(t, base.Offset(1), p.LastStable())
	version := s.Format()
	require.Less(t, version, byte(db.FormatTransactions), "without transactions older versions can open it")

	appendTo(t, p, inTransaction(t, p, 1, 0, 0, keyValue{"b", "aborted", 0}))
	require.Equal(t, byte(db.FormatTransactions), s.Format())
	appendTo(t, p, inTransaction(t, p, 2, 0, 0, keyValue{"c", "committed", 0}))
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"d", "between", 0}))
	for range 2 {
		require.Equal(t, base.Offset(1), p.LastStable())
		require.Equal(t, base.Offset(4), p.HighWatermark())
		first, ended := p.Transaction(2)
		require.Equal(t, [2]base.Offset{2, -1}, [2]base.Offset{first, ended})
		got, next, err := readCommitted(p, 0, 1<<20)
		require.NoError(t, err)
		require.Equal(t, []keyValue{{"a", "plain", 0}}, got)
		require.Equal(t, base.Offset(1), next)
		s, p = reopen(t, s, 1)
	}

	require.Equal(t, base.Offset(4), appendTo(t, p, marker(t, p, 2, 0, commits)))
	require.Equal(t, base.Offset(1), p.LastStable(), "the older one is open")
	require.Equal(t, base.Offset(5), appendTo(t, p, marker(t, p, 1, 0, aborts)))
	for range 2 {
		require.Equal(t, base.Offset(6), p.LastStable())
		first, ended := p.Transaction(1)
		require.Equal(t, [2]base.Offset{-1, 5}, [2]base.Offset{first, ended})
		got, next, err := readCommitted(p, 0, 1)
		require.NoError(t, err)
		require.Equal(t, []keyValue{{"a", "plain", 0}, {"c", "committed", 2}, {"d", "between", 3}}, got)
		require.Equal(t, base.Offset(6), next)
		require.Len(t, readAll(t, p, 0), 6, "read_uncommitted sees everything, including markers")
		s, p = reopen(t, s, 1)
	}
	require.NoError(t, s.Close())
}

func TestTransactionRejections(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	try := func(a *storetype.Append) error {
		t.Helper()
		a.Partition = p
		require.NoError(t, s.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		return a.Err
	}
	x := keyValue{"k", "v", 0}
	late := inTransaction(t, p, 1, 0, 1, x)
	lateMarker := marker(t, p, 1, 0, aborts)
	require.NoError(t, try(inTransaction(t, p, 1, 0, 0, x)))
	require.ErrorIs(t, try(sealed(t, 1, 0, 1, 10, "plain")), storetype.ErrInvalidTransactionState)
	require.NoError(t, try(marker(t, p, 1, 0, recordbatch.Marker{Commit: true, CoordinatorEpoch: 3})))

	require.ErrorIs(t, try(late), storetype.ErrTransactionEnded)
	err := try(lateMarker)
	require.ErrorIs(t, err, storetype.ErrTransactionEnded)
	require.ErrorContains(t, err, "producer 1, epoch 0, last marker at offset 1, expected -1")
	require.ErrorIs(t, try(marker(t, p, 1, 0, recordbatch.Marker{CoordinatorEpoch: 2})), storetype.ErrCoordinatorFenced)
	retry := inTransaction(t, p, 1, 0, 0, x)
	retry.Ended = -1
	require.NoError(t, try(retry), "a duplicate gets its original offset, even after its transaction ended")
	require.True(t, retry.Duplicate)

	// With transaction.version 2, a marker bumps the epoch.
	second := marker(t, p, 1, 0, recordbatch.Marker{CoordinatorEpoch: 3})
	second.NewEpoch = true
	require.ErrorIs(t, try(second), storetype.ErrInvalidProducerEpoch)
	require.NoError(t, try(marker(t, p, 1, 1, recordbatch.Marker{CoordinatorEpoch: 3})))
	require.ErrorIs(t, try(marker(t, p, 1, 0, recordbatch.Marker{CoordinatorEpoch: 3})), storetype.ErrInvalidProducerEpoch)
	require.ErrorIs(t, try(inTransaction(t, p, 1, 0, 1, x)), storetype.ErrInvalidProducerEpoch)
	require.ErrorIs(t, try(inTransaction(t, p, 1, 1, 1, x)), storetype.ErrOutOfOrderSequence, "an epoch begins with sequence 0")
	require.NoError(t, try(inTransaction(t, p, 1, 1, 0, x)))

	ahead := inTransaction(t, p, 5, 0, 3, x)
	ahead.NewEpoch = true
	require.ErrorIs(t, try(ahead), storetype.ErrOutOfOrderSequence, "the batch before was refused")

	// Transactional offset commits have no sequences.
	offsets := func(epoch int16) *storetype.Append { return inTransaction(t, p, 2, epoch, recordbatch.NoSequence, x) }
	require.NoError(t, try(offsets(4)))
	require.NoError(t, try(offsets(4)))
	require.ErrorIs(t, try(offsets(3)), storetype.ErrInvalidProducerEpoch)
	for _, a := range []*storetype.Append{
		keyed(t, recordbatch.FinishOptions{ProducerID: -1, Transactional: true}, 10, x),
		keyed(t, recordbatch.FinishOptions{ProducerID: 1, ProducerEpoch: 1, BaseSequence: -1, Transactional: true, Control: true}, 10, x),
	} {
		require.ErrorIs(t, try(a), recordbatch.ErrInvalidRecord)
	}
	states, err := p.Producers()
	require.NoError(t, err)
	for i := range states {
		states[i].LastTimestamp = 0
	}
	require.Equal(t, []producers.State{
		{ID: 1, Epoch: 1, LastSequence: 0, CoordinatorEpoch: 3, TransactionStart: 3},
		{ID: 2, Epoch: 4, LastSequence: -1, CoordinatorEpoch: -1, TransactionStart: 4},
	}, states)
	require.NoError(t, s.Close())
}

// TestRetentionPassesAnOpenTransaction checks that the transaction stays open and ends normally.
func TestRetentionPassesAnOpenTransaction(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	appendTo(t, p, inTransaction(t, p, 1, 0, 0, keyValue{"a", "1", 0}, keyValue{"b", "1", 0}))
	for i := range int32(4) {
		appendTo(t, p, inTransaction(t, p, 1, 0, 2+i, keyValue{"c", "1", 0}))
	}
	for _, to := range []base.Offset{1, 3, 6} {
		require.NoError(t, p.TrimTo(to))
		for range 2 {
			require.Equal(t, to, p.LastStable())
			got, next, err := readCommitted(p, to, 1<<20)
			require.NoError(t, err)
			require.Empty(t, got)
			require.Equal(t, to, next)
			s, p = reopen(t, s, 1)
		}
	}
	appendTo(t, p, inTransaction(t, p, 1, 0, 6, keyValue{"d", "1", 0}))
	appendTo(t, p, marker(t, p, 1, 0, aborts))
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"e", "1", 0}))
	got, next, err := readCommitted(p, 6, 1<<20)
	require.NoError(t, err)
	require.Equal(t, []keyValue{{"e", "1", 8}}, got)
	require.Equal(t, base.Offset(9), next)
	require.NoError(t, p.TrimTo(9))
	require.Zero(t, abortedKeys(t, s), "an aborted transaction entry is removed with its marker")
	require.NoError(t, s.Close())
}

// abortedKeys counts the aborted transactions on disk.
func abortedKeys(t testing.TB, s *Store) (n int) {
	t.Helper()
	it, err := s.KV().NewIter(nil)
	require.NoError(t, err)
	for ok := it.SeekGE([]byte{keys.KindAborted}); ok && it.Key()[0] == keys.KindAborted; ok = it.Next() {
		n++
	}
	require.NoError(t, it.Close())
	return n
}

// TestCompactRemovesTransactions checks that aborted records are removed immediately, and a marker
// once its data is gone and delete.retention.ms has passed.
func TestCompactRemovesTransactions(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	appendTo(t, p, inTransaction(t, p, 1, 0, 0, keyValue{"a", "aborted", 0}))
	appendTo(t, p, inTransaction(t, p, 2, 0, 0, keyValue{"a", "committed", 0}, keyValue{"b", "committed", 0}))
	appendTo(t, p, marker(t, p, 2, 0, commits)) // 3
	appendTo(t, p, inTransaction(t, p, 1, 0, 1, keyValue{"a", "aborted", 0}))
	appendTo(t, p, marker(t, p, 1, 0, aborts)) // 5
	appendTo(t, p, inTransaction(t, p, 3, 0, 0, keyValue{"b", "open", 0}))
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"b", "plain", 0}))
	at := func(now time.Duration) []base.Offset {
		t.Helper()
		st := compact(t, p, CompactOptions{Now: now.Milliseconds(), DeleteRetention: time.Hour})
		require.LessOrEqual(t, st.CompactedTo, p.LastStable())
		var offsets []base.Offset
		for _, r := range readAll(t, p, 0) {
			offsets = append(offsets, r.offset)
		}
		return offsets
	}
	require.Equal(t, []base.Offset{1, 2, 3, 5, 6, 7}, at(time.Hour), "aborted and uncommitted records supersede nothing")
	require.Equal(t, 1, abortedKeys(t, s))
	require.Equal(t, []base.Offset{1, 2, 3, 5, 6, 7}, at(4*time.Hour), "the marker advances readers to the open transaction")

	appendTo(t, p, marker(t, p, 3, 0, commits)) // 8
	appendTo(t, p, keyed(t, nobody, 10, keyValue{"c", "plain", 0}))
	require.Equal(t, []base.Offset{1, 3, 5, 7, 8, 9}, at(5*time.Hour))
	require.Equal(t, []base.Offset{1, 3, 5, 7, 8, 9}, at(5*time.Hour+59*time.Minute), "marker 3 still has a record")
	require.Equal(t, []base.Offset{1, 3, 7, 8, 9}, at(6*time.Hour))
	require.Zero(t, abortedKeys(t, s))
	require.Equal(t, []base.Offset{1, 3, 7, 9}, at(7*time.Hour))
	for range 2 {
		got, next, err := readCommitted(p, 0, 1<<20)
		require.NoError(t, err)
		require.Equal(t, []keyValue{{"a", "committed", 1}, {"b", "plain", 7}, {"c", "plain", 9}}, got)
		require.Equal(t, base.Offset(10), next)
		_, ended := p.Transaction(1)
		require.Equal(t, base.Offset(5), ended, "known after the marker is gone")
		s, p = reopen(t, s, 1)
	}
	require.NoError(t, s.Close())
}

// TestReadCommittedWithCorruptAbortedEntry checks that read_committed readers get an error, never
// aborted records, and that other readers are unaffected.
func TestReadCommittedWithCorruptAbortedEntry(t *testing.T) {
	s, p := openPartition(t, db.Options{})
	appendTo(t, p, inTransaction(t, p, 1, 0, 0, keyValue{"a", "aborted", 0}))
	at := appendTo(t, p, marker(t, p, 1, 0, aborts))
	require.NoError(t, kv.PebbleDB(s.KV()).Set(keys.Entry(keys.KindAborted, 1, at), []byte("nonsense"), nil))
	for range 2 { // from memory, and from disk
		f := storetype.Fetch{Committed: true}
		require.ErrorIs(t, p.Read(&f, 0, 1<<20), storetype.ErrCorrupt)
		require.Empty(t, f.Batches)
		require.NoError(t, p.Read(&storetype.Fetch{}, 0, 1<<20))
		_, err := p.Compact(t.Context(), CompactOptions{})
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.Len(t, readAll(t, p, 0), 2)
		s, p = reopen(t, s, 1)
	}
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.DropPartition(p) }))
	require.Zero(t, abortedKeys(t, s), "aborted transaction entries are removed with their partition")
	require.NoError(t, s.Close())
}
