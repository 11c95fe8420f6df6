package txn

import (
	"bytes"
	"encoding/hex"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func FuzzDecodeRecord(f *testing.F) {
	for _, s := range []State{StateEmpty, StateOngoing, StatePrepareCommit, StatePrepareAbort, StateCompleteCommit, StateCompleteAbort} {
		v := in(s)
		kv := (&record{"id", &v}).kv()
		f.Add(kv.Key, kv.Value)
	}
	f.Add([]byte{0, 0, 0, 2, 'i', 'd'}, []byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 5, 0, 0, 0xea, 0x60, 1, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 1, 0, 0, 0, 3,
		0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1}) // version 0
	f.Add([]byte{0, 1}, []byte(nil))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		r, err := decodeRecord(key, value)
		if err != nil {
			require.ErrorIs(t, err, ErrCorrupt)
			require.Nil(t, r)
			return
		}
		if r == nil || r.value == nil {
			return
		}
		again := r.kv()
		same, err := decodeRecord(again.Key, again.Value)
		require.NoError(t, err)
		if r.value.state == StateEmpty {
			r.value.partitions = nil // Kafka does not write them
		}
		require.Equal(t, r, same)
		twice := same.kv()
		require.True(t, bytes.Equal(again.Value, twice.Value))
	})
}

func TestDecodeVersion0(t *testing.T) {
	r, err := decodeRecord([]byte{0, 0, 0, 2, 'i', 'd'}, []byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 7, 0, 5, 0, 0, 0xea, 0x60, 1, 0, 0, 0, 1, 0, 1, 't',
		0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 8})
	require.NoError(t, err)
	require.Equal(t, &record{"id", &value{producer: Producer{7, 5}, previous: none, next: none, last: none, timeout: time.Minute,
		state: StateOngoing, partitions: []base.TopicPartition{{Topic: "t", Partition: 1}, {Topic: "t", Partition: 3}}, updated: 9, started: 8}}, r)
}

// The expected bytes are those that Kafka 4.1.1 writes for the same values.
func TestRecordsMatchKafka(t *testing.T) {
	const then, began = 1700000000123, 1700000000100
	orders := []base.TopicPartition{{Topic: "orders", Partition: 0}, {Topic: "orders", Partition: 2}}
	for _, row := range []struct {
		want string
		value
	}{
		{"00010000000000000fa000030000ea6000000000018bcfe5687bffffffffffffffff00",
			value{producer: Producer{4000, 3}, previous: none, state: StateEmpty, started: none}},
		{"00010000000000000fa000030000ea600103135f5f636f6e73756d65725f6f666673657473020000000700076f72646572730300000000000000020000" +
			"00018bcfe5687b0000018bcfe5686400",
			value{producer: Producer{4000, 3}, previous: none, state: StateOngoing, started: began,
				partitions: append([]base.TopicPartition{{Topic: "__consumer_offsets", Partition: 7}}, orders...)}},
		{"00010000000000000fa07fff0000ea600202076f7264657273030000000000000002000000018bcfe5687b0000018bcfe568640300080000000000" +
			"000fa00108000000000000138802020002",
			value{producer: Producer{4000, 32767}, previous: 4000, next: 5000, version: 2, state: StatePrepareCommit, started: began, partitions: orders}},
		{"0001000000000000138800000000ea6004010000018bcfe5687b0000018bcfe568640200080000000000000fa002020002",
			value{producer: Producer{5000, 0}, previous: 4000, version: 2, state: StateCompleteCommit, started: began}},
	} {
		v := row.value
		v.timeout, v.updated, v.last = time.Minute, then, none
		if v.next == 0 {
			v.next = none
		}
		kv := (&record{"payments-1", &v}).kv()
		require.Equal(t, "0000000a7061796d656e74732d31", hex.EncodeToString(kv.Key))
		require.Equal(t, row.want, hex.EncodeToString(kv.Value), "%v", v.state)
		r, err := decodeRecord(kv.Key, kv.Value)
		require.NoError(t, err)
		require.Equal(t, &record{"payments-1", &v}, r)
	}
}
