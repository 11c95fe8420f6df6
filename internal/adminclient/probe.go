package adminclient

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// Finding is what [Probe] has found at an address.
type Finding int

// The findings.
const (
	Unclear      Finding = iota
	NoSuchHost           // the name does not resolve
	Refuses              // the host is up, and nothing listens on the port
	NoConnection         // the host is down, or a firewall drops the packets
	Silent               // the port accepts connections and does not respond, like a node that is starting
	SpeaksHTTP
	SpeaksTLS  // and the client does not
	LacksTLS   // the client uses TLS, and the port does not
	SpeaksRaft // the port is the Raft address of a node
)

// defaultPort is the port that kgo adds to an address without one.
const defaultPort = "9092"

// Probe finds out why addr has not responded like a Kafka broker. dial must not use TLS, and config is the TLS config of
// the client that has failed, or nil. Probe makes up to two connections, and waits up to step for each dial and each response.
func Probe(ctx context.Context, dial DialFunc, addr string, config *tls.Config, step time.Duration) Finding {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host, addr = addr, net.JoinHostPort(addr, defaultPort)
	}
	p := prober{ctx, dial, addr, step}
	// Each kind of server reacts in its own way to the start of a TLS handshake: an HTTP server sends an error page,
	// and a plain Kafka or Raft listener closes the connection.
	found := p.try(func(conn net.Conn) Finding {
		return findingOfHandshake(tls.Client(conn, &tls.Config{ServerName: host}).Handshake())
	})
	switch {
	case found == Unclear:
		found = p.try(greet)
		if found == Unclear && config != nil {
			return LacksTLS
		}
	case found == SpeaksTLS && config != nil:
		config = config.Clone()
		config.ServerName = host
		return p.try(func(conn net.Conn) Finding { return greet(tls.Client(conn, config)) })
	}
	return found
}

// greet sends the preamble of a connection between nodes, as a line. A Raft listener waits for more, and an HTTP server
// sends an error page. A Kafka listener reads the size of a request that is too large, and closes the connection.
func greet(conn net.Conn) Finding {
	if _, err := io.WriteString(conn, "LEAT\n"); err != nil {
		return Unclear
	}
	response := make([]byte, len(httpPrefix))
	_, err := io.ReadFull(conn, response)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return SpeaksRaft
	case string(response) == httpPrefix:
		return SpeaksHTTP
	}
	return Unclear
}

const httpPrefix = "HTTP/"

type prober struct {
	ctx  context.Context
	dial DialFunc
	addr string
	step time.Duration
}

// try calls talk with a new connection, or returns why there is none.
func (p prober) try(talk func(net.Conn) Finding) Finding {
	ctx, cancel := context.WithTimeout(p.ctx, p.step)
	defer cancel()
	conn, err := p.dial(ctx, "tcp", p.addr)
	if err != nil {
		return findingOfDial(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(p.step)); err != nil {
		return Unclear
	}
	return talk(conn)
}

// errWindowsRefused is WSAECONNREFUSED, which does not match syscall.ECONNREFUSED.
const errWindowsRefused = syscall.Errno(10061)

// findingOfDial returns what the error of a dial says about its address.
func findingOfDial(err error) Finding {
	switch {
	case errors.As(err, new(*net.DNSError)):
		return NoSuchHost
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, errWindowsRefused):
		return Refuses
	case errors.As(err, new(*net.AddrError)):
		return Unclear
	}
	return NoConnection
}

func findingOfHandshake(err error) Finding {
	var record tls.RecordHeaderError
	op, isOp := errors.AsType[*net.OpError](err)
	switch {
	case err == nil, errors.As(err, new(*tls.CertificateVerificationError)), isOp && op.Op == "remote error": // an alert
		return SpeaksTLS
	case errors.As(err, &record) && string(record.RecordHeader[:]) == httpPrefix:
		return SpeaksHTTP
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Silent
	}
	return Unclear
}
