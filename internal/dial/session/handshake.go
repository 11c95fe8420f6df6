package session

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// replyBytesMax limits a frame from the server. It exceeds the largest batch.
const replyBytesMax = 1 << 30

// connection is a client's connection.
type connection struct {
	net.Conn
	in *bufio.Reader
	// silenceMax limits each read, so that a long frame may take any time while it makes progress.
	silenceMax time.Duration

	opened  time.Time
	heard   atomic.Int64 // the time.Duration from opened to the last byte
	dropped atomic.Bool  // see Link.awaitOutage
}

// silence returns the time since the last byte has arrived.
func (c *connection) silence() time.Duration {
	return time.Since(c.opened) - time.Duration(c.heard.Load())
}

func (c *connection) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.silenceMax)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.heard.Store(int64(time.Since(c.opened)))
	}
	return n, err
}

// readFrame returns the next frame without its length, and how long the rest took to follow that.
func (c *connection) readFrame(bytesMax uint32) (_ []byte, transfer time.Duration, _ error) {
	head, err := c.in.Peek(4)
	if err != nil {
		return nil, 0, err
	}
	n := binary.BigEndian.Uint32(head)
	if n < 4 || n > bytesMax {
		return nil, 0, fmt.Errorf("%w: frame size %d", protocol.ErrMalformed, n)
	}
	b, began := make([]byte, 4+n), time.Now()
	_, err = io.ReadFull(c.in, b)
	return b[4:], time.Since(began), err
}

// roundTrip sends a frame of the handshake, and returns the next one.
func (c *connection) roundTrip(request []byte) ([]byte, error) {
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	b, _, err := c.readFrame(handshakeBytesMax)
	return b, err
}

// ask sends a Kafka request whose response header has no tagged fields.
func (c *connection) ask(clientID string, req kmsg.Request, resp kmsg.Response) error {
	b, err := c.roundTrip(kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 0))
	if err != nil {
		return err
	}
	resp.SetVersion(req.GetVersion())
	return resp.ReadFrom(b[4:])
}

// handshake takes a new connection to the start of a session.
func (c *connection) handshake(ctx context.Context, o *Options, addr string, h hello) (w welcome, err error) {
	if err := c.checkOffer(o.ClientID); err != nil {
		return w, err
	}
	if o.SASL != nil {
		if err := c.authenticate(ctx, o, addr); err != nil {
			return w, err
		}
	}
	b, err := c.roundTrip(handshakeFrame([]uint16{kafkatype.HandoverKey, protocol.Version, protocol.Version}, &h))
	if errors.Is(err, io.EOF) && o.SASL == nil {
		return w, fmt.Errorf("the listener closed the connection; if it requires authentication, set DialConfig.SASL: %w", err)
	} else if err != nil {
		return w, err
	}
	d := binfmt.NewDecoder(b)
	if d.Uint16() != protocol.Version {
		return w, fmt.Errorf("%w: the server speaks versions %d to %d of leat.Dial, and this program version %d; upgrade the older one",
			errors.ErrUnsupported, d.Uint16(), d.Uint16(), protocol.Version)
	}
	var rejection error
	_, err = protocol.Decode(d.Rest(), handshakeBytesMax, &rejection, &w)
	return w, cmp.Or(err, rejection)
}

// checkOffer returns an error unless the listener serves dialed Logs.
func (c *connection) checkOffer(clientID string) error {
	req := kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "leat", ClientSoftwareVersion: strconv.Itoa(protocol.Version)}
	kafkatype.SetDialOffer(&req.UnknownTags, true)
	var resp kmsg.ApiVersionsResponse
	if err := c.ask(clientID, &req, &resp); err != nil && resp.ErrorCode != kerr.UnsupportedVersion.Code { // that response has version 0
		return fmt.Errorf("no response of a Kafka listener; check the address, and whether it uses TLS; on loopback, another user's "+
			"server needs authentication or --no-authentication (leat.WithKafkaNoAuthentication): %w", err)
	}
	switch enabled, found := kafkatype.DialOffer(&resp.UnknownTags); {
	case !found:
		return fmt.Errorf("%w: the server is Apache Kafka, another broker, or a release of leat without Dial", errors.ErrUnsupported)
	case !enabled:
		return fmt.Errorf("%w: the listener serves only Kafka clients; enable leat.WithKafkaDial, or --allow-dial", errors.ErrUnsupported)
	}
	return nil
}

func (c *connection) authenticate(ctx context.Context, o *Options, addr string) error {
	var offered kmsg.SASLHandshakeResponse
	if err := c.ask(o.ClientID, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: o.SASL.Name()}, &offered); err != nil {
		return err
	}
	if offered.ErrorCode != 0 {
		return fmt.Errorf("%w: authentication failed: the listener's mechanisms are %v, without %s", engine.ErrDenied, offered.SupportedMechanisms, o.SASL.Name())
	}
	exchange, next, err := o.SASL.Authenticate(ctx, addr)
	for done := false; err == nil && !done; {
		var resp kmsg.SASLAuthenticateResponse
		if err := c.ask(o.ClientID, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: next}, &resp); err != nil {
			return err
		}
		if resp.ErrorCode != 0 {
			return fmt.Errorf("%w: %s", engine.ErrDenied, *cmp.Or(resp.ErrorMessage, new("authentication failed")))
		}
		done, next, err = exchange.Challenge(resp.SASLAuthBytes)
		if err != nil {
			err = fmt.Errorf("%w: authentication failed: %w", engine.ErrDenied, err)
		}
	}
	return err
}
