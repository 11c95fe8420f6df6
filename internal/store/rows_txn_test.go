package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// transact deletes a row and writes another in a transaction.
func transact(t testing.TB, p *Partition, producer int64, i int, commit bool) {
	_, ended := p.Transaction(producer)
	a := keyed(t, recordbatch.FinishOptions{ProducerID: producer, BaseSequence: int32(2 * i), Transactional: true}, 1,
		keyValue{key: fmt.Sprint("k", i), value: "-"}, keyValue{key: fmt.Sprint("t", i), value: "v"})
	a.Partition, a.Ended = p, ended
	if err := p.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}); err != nil || a.Err != nil {
		t.Error(err, a.Err)
	}
	if a = endTransaction(t, p, producer, ended, commit); a.Err != nil {
		t.Error(a.Err)
	}
}

func endTransaction(t testing.TB, p *Partition, producer int64, ended base.Offset, commit bool) *storetype.Append {
	a := toAppend(t, recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, producer, 0, 1))
	a.Partition, a.Ended = p, ended
	if err := p.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}); err != nil {
		t.Error(err)
	}
	return a
}

// Two transactions that end in the same commit each resolve only their own rows.
func TestRowsOfTransactionsInOneCommit(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p := tables(t, s, 1)[0]
	data := func(seq int32, ended base.Offset, kvs ...string) *storetype.Append {
		a := keyed(t, recordbatch.FinishOptions{ProducerID: 7, BaseSequence: seq, Transactional: true}, 1, pairs(kvs)...)
		a.Partition, a.Ended = p, ended
		return a
	}
	marker := func(ended base.Offset, commit bool) *storetype.Append {
		a := toAppend(t, recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, 7, 0, 1))
		a.Partition, a.Ended = p, ended
		return a
	}
	require.NoError(t, s.Append([]*storetype.Append{data(0, -1, "a", "1", "b", "1")}, storetype.AppendHooks{}))
	all := []*storetype.Append{marker(-1, false), data(2, 2, "b", "2", "c", "2"), marker(2, true), data(4, 5, "c", "3"), marker(5, false)}
	require.NoError(t, s.Append(all, storetype.AppendHooks{}))
	for _, a := range all {
		require.NoError(t, a.Err)
	}
	v := s.RowView()
	defer v.Close()
	got, err := readRows(v, p, nil, nil)
	require.NoError(t, err)
	require.Equal(t, []keyValue{{"b", "2", 3}, {"c", "2", 4}}, got)
}

// Neither a call nor a transaction can write more rows than a commit can hold.
func TestRowsTooLarge(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	s.rows.bytesMax = 150
	ps := tables(t, s, 2)
	large := func(p *Partition, producer int64, seq int32) *storetype.Append {
		o := recordbatch.FinishOptions{ProducerID: producer, BaseSequence: seq, Transactional: producer >= 0}
		a := withEnded(keyed(t, o, 1, keyValue{key: "k", value: strings.Repeat("x", 59)}), -1)
		a.Partition = p
		return a
	}
	at := []*storetype.Append{large(ps[0], -1, 0), large(ps[1], -1, 0)}
	require.NoError(t, s.Append(at, storetype.AppendHooks{}))
	require.NoError(t, at[0].Err)
	require.ErrorIs(t, at[1].Err, recordbatch.ErrTooLarge)
	at = []*storetype.Append{large(ps[0], -1, 0), large(ps[1], -1, 0)}
	at[0].With = 1
	require.NoError(t, s.Append(at, storetype.AppendHooks{}))
	require.ErrorIs(t, at[0].Err, recordbatch.ErrTooLarge)
	require.ErrorIs(t, at[1].Err, ErrRefusedWith)
	appendTo(t, ps[1], large(ps[1], -1, 0))
	appendTo(t, ps[0], large(ps[0], 7, 0))
	refused := large(ps[1], 7, 0)
	require.NoError(t, s.Append([]*storetype.Append{refused}, storetype.AppendHooks{}))
	require.ErrorIs(t, refused.Err, recordbatch.ErrTooLarge)
	require.NoError(t, endTransaction(t, ps[0], 7, -1, true).Err)
	appendTo(t, ps[1], large(ps[1], 7, 0))
	checkFold(t, ps[0])
}

// If a transaction ends while the rows of its records are being built, the records are read again.
func TestRowsBuildRetriesWhenTransactionEnds(t *testing.T) {
	for _, commit := range []bool{false, true} {
		s := openMem(t, db.NewMemFS())
		p := openPartitions(t, s, 1)[0]
		put(t, p, "a", "1")
		appendTo(t, p, withEnded(keyed(t, recordbatch.FinishOptions{ProducerID: 7, Transactional: true}, 1, pairs([]string{"a", "2", "b", "2"})...), -1))
		require.NoError(t, p.beginRows())
		c := rowBuilder{p: p, rows: map[string]*builtRow{}}
		require.NoError(t, errors.Join(c.find(), c.readExisting()))
		require.Len(t, c.rows, 3)
		require.NoError(t, endTransaction(t, p, 7, -1, commit).Err)
		done, err := c.commit()
		require.NoError(t, err)
		require.False(t, done)
		require.NoError(t, p.KeepRows(true))
		checkFold(t, p)
		require.Equal(t, map[bool]int{false: 2, true: 3}[commit], countRows(t, p), "including the rowsState")
	}
}

func withEnded(a *storetype.Append, ended base.Offset) *storetype.Append {
	a.Ended = ended
	return a
}

// countRows counts the keys of a partition's rows.
func countRows(t testing.TB, p *Partition) (n int) {
	t.Helper()
	it, err := p.store.KV().NewIter(&pebble.IterOptions{LowerBound: keys.Partition(keys.KindRows, p.id), UpperBound: keys.PartitionEnd(keys.KindRows, p.id)})
	require.NoError(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	require.NoError(t, it.Close())
	return n
}
