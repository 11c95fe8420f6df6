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

// connTimeout is a connection's deadline. It exceeds the time that any response takes.
const connTimeout = 30 * time.Second

// correlationID is used for every request.
const correlationID = 1

// Conn is a raw connection to a listener. Errors fail the test immediately.
type Conn struct {
	net.Conn
	t testing.TB
}

// Dial connects to the listener at addr. The connection is closed when the test ends.
func Dial(t testing.TB, addr string) *Conn {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return Wrap(t, c)
}

// Wrap is like Dial for an existing connection, such as a TLS connection.
func Wrap(t testing.TB, c net.Conn) *Conn {
	t.Helper()
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(connTimeout)); err != nil {
		t.Fatal(err)
	}
	return &Conn{c, t}
}

// Frame returns the wire encoding of a request with a null client ID.
func Frame(req kmsg.Request) []byte {
	b := make([]byte, 4) // length prefix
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

// RoundTrip sends a request and returns its response.
func (c *Conn) RoundTrip(req kmsg.Request) kmsg.Response {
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

// Receive reads the next response and decodes it as the response to req.
func (c *Conn) Receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	body := c.ReceiveBody()
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if resp.IsFlexible() && req.Key() != int16(kmsg.ApiVersions) {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		c.t.Fatalf("decoding a %s response: %v", kmsg.NameForKey(req.Key()), err)
	}
	return resp
}

// ReceiveBody returns the raw bytes of the next response, after the correlation ID.
func (c *Conn) ReceiveBody() []byte {
	c.t.Helper()
	var size [4]byte
	if _, err := io.ReadFull(c, size[:]); err != nil {
		c.t.Fatalf("waiting for a response: %v", err)
	}
	body := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(c, body); err != nil {
		c.t.Fatalf("reading a response of %d bytes: %v", len(body), err)
	}
	if got := binary.BigEndian.Uint32(body); got != correlationID {
		c.t.Fatalf("response has correlation ID %d, want %d", got, correlationID)
	}
	return body[4:]
}

// AwaitClosed waits until the listener has closed the connection.
func (c *Conn) AwaitClosed() {
	c.t.Helper()
	_, err := io.Copy(io.Discard, c)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		c.t.Fatal("connection was not closed")
	}
}
