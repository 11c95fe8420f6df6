package table

import (
	"context"
	"io"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// processFixture is a Log with the table "rows", the topic "out", and records in "in".
func processFixture(t *testing.T, records int) (context.Context, *leat.Log, *leat.Table) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	l := fixture.New(t, leattest.WithoutLeakCheck())
	for name, cfg := range map[string]leat.TopicConfig{"in": {}, "out": {}, "rows": {CleanupPolicy: leat.Compact, Table: true}} {
		require.NoError(t, fixture.OnlyError(l.CreateTopic(ctx, name, cfg)))
	}
	p, err := l.NewProducer()
	require.NoError(t, err)
	require.NoError(t, fixture.OnlyError(p.ProduceSync(ctx, slices.Repeat([]leat.Record{{Topic: "in"}}, records)...)))
	rows, err := l.Table(ctx, "rows")
	require.NoError(t, err)
	return ctx, l, rows
}

func incrementRow(tx *leat.Tx, rows *leat.Table, key string) error {
	v, _, err := tx.Get(rows, []byte(key))
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(string(v)) // a missing row is 0
	return tx.Put(rows, []byte(key), []byte(strconv.Itoa(n+1)))
}

func TestProcessErrorNamesRecord(t *testing.T) {
	t.Parallel()
	for _, reads := range []bool{false, true} {
		ctx, l, rows := processFixture(t, 50)
		err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
			if r.Offset == 42 {
				return io.ErrUnexpectedEOF
			}
			if reads {
				return incrementRow(tx, rows, "a")
			}
			return nil
		})
		require.ErrorIs(t, err, io.ErrUnexpectedEOF)
		require.Equal(t, &leat.ProcessError{Topic: "in", Offset: 42, Err: io.ErrUnexpectedEOF}, err)
		require.EqualError(t, err, `leat: processing topic "in" partition 0 offset 42: unexpected EOF`)
	}
}

// runtime.Goexit, which t.Fatal calls, runs the deferred commit of Process in the middle of the
// function.
func TestProcessGoexitCommitsNoPartialRecord(t *testing.T) {
	t.Parallel()
	ctx, l, rows := processFixture(t, 5)
	done := make(chan struct{})
	go func() {
		defer close(done)
		t.Error(l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
			if err := incrementRow(tx, rows, "a"); err != nil {
				return err
			}
			if r.Offset == 3 {
				runtime.Goexit()
			}
			return nil
		}))
	}()
	<-done
	a, _, err := rows.Get(ctx, []byte("a"))
	require.NoError(t, err)
	require.Equal(t, "3", string(a.Value))
}

// A commit that fails while no further record arrives ends Process, and no offset passes the failed record.
func TestProcessReturnsFailedCommitWhileIdle(t *testing.T) {
	t.Parallel()
	for _, reads := range []bool{false, true} {
		ctx, l, rows := processFixture(t, 1)
		err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
			if reads {
				require.NoError(t, incrementRow(tx, rows, "a"))
			}
			require.NoError(t, tx.Produce(leat.Record{Topic: "out"}))
			return l.DeleteTopic(ctx, "out")
		})
		require.ErrorIs(t, err, leat.ErrTopicDeleted)
		require.NoError(t, ctx.Err())
		offsets, err := l.GroupOffsets(ctx, "g")
		require.NoError(t, err)
		require.Empty(t, offsets)
	}
}

func TestNestedUpdate(t *testing.T) {
	t.Parallel()
	ctx, l, rows := processFixture(t, 1)
	nested := func(outer, inner string) func(*leat.Tx) error {
		return func(tx *leat.Tx) error {
			if err := incrementRow(tx, rows, outer); err != nil {
				return err
			}
			return l.Update(ctx, func(tx *leat.Tx) error { return incrementRow(tx, rows, inner) })
		}
	}
	require.NoError(t, l.Update(ctx, nested("a", "b")), "another row")

	err := l.Update(ctx, nested("a", "a"))
	require.ErrorIs(t, err, leat.ErrNestedUpdate)
	require.ErrorContains(t, err, `table "rows"`)

	err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error { return nested("a", "a")(tx) })
	require.ErrorIs(t, err, leat.ErrNestedUpdate)

	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		if _, ok, err := tx.Get(rows, []byte("c")); ok || err != nil {
			return err
		}
		return nested("c", "c")(tx)
	}), "only while the row is missing")
}
