package leat

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/process"
	"github.com/leatlog/leat/internal/tx/update"
)

func TestMirroredErrorsReachTheProgramAsPublicTypes(t *testing.T) {
	mirrors := []struct{ internal, want error }{
		{&engine.ConfigError{Rule: "r"}, &ConfigError{Rule: "r"}},
		{&engine.InvalidNameError{Rule: "r"}, &InvalidNameError{Rule: "r"}},
		{&engine.DirectoryError{Rule: "r"}, &DirectoryError{Rule: "r"}},
		{&engine.OffsetOutOfRangeError{Offset: 1}, &OffsetOutOfRangeError{Offset: 1}},
		{&engine.LeaderError{Rule: "r"}, &LeaderError{Rule: "r"}},
		{&engine.NotEnoughReplicasError{InSync: 1}, &NotEnoughReplicasError{InSync: 1}},
		{&consume.CorruptRecordsError{Err: io.EOF}, &CorruptRecordsError{Err: io.EOF}},
		{&produce.RecordTooLargeError{Bytes: 1}, &RecordTooLargeError{Bytes: 1}},
		{&produce.InvalidRecordError{Rule: "r"}, &InvalidRecordError{Rule: "r"}},
		{&produce.TxTooLargeError{Bytes: 1}, &TxTooLargeError{Bytes: 1}},
		{&update.ContentionError{Err: io.EOF}, &ContentionError{Err: io.EOF}},
		{&update.ConflictError{Actual: 1}, &ConflictError{Actual: 1}},
		{&process.ProcessError{Err: io.EOF}, &ProcessError{Err: io.EOF}},
		{&storetype.DiskFullError{Node: 1}, &DiskFullError{Node: 1}},
	}
	for _, c := range mirrors {
		t.Run(fmt.Sprintf("%T", c.want), func(t *testing.T) {
			require.Equal(t, c.want, public(c.internal))
			require.EqualError(t, c.want, c.internal.Error())
			for _, sentinel := range []error{ErrInvalidConfig, ErrInvalidName, ErrForeignDirectory, ErrOffsetOutOfRange, ErrNotEnoughReplicas,
				ErrCorrupt, ErrRecordTooLarge, ErrInvalidRecord, ErrConflict, ErrDiskFull, io.EOF} {
				require.Equal(t, errors.Is(c.want, sentinel), errors.Is(c.internal, sentinel), sentinel)
			}
			for _, wrapped := range []error{fmt.Errorf("wrapped: %w", c.internal), topicError("t", c.internal)} {
				got, target := public(wrapped), reflect.New(reflect.TypeOf(c.want))
				require.ErrorAs(t, got, target.Interface())
				require.Equal(t, c.want, target.Elem().Interface())
				require.Same(t, got, public(got), "a function may pass the error on")
			}
			for _, other := range mirrors {
				target := reflect.New(reflect.TypeOf(other.want))
				require.Equal(t, other == c, errors.As(c.internal, target.Interface()), "%T", other.want)
			}
		})
	}
}

func TestTxMethodsReturnPublicErrors(t *testing.T) {
	l, err := Open(t.Context(), Config{InMemory: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	_, err = l.CreateTopic(t.Context(), "t", TopicConfig{})
	require.NoError(t, err)
	var returned error
	err = l.Update(t.Context(), func(tx *Tx) error {
		_, _, get := tx.Get(nil, nil)
		_, _, getRecord := tx.GetRecord(nil, nil)
		var scan error
		for _, scan = range tx.Scan(nil, KeyRange{}) {
		}
		for i, err := range []error{get, getRecord, scan, tx.Mark(nil), tx.Put(nil, nil, nil), tx.PutWithTTL(nil, nil, nil, Forever),
			tx.Delete(nil, nil), tx.ExpectRow(nil, nil, 0), tx.Ack(new(Job))} {
			assert.IsType(t, new(ConfigError), err, "method %d", i)
		}
		assert.IsType(t, new(RecordTooLargeError), tx.Produce(Record{Topic: "t", Value: make([]byte, 2<<20)}))
		returned = tx.ExpectPartition(TopicPartition{Topic: "t"}, 7)
		return returned
	})
	require.IsType(t, new(ConflictError), err)
	require.Same(t, returned, err)
}
