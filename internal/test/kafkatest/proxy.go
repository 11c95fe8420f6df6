package kafkatest

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Proxy forwards plaintext Kafka connections to a test cluster and injects faults into the
// responses. It replaces every advertised broker address with one of its own, so a client that
// starts at Addr never bypasses it.
//
// A test runs a scenario through one Proxy, takes its Faults, and runs the scenario again for
// each of them through a Proxy on which it has called Inject. All methods may be called
// concurrently.
type Proxy struct {
	t    testing.TB
	ctx  context.Context // ends with the test
	wg   sync.WaitGroup
	addr string

	mu       sync.Mutex
	fronts   map[string]*net.TCPAddr // by the address of the broker behind each
	seen     map[Fault]int           // responses to which a fault, with Skip 0, was applicable
	faults   []Fault
	fault    *Fault
	injected bool
	rewrite  func(kmsg.Request, kmsg.Response)
}

// NewProxy starts a proxy for the cluster of the broker at addr. It stops when the test ends.
func NewProxy(t testing.TB, addr string) *Proxy {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	p := &Proxy{t: t, ctx: ctx, fronts: map[string]*net.TCPAddr{}, seen: map[Fault]int{}}
	t.Cleanup(func() { cancel(); p.wg.Wait() })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addr = p.frontLocked(addr).String()
	return p
}

// Addr returns the bootstrap address for clients.
func (p *Proxy) Addr() string { return p.addr }

// Faults returns every fault that applies to a response seen so far, in order of appearance.
func (p *Proxy) Faults() []Fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.faults)
}

// Inject makes f the only active fault, and counts responses from zero again. The zero Fault
// changes no response.
func (p *Proxy) Inject(f Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault, p.injected, p.faults = &f, false, nil
	clear(p.seen)
}

// Injected reports whether the active fault has changed a response. Clients cache and retry, so
// a second run of a scenario may not reach every fault of the first.
func (p *Proxy) Injected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.injected
}

// Rewrite sets a function that may change each response before faults are applied. Calls are
// serialized; the function must not call the Proxy.
func (p *Proxy) Rewrite(f func(kmsg.Request, kmsg.Response)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rewrite = f
}

// RestoreAddrs replaces the proxy's addresses in text with the brokers' own, so that output
// obtained through different proxies can be compared.
func (p *Proxy) RestoreAddrs(text string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var pairs []string
	for broker, front := range p.fronts {
		pairs = append(pairs, front.String(), broker)
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// frontLocked returns the address that forwards to broker, and starts listening on first use.
func (p *Proxy) frontLocked(broker string) *net.TCPAddr {
	if front := p.fronts[broker]; front != nil {
		return front
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		p.t.Errorf("proxy for %s: %v", broker, err)
		return &net.TCPAddr{}
	}
	p.wg.Go(func() { <-p.ctx.Done(); _ = l.Close() })
	p.wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { p.forward(client, broker) })
		}
	})
	p.fronts[broker] = l.Addr().(*net.TCPAddr)
	return p.fronts[broker]
}

// forward serves one connection until either side closes it.
func (p *Proxy) forward(client net.Conn, addr string) {
	defer client.Close()
	broker, err := new(net.Dialer).DialContext(p.ctx, "tcp", addr)
	if err != nil {
		return // the client sees a closed connection
	}
	hangUp := func() { _, _ = client.Close(), broker.Close() }
	defer hangUp()
	defer context.AfterFunc(p.ctx, hangUp)()

	var pending sync.Map // requests by correlation id
	p.wg.Go(func() {
		defer hangUp()
		relay(client, broker, func(frame []byte) []byte {
			if id, req := parseRequest(frame); req != nil {
				pending.Store(id, req)
			}
			return frame
		})
	})
	relay(broker, client, func(frame []byte) []byte {
		req, ok := pending.LoadAndDelete(int32(binary.BigEndian.Uint32(frame)))
		if !ok {
			return frame
		}
		return p.respond(req.(kmsg.Request), frame)
	})
}

// relay copies frames through change, until a connection fails or change returns nil.
func relay(from io.Reader, to io.Writer, change func(frame []byte) []byte) {
	for {
		var size [4]byte
		if _, err := io.ReadFull(from, size[:]); err != nil {
			return
		}
		// The buffer grows with the bytes that arrive. The CLI probes a silent broker with TLS, whose first bytes read as 369 MB.
		var body bytes.Buffer
		if _, err := io.CopyN(&body, from, int64(binary.BigEndian.Uint32(size[:]))); err != nil {
			return
		}
		frame := change(body.Bytes())
		if frame == nil {
			return
		}
		if _, err := to.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...)); err != nil {
			return
		}
	}
}

// parseRequest returns a nil request for those that only set up a connection or report telemetry.
func parseRequest(frame []byte) (correlationID int32, req kmsg.Request) {
	r := kbin.Reader{Src: frame}
	key, version, correlationID := r.Int16(), r.Int16(), r.Int32()
	r.NullableString() // client id
	switch kmsg.Key(key) {
	case kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate, kmsg.GetTelemetrySubscriptions, kmsg.PushTelemetry:
		return correlationID, nil
	}
	req = kmsg.RequestForKey(key)
	if req == nil {
		return correlationID, nil
	}
	req.SetVersion(version)
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	if req.ReadFrom(r.Src) != nil {
		return correlationID, nil
	}
	return correlationID, req
}

// respond returns the frame that the client receives, or nil to close the connection.
func (p *Proxy) respond(req kmsg.Request, frame []byte) []byte {
	resp := req.ResponseKind()
	r := kbin.Reader{Src: frame[4:]}
	resp.SetVersion(req.GetVersion())
	if resp.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	if err := resp.ReadFrom(r.Src); err != nil {
		p.t.Errorf("proxy: decoding a %s response: %v", kmsg.NameForKey(req.Key()), err)
		return nil
	}
	header := slices.Clone(frame[:len(frame)-len(r.Src)])

	p.mu.Lock()
	defer p.mu.Unlock()
	p.advertiseLocked(resp)
	if p.rewrite != nil {
		p.rewrite(req, resp)
	}
	var due *site
	for _, s := range sitesOf(req, resp) {
		f := s.Fault
		f.Skip = p.seen[s.Fault]
		p.seen[s.Fault]++
		if f.Skip < repeatsMax {
			p.faults = append(p.faults, f)
		}
		if p.fault != nil && p.fault.matches(f) {
			due = &s
		}
	}
	if due != nil {
		p.injected = true
		if due.Kind == Disconnect {
			return nil
		}
		due.apply(p.fault.Code)
	}
	return resp.AppendTo(header)
}

// advertiseLocked replaces the broker addresses in a response with the proxy's.
func (p *Proxy) advertiseLocked(resp kmsg.Response) {
	walk(reflect.ValueOf(resp).Elem(), "", func(_ string, v reflect.Value) {
		host, port := v.FieldByName("Host"), v.FieldByName("Port")
		if host.IsValid() && port.IsValid() && port.Int() > 0 {
			front := p.frontLocked(net.JoinHostPort(host.String(), strconv.FormatInt(port.Int(), 10)))
			host.SetString(front.IP.String())
			port.SetInt(int64(front.Port))
		}
	})
}
