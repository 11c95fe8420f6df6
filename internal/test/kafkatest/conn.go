package kafkatest

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// connTimeout is how long a connection lasts: longer than any answer takes.
const connTimeout = 30 * time.Second

// correlationID is that of every request.
const correlationID = 1

// Conn is a connection to a listener. What fails on it ends its test.
type Conn struct {
	net.Conn
	t testing.TB
}

// Dial connects to the listener at addr until the test ends.
func Dial(t testing.TB, addr string) *Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return Over(t, c)
}

// Over is Dial with a connection that there is, such as one with TLS.
func Over(t testing.TB, c net.Conn) *Conn {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(connTimeout)); err != nil {
		t.Fatal(err)
	}
	return &Conn{c, t}
}

// Frame returns a request as it goes over a connection, from a client that does not name itself.
func Frame(req kmsg.Request) []byte {
	b := make([]byte, 4) // for the length
	b = binary.BigEndian.AppendUint16(b, uint16(req.Key()))
	b = binary.BigEndian.AppendUint16(b, uint16(req.GetVersion()))
	b = binary.BigEndian.AppendUint32(b, correlationID)
	b = append(b, 0xff, 0xff)
	if req.IsFlexible() {
		b = append(b, 0)
	}
	b = req.AppendTo(b)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return b
}

// Ask sends a request and returns its answer.
func (c *Conn) Ask(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.Send(req)
	return c.Receive(req)
}

// Send sends a request.
func (c *Conn) Send(req kmsg.Request) {
	c.t.Helper()
	if _, err := c.Write(Frame(req)); err != nil {
		c.t.Fatalf("sending a request: %v", err)
	}
}

// Receive returns the next answer, which is the one to req.
func (c *Conn) Receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	body := c.ReceiveBody()
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if resp.IsFlexible() && req.Key() != int16(kmsg.ApiVersions) {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		c.t.Fatalf("an answer to %s: %v", kmsg.NameForKey(req.Key()), err)
	}
	return resp
}

// ReceiveBody returns the next answer as it came, from behind the correlation id on.
func (c *Conn) ReceiveBody() []byte {
	c.t.Helper()
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		c.t.Fatalf("waiting for an answer: %v", err)
	}
	body := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(c, body); err != nil {
		c.t.Fatalf("reading an answer of %d bytes: %v", len(body), err)
	}
	if got := binary.BigEndian.Uint32(body); got != correlationID {
		c.t.Fatalf("an answer with correlation id %d, want %d", got, correlationID)
	}
	return body[4:]
}

// AwaitClosed waits until the listener has closed the connection.
func (c *Conn) AwaitClosed() {
	c.t.Helper()
	_, err := io.Copy(io.Discard, c)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		c.t.Fatal("the connection stays open")
	}
}
