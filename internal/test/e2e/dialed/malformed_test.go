package dialed

import (
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestInvalidRequestsFailAtOnce(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		c, began := prepare(s.log, s.connect("a")), time.Now()
		for _, x := range samples(t) {
			assert.ErrorIs(t, errorOf(c.exchange(append(x.encode(), 0))), protocol.ErrMalformed)
		}
		put, long := at("rows", batchOf(t, recordbatch.None, 1)), strings.Repeat("g", 32_000)
		for name, q := range map[string][]byte{
			"long request":   request(protocol.DescribeGroup, strings.Repeat("g", 4<<20)),
			"many items":     request(protocol.Heartbeat, coordinator.HeartbeatRequest{Topics: make([]string, 600_000*64/bits.UintSize)}), // the limit is on their memory
			"long reply":     request(protocol.CommitOffsets, coordinator.CommitRequest{Group: long, Offsets: slices.Repeat(list(coordinator.OffsetCommit{Topic: "x"}), 1100)}),
			"two batches":    request(protocol.Commit, protocol.CommitRequest{Batches: list(put, put)}),
			"row offset":     request(protocol.Commit, protocol.CommitRequest{Rows: list(at("rows", storetype.RowCondition{Offset: -2}))}),
			"last record":    request(protocol.Commit, protocol.CommitRequest{Lasts: list(at("in", storetype.LastRecord{Offset: 8, Newest: 7}))}),
			"type of ack":    request(protocol.Exchange, work(0, ack(0, queue.Lose+1))),
			"view as a feed": request(protocol.Fetch, protocol.FetchRequest{Feed: viewCall}),
		} {
			assert.ErrorIs(t, errorOf(c.exchange(q)), protocol.ErrMalformed, name)
		}
		assert.ErrorIs(t, errorOf(c.exchange(nil)), errors.ErrUnsupported)
		write := func(batches ...protocol.At[protocol.Batch]) error {
			return fixture.OnlyError(call(c, protocol.Commit, protocol.CommitRequest{Batches: batches}))
		}
		assert.ErrorIs(t, write(at("rows", put.Arg[1:])), leat.ErrInvalidRecord)
		assert.ErrorIs(t, write(at("__consumer_offsets", put.Arg)), leat.ErrInvalidName)
		assert.ErrorContains(t, write(at("rows", batchOf(t, recordbatch.None, 2<<20))), "max.message.bytes")
		compressed := batchOf(t, recordbatch.LZ4, 11<<20)
		assert.ErrorIs(t, write(at("rows", compressed), at("in", compressed), at("out", compressed)), leat.ErrRecordTooLarge)
		assert.NoError(t, write(at("rows", batchOf(t, recordbatch.LZ4, 1<<20))))
		assert.Less(t, time.Since(began), time.Second)
		s.awaitIdle()
	})
}

func TestInvalidFramesEndTheSession(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		for name, send := range map[string]func(*raw) error{
			"short":           func(c *raw) error { return c.write(make([]byte, 9)) },
			"oversized":       func(c *raw) error { return binary.Write(c, binary.BigEndian, uint32(1<<30)) },
			"unknown kind":    func(c *raw) error { return c.send(9, 0, make([]byte, 1<<10)) },
			"repeated call":   func(c *raw) error { return c.send(kindCall, c.last, request(protocol.Time, none{})) },
			"acknowledgement": func(c *raw) error { c.received++; return c.send(kindPing, 0, nil) },
		} {
			c := s.connect("a").open()
			require.NoError(t, send(c))
			assert.Less(t, s.awaitIdle(), time.Second, name)
			_, _ = io.Copy(io.Discard, c) // it returns only if the connection is closed
		}
		require.EqualValues(t, 5, s.log.Metrics().Kafka.Closed["malformed"])
	})
}

