package protocol

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/test/golden"
)

// operation has the types of an Op's messages.
type operation struct {
	Kind
	request, reply reflect.Type
}

func (op Op[Q, R]) types() operation {
	return operation{Kind(op), reflect.TypeFor[Q](), reflect.TypeFor[R]()}
}

// operations is in the order of ops.go.
var operations = []interface{ types() operation }{
	Events, Sync, Deleted, Time, Ready,
	CreateTopic, AlterTopic, AddPartitions, DeleteTopic, DescribeTopic, Retain, Compact, PollErasure,
	DescribePartition, Bounds, StableEnd, OffsetForTime, DeleteRecords, ProducerIDs, Append, AwaitAppend, OpenFeed, Fetch, Verify, CountRecords,
	Get, Read, Validate, TakeTurn, Commit, GetStale, ReadStale, ReadMany, AggregateNotice, DeleteAggregateTable,
	CheckStreams, WatchStream,
	Heartbeat, CommitOffsets, ResetOffsets, FetchOffsets, DeleteOffsets, ListGroups, DescribeGroup, DeleteGroup, WatchMember,
	Exchange, HasShare, AddWorker, AttachTopic, QueueSettings, AlterQueue, ListQueues, DescribeQueue, Redrive, OperateQueue, QueryQueue,
}

func encode(pointers ...any) []byte { return bytes.Join(Encode(pointers...), nil) }

// populated returns a pointer to a value in which every field is set.
func populated(t reflect.Type) any {
	p := reflect.New(t)
	populate(p.Elem(), "x", -1)
	return p.Interface()
}

// populate derives a value from the field's name, so that reordered fields change the encoding. A bool is the given bit of
// that value, or true for -1.
func populate(v reflect.Value, name string, bit int) {
	n := crc32.ChecksumIEEE([]byte(name))%127 + 1
	switch t := v.Type(); {
	case !v.CanSet(): // the codec panics unless a layout omits the field
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(int64(n), 1)))
	case t == reflect.TypeFor[error]():
		v.Set(reflect.ValueOf(&remoteError{text: name}))
	case t.Kind() == reflect.Bool:
		v.SetBool(bit < 0 || n>>bit&1 == 1)
	case v.CanInt():
		v.SetInt(int64(n))
	case v.CanUint():
		v.SetUint(uint64(n))
	case t.Kind() == reflect.String:
		v.SetString(name)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		fallthrough
	case t.Kind() == reflect.Array:
		populate(v.Index(0), name, bit)
	case t.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(reflect.ValueOf(name).Convert(t.Key()), reflect.ValueOf(populated(t.Elem())).Elem())
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		populate(v.Elem(), name, bit)
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			populate(v.Field(i), t.Field(i).Name, bit)
		}
	}
}

// goldenOf returns a populated message, and a checksum that depends on the order of its bools. It also decodes the message.
func goldenOf(t *testing.T, message reflect.Type) []byte {
	b, p := encode(populated(message)), reflect.New(message)
	_, err := Decode(b, DecodedBytesMax, p.Interface())
	require.NoError(t, err)
	require.Equal(t, b, encode(p.Interface()))
	for n := range b {
		_, err := Decode(b[:n], DecodedBytesMax, reflect.New(message).Interface())
		require.ErrorIs(t, err, ErrMalformed, "the first %d bytes", n)
	}
	sum := crc32.NewIEEE()
	for bit := range 7 {
		populate(p.Elem(), "x", bit)
		sum.Write(encode(p.Interface()))
	}
	return sum.Sum(b)
}

// A failure needs a new Version, unless a field was only renamed.
func TestMessagesMatchGoldenFiles(t *testing.T) {
	source, err := os.ReadFile("ops.go")
	require.NoError(t, err)
	declared := regexp.MustCompile(`(\w+) +Op\[.*\] += (\d+)`).FindAllStringSubmatch(string(source), -1)
	require.Len(t, operations, len(declared), "add the new operation to the list")
	for i, d := range declared {
		t.Run(d[1], func(t *testing.T) {
			op := operations[i].types()
			require.Equal(t, d[2], fmt.Sprint(op.Code()))
			golden.Hex(t, fmt.Sprintf("v%d-%s", Version, d[1]), slices.Concat([]byte{op.Code()}, goldenOf(t, op.request), goldenOf(t, op.reply)))
		})
	}
	golden.Hex(t, fmt.Sprintf("v%d-errors", Version), append(goldenOf(t, reflect.TypeFor[typedErrors]()), encode(new(slices.Sorted(maps.Keys(sentinels))))...))
}

func transmit(t *testing.T, sent error) (received error) {
	_, err := Decode(encode(&sent), DecodedBytesMax, &received)
	require.NoError(t, err)
	return received
}

func TestErrorsKeepTheirIdentity(t *testing.T) {
	all := slices.Collect(maps.Values(sentinels))
	for _, sent := range all {
		require.True(t, transmit(t, sent) == sent, "%v", sent)
	}
	for _, field := range reflect.ValueOf(populated(reflect.TypeFor[typedErrors]())).Elem().Fields() {
		sent, found := field.Interface().(error), reflect.New(field.Type())
		require.ErrorAs(t, transmit(t, fmt.Errorf("wrapped: %w", sent)), found.Interface())
		require.Equal(t, sent, found.Elem().Interface())
		all = append(all, sent)
	}
	for _, sent := range all {
		sent = fmt.Errorf("wrapped: %w", sent)
		received := transmit(t, sent)
		require.EqualError(t, received, sent.Error())
		require.Equal(t, engine.IsRetriable(sent), engine.IsRetriable(received), "%v", sent)
		for name, sentinel := range sentinels {
			require.Equal(t, errors.Is(sent, sentinel), errors.Is(received, sentinel), "%v is %s", sent, name)
		}
	}
	require.ErrorIs(t, transmit(t, engine.ErrClosed), engine.ErrUnavailable)
	require.NotErrorIs(t, transmit(t, engine.ErrClosed), engine.ErrClosed)
}

func FuzzDecode(f *testing.F) {
	types := []reflect.Type{reflect.TypeFor[error](), reflect.TypeFor[typedErrors]()}
	for _, op := range operations {
		types = append(types, op.types().request, op.types().reply)
	}
	for i, message := range types {
		f.Add(uint8(i), encode(populated(message)))
	}
	f.Add(uint8(0), encode(new(engine.WithTopic("t", engine.ErrUnknownTopic))))
	f.Fuzz(func(t *testing.T, i uint8, b []byte) {
		const limit = 16 << 10
		message := types[int(i)%len(types)]
		p := reflect.New(message).Interface()
		allocated, err := Decode(b, limit, p)
		require.LessOrEqual(t, allocated, limit)
		if err != nil {
			require.ErrorIs(t, err, ErrMalformed)
			return
		}
		_, err = Decode(encode(p), DecodedBytesMax, reflect.New(message).Interface())
		require.NoError(t, err)
	})
}
