package dialed

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
)

// The kinds of frames.
const (
	kindCall byte = iota + 1
	kindCancel
	kindReply
	kindPing
)

type none = protocol.None

// raw is a client that need not follow the protocol.
type raw struct {
	net.Conn
	t              *testing.T
	session        string
	last, received uint64
	topics         []protocol.Topic
}

// connect returns a client before its handshake.
func (s *site) connect(host string) *raw {
	conn, err := s.net.Node(host).Dial(s.t.Context(), addr)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { conn.Close() })
	return &raw{Conn: conn, t: s.t}
}

func encode(pointers ...any) []byte { return bytes.Join(protocol.Encode(pointers...), nil) }

func (c *raw) write(parts ...[]byte) error {
	b := slices.Concat(parts...)
	_, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	return err
}

func (c *raw) read() ([]byte, error) {
	var size uint32
	if err := binary.Read(c, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	b := make([]byte, size)
	_, err := io.ReadFull(c, b)
	return b, err
}

func (c *raw) roundTrip(parts ...[]byte) []byte {
	require.NoError(c.t, c.write(parts...))
	b, err := c.read()
	require.NoError(c.t, err)
	return b
}

func (c *raw) login(user string) *raw {
	for _, req := range []kmsg.Request{&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00secret")}} {
		c.roundTrip(kmsg.NewRequestFormatter().AppendRequest(nil, req, 0)[4:])
	}
	return c
}

func (c *raw) hello(lowest, highest byte, resume bool) []byte {
	return c.roundTrip([]byte{kafkatype.HandoverKey >> 8, 0, 0, lowest, 0, highest}, encode(new(""), &c.session, &resume, &c.received, new(false), new(false)))
}

// greet starts a session, after it has tried to resume or to end c.session.
func (c *raw) greet(resume bool) *raw {
	var rejection error
	_, err := protocol.Decode(c.hello(protocol.Version, protocol.Version, resume)[2:], math.MaxInt32, &rejection, new(""), &c.session, new(uint64), new(int))
	require.NoError(c.t, cmp.Or(err, rejection))
	return c
}

// open starts a session, and learns the topics with call 1.
func (c *raw) open() *raw {
	c.topics = must(c.greet(false), protocol.Events, none{}).Topics
	return c
}

// ref names partition 0 of a topic with a placeholder, which start replaces. Requests are thus the same for any server.
func ref(topic string) protocol.Ref {
	return protocol.Ref{Topic: engine.TopicID(fmt.Appendf(nil, "@%-15s", topic))}
}

func at[T any](topic string, arg T) protocol.At[T] { return protocol.At[T]{In: ref(topic), Arg: arg} }

func list[T any](items ...T) []T { return items }

func (c *raw) send(kind byte, call uint64, body []byte) error {
	return c.write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{kind}, c.received), call), body)
}

func (c *raw) start(body []byte) error {
	for _, t := range c.topics {
		body = bytes.ReplaceAll(body, new(ref(t.Name)).Topic[:], t.ID[:])
	}
	c.last++
	return c.send(kindCall, c.last, body)
}

// exchange returns the reply to a request. It cancels a call that waits.
func (c *raw) exchange(body []byte) []byte {
	require.NoError(c.t, c.start(body))
	for began := time.Now(); ; {
		b, err := c.read()
		require.NoError(c.t, err, "the session has ended after %.300q", body)
		if b[0] == kindReply {
			c.received++
			return b[17:]
		}
		require.Less(c.t, time.Since(began), 10*time.Second, "no reply to %.300q", body)
		if time.Since(began) >= time.Second {
			require.NoError(c.t, c.send(kindCancel, c.last, nil))
		}
	}
}

func request[Q, R any](op protocol.Op[Q, R], q Q) []byte {
	return encode(new(protocol.Kind(op).Code()), &q)
}

// call returns the reply, and its error or that of an item.
func call[Q, R any](c *raw, op protocol.Op[Q, R], q Q) (r R, err error) {
	_, invalid := protocol.Decode(c.exchange(request(op, q)), math.MaxInt32, &err, &r)
	require.NoError(c.t, invalid)
	if err != nil {
		return r, err
	}
	switch r := any(r).(type) {
	case []protocol.Stored:
		err = append(r, protocol.Stored{})[0].Err
	case []protocol.Fetched:
		err = r[0].Err
	case []coordinator.PartitionResult:
		err = r[0].Err
	case sharetype.Result:
		err = cmp.Or(r.AckErrs...)
	}
	return r, err
}

func must[Q, R any](c *raw, op protocol.Op[Q, R], q Q) R {
	c.t.Helper()
	r, err := call(c, op, q)
	require.NoError(c.t, err)
	return r
}

// errorOf returns the error with which a reply begins.
func errorOf(reply []byte) (err error) {
	_, _ = protocol.Decode(reply, math.MaxInt32, &err) // the result follows
	return err
}

// awaitIdle waits until the listener has no session and uses no memory.
func (s *site) awaitIdle() time.Duration {
	s.t.Helper()
	return await(s.t, "an idle listener", func() bool {
		m := s.log.Metrics().Kafka
		return m.DialSessions == 0 && m.RequestBytes == 0 && m.AnswerBytes == 0
	})
}