// vary calls try with each part of v set to each of its extreme values in turn.
func vary(v reflect.Value, try func()) {
	if !v.CanSet() {
		return
	}
	values := list[any](reflect.Zero(v.Type()).Interface())
	switch k := v.Kind(); {
	case v.CanInt():
		highest := int64(1)<<(v.Type().Bits()-1) - 1
		values = append(values, -highest-1, -2, -1, v.Int()+1, highest-1, highest)
	case k == reflect.Bool:
		values = append(values, true)
	case k == reflect.String:
		values = append(values, "\xff\x00", "__consumer_offsets", strings.Repeat("x", 1<<16))
	case k == reflect.Array:
		values = append(values, ref("in").Topic, ref("rows").Topic, ref("__consumer_offsets").Topic)
	case k == reflect.Slice:
		values = append(values, reflect.MakeSlice(v.Type(), 0, 0).Interface(), reflect.AppendSlice(v, v).Interface())
		if v.Len() > 0 {
			vary(v.Index(0), try)
		}
	case k == reflect.Pointer:
		vary(v.Elem(), try)
	case k == reflect.Struct:
		for _, field := range v.Fields() {
			vary(field, try)
		}
	default:
		return
	}
	defer v.Set(reflect.ValueOf(v.Interface()))
	for _, value := range values {
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
		try()
	}
}

// try sends a request, which may fail but must not end the session.
func (c *raw) try(body []byte) {
	c.exchange(body)
	require.NoError(c.t, c.send(kindCancel, c.last, nil))
}

func (c *raw) tryExtremes() {
	tried := make(map[string]bool)
	for _, x := range samples(c.t) {
		vary(reflect.ValueOf(x.request).Elem(), func() {
			if body := x.encode(); !tried[string(body)] {
				tried[string(body)] = true
				c.try(body)
			}
		})
	}
}

func requireHealthy(t *testing.T, l *leat.Log) {
	const name = "health-check"
	fixture.CreateTopic(t, l, name, leat.TopicConfig{})
	fixture.Produce(t, l, name, 0, "x")
	require.NoError(t, fixture.OnlyError(l.Groups(fixture.Context(t))))
	require.NoError(t, l.Ready(fixture.Context(t)))
}

func TestExtremeValuesLeaveTheServerHealthy(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		prepare(s.log, s.connect("a")).tryExtremes()
		s.awaitIdle()
		s.stop()
		s.start()
		requireHealthy(t, s.log)
	})
}

func TestExtremeValuesLeaveTheClusterHealthy(t *testing.T) {
	testenv.Sequential(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := replicationtest.NewCluster(t, 3, replicationtest.WithSeed(testenv.Seed()),
			leattest.WithConfig(func(c *leat.Config) { c.Logger, c.Cluster = logger(t), &replication.Config{ShardsPerFactor: 1} }))
		fixture.CreateTopic(t, cluster.Node(1), "first", leat.TopicConfig{})
		node := cluster.Leader("first", 0) // a leader decodes, and so checks, the requests of other nodes
		conn, err := cluster.Dial(t.Context(), "tcp", cluster.ClientAddrs()[node-1])
		require.NoError(t, err)
		defer conn.Close()
		prepare(cluster.Node(node), &raw{Conn: conn, t: t}).tryExtremes()
		requireHealthy(t, cluster.Node(node%3+1))
	})
}

func FuzzServer(f *testing.F) {
	for x := range slices.Chunk(samples(f), 6) {
		q := func(i int) []byte { return x[i%len(x)].encode() }
		f.Add(q(0), q(1), q(2), q(3), q(4), q(5))
	}
	f.Fuzz(func(t *testing.T, q0, q1, q2, q3, q4, q5 []byte) {
		run(t, func(t *testing.T, s *site) {
			c := prepare(s.log, s.connect("a"))
			for _, q := range list(q0, q1, q2, q3, q4, q5) {
				c.try(q)
			}
			s.awaitIdle()
			requireHealthy(t, s.log)
		})
	})
}
