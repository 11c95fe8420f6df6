package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"runtime/pprof"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/openfiles"
	"github.com/leatlog/leat/internal/recordbatch"
)

// ErrInsecure is returned for a listener that others than this machine can reach,
// without TLS and without Options.Insecure.
var ErrInsecure = errors.New("kafka: the listener is not on a loopback address: set TLS (leat.WithKafkaTLS), or allow it without (leat.WithKafkaInsecure)")

// Options say how a listener is served. Zero values are the defaults.
type Options struct {
	// TLS makes every connection use it; nil is plain TCP.
	TLS *tls.Config
	// Insecure allows plain TCP on an address other than loopback. Whoever can
	// connect can read, write and delete everything.
	Insecure bool
	// Access says who may connect, and who may do what; nil lets everybody do everything.
	Access *access.Policy
	// NoAuthentication withdraws a node's demand that the cluster's clients authenticate. The Log
	// reads it, the server does not.
	NoAuthentication bool
	// Advertised is the host:port that clients are told to connect to
	// (advertised.listeners). Empty: the listener's own address, or if that is not
	// one address, the one that the client reached.
	Advertised string
	// Limits bound what clients can use.
	Limits Limits
	// Logger receives diagnostics; nil means none.
	Logger *slog.Logger
	// Meter counts; nil means one of this listener's own.
	Meter *Meter
}

// Server serves the connections of one listener.
type Server struct {
	backend Backend
	self    int32 // the node's id
	opts    Options
	limits  Limits
	host    string // advertised; empty: ask the connection
	port    int32

	now      func() time.Time // for measuring
	door     *door            // nil without Options.Access
	meter    *Meter
	requests *budget // what frames and their decoded form take
	sessions *sessions
	answers  *budget // what answers take that are not read yet
	// unpack has a Decompressor for each batch that is unpacked at a time, to be
	// validated or searched. Each keeps its buffer, of
	// recordbatch.DefaultMaxDecompressedBytes at most.
	unpack chan *recordbatch.Decompressor
	// recompressed bounds how much larger compression.type makes the batches that wait to be stored.
	recompressed *budget

	buffers sync.Pool       // of readers
	memory  lender          // for what is read from disk to be sent, and for frames
	labels  context.Context // for profiles
	ctx     context.Context // of all connections
	cancel  context.CancelCauseFunc
	wg      sync.WaitGroup // connections

	// leave is how many files connections leave to the rest of the process.
	leave int

	mu      sync.Mutex
	closing bool
	ln      net.Listener
	conns   map[*conn]struct{}
	perAddr map[string]*addrState
	refused refusals

	denials denialLog
}

// refusals is what there is to say about connections that found no room.
type refusals struct {
	told  time.Time // when it was said last
	since int       // how many there were after that
}

// refusalPause is the least time between two lines of the log about refused connections.
const refusalPause = time.Minute

// addrState is what the connections from one address share.
type addrState struct {
	conns             int // guarded by Server.mu
	requests, answers *budget
}

// errServerClosed is why the requests of a server that is closed end.
var errServerClosed = errors.New("kafka: the listener is closed")

// NewServer returns a server that has not begun. The error is a *LimitError or
// about the address to advertise.
func NewServer(b Backend, o Options) (*Server, error) {
	if o.Meter == nil {
		o.Meter = new(Meter)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{backend: b, self: b.NodeID(), meter: o.Meter, opts: o, limits: o.Limits.withDefaults(),
		conns: make(map[*conn]struct{}), perAddr: make(map[string]*addrState)}
	if err := s.limits.validate(); err != nil {
		return nil, err
	}
	if o.Advertised != "" {
		var err error
		if s.host, s.port, err = splitAddr(o.Advertised); err != nil {
			return nil, fmt.Errorf("kafka: the address to advertise: %w", err)
		}
		if s.host == "" || s.port == 0 {
			return nil, fmt.Errorf("kafka: the address to advertise must have a host and a port, %q has not", o.Advertised)
		}
	}
	s.now = base.Steady(b.Clock())
	if o.Access != nil {
		var err error
		if s.door, err = newDoor(s); err != nil {
			return nil, err
		}
	}
	s.fitOpenFiles()
	s.requests, s.answers = newBudget(s.limits.MemoryBytes), newBudget(s.limits.MemoryBytes)
	s.recompressed = newBudget(s.limits.MemoryBytes)
	s.sessions = newSessions(b.Clock(), &s.limits)
	s.buffers.New = func() any { return new([readBufferBytes]byte) }
	n := runtime.GOMAXPROCS(0)
	s.unpack = make(chan *recordbatch.Decompressor, n)
	for range n {
		s.unpack <- recordbatch.NewDecompressor(0)
	}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	return s, nil
}

// fitOpenFiles bounds the connections by what the process may have open, of which they
// leave a part to storage. One address gets half of them at most, as by default: the others
// are for other clients, and for the nodes of a cluster.
func (s *Server) fitOpenFiles() {
	limit := openfiles.Limit()
	s.leave = openfiles.Reserved()
	most := max(limit-s.leave, 1)
	if s.limits.Connections <= most {
		return
	}
	s.opts.Logger.Warn("kafka: fewer connections than Limits.Connections, for the process may have few files open (ulimit -n)",
		"connections", most, "limits_connections", s.limits.Connections, "open_files", limit, "left_to_storage", s.leave)
	s.limits.Connections = most
	s.limits.ConnectionsPerAddr = min(s.limits.ConnectionsPerAddr, max(most/2, 1))
}

// borrowUnpacker waits for one of the Decompressors, of which there are as many as
// processors: each may unpack to a lot. It is to be given to returnUnpacker.
func (s *Server) borrowUnpacker(ctx context.Context) (*recordbatch.Decompressor, error) {
	if err := ctx.Err(); err != nil { // else it would be chance which of both is seen
		return nil, err
	}
	select {
	case d := <-s.unpack:
		return d, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *Server) returnUnpacker(d *recordbatch.Decompressor) { s.unpack <- d }

func splitAddr(addr string) (host string, port int32, err error) {
	h, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	n, err := strconv.ParseUint(p, 10, 16)
	return h, int32(n), err
}

// Serve accepts connections until ctx ends or Close is called, and returns nil when
// all of them have ended; or the error of the listener, which it closes in any case.
// It may be called once.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	switch err := s.begin(ln); {
	case errors.Is(err, errServerClosed):
		return ln.Close()
	case err != nil:
		return errors.Join(err, ln.Close())
	}
	stop := context.AfterFunc(ctx, s.stop)
	defer stop()
	if s.door != nil && s.door.storesUsers() {
		s.wg.Go(s.door.watch)
	}
	err := s.accept(ln)
	s.stop()
	s.wg.Wait()
	return err
}

// Close ends what Serve does; Serve returns when all has ended.
func (s *Server) Close() { s.stop() }

// begin checks the listener and remembers it.
func (s *Server) begin(ln net.Listener) error {
	if s.opts.TLS == nil && !s.opts.Insecure && !isLoopback(ln.Addr()) {
		return fmt.Errorf("%w (%s)", ErrInsecure, ln.Addr())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return errServerClosed
	}
	if s.ln != nil {
		return errors.New("kafka: Serve was called before")
	}
	s.ln = ln
	if s.door != nil {
		s.door.listen(ln.Addr())
	}
	s.labels = pprof.WithLabels(context.Background(), pprof.Labels("leat", "kafka connection", "listener", ln.Addr().String()))
	if s.host == "" {
		if a, ok := ln.Addr().(*net.TCPAddr); ok && !a.IP.IsUnspecified() {
			s.host, s.port = a.IP.String(), int32(a.Port)
		}
	}
	return nil
}

// isLoopback reports whether only this machine can reach an address.
func isLoopback(a net.Addr) bool {
	switch a := a.(type) {
	case *net.TCPAddr:
		return a.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// stop makes everything end and does not wait for it.
func (s *Server) stop() {
	s.mu.Lock()
	s.closing = true
	ln := s.ln
	conns := make([]*conn, 0, len(s.conns))
	for c := range s.conns {
		conns = append(conns, c)
	}
	s.mu.Unlock()
	s.cancel(errServerClosed)
	if ln != nil {
		_ = ln.Close() // a second time it fails, and accept tells of the first
	}
	for _, c := range conns {
		c.close(ClosedListener)
	}
}

// accept runs until the listener is closed.
func (s *Server) accept(ln net.Listener) error {
	pause := time.Duration(0)
	var failing time.Time // since when; zero: it is not
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			if pause = 0; !failing.IsZero() {
				s.opts.Logger.Info("kafka: connections are accepted again", "after", time.Since(failing).Round(time.Millisecond))
				failing = time.Time{}
			}
			s.start(nc)
			continue
		case s.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("kafka: accepting connections: %w", err)
		}
		// Too few descriptors, say: those who have connections go on.
		if failing.IsZero() {
			failing = time.Now()
			s.opts.Logger.Warn("kafka: no connection can be accepted; it is tried again", "err", err)
		}
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		t := time.NewTimer(pause)
		select {
		case <-t.C:
		case <-s.ctx.Done():
			t.Stop()
			return nil
		}
	}
}

// start runs a connection, unless there are too many.
func (s *Server) start(nc net.Conn) {
	host := nc.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	c := newConn(s, nc, host)
	s.meter.accepted.Add(1)
	room, inTime := openfiles.Room(nc, s.leave), s.mayConnect(host)
	s.mu.Lock()
	a := s.perAddr[host]
	full, why := "", ClosedLimit
	switch {
	case s.closing:
		full, why = "closing", ClosedListener
	case !room:
		full = "open files of the process (ulimit -n)"
	case !inTime:
		full = "the quota connection_creation_rate"
	case len(s.conns) >= s.limits.Connections:
		full = "Limits.Connections"
	case a != nil && a.conns >= s.limits.ConnectionsPerAddr:
		full = "Limits.ConnectionsPerAddr"
	default:
		if a == nil {
			a = &addrState{requests: newBudget(s.limits.MemoryBytesPerAddr), answers: newBudget(s.limits.MemoryBytesPerAddr)}
			s.perAddr[host] = a
		}
		a.conns++
		c.requests, c.answers = share{a.requests, s.requests}, share{a.answers, s.answers}
		s.conns[c] = struct{}{}
		s.wg.Add(1)
	}
	tell, others := false, 0
	if full != "" && why == ClosedLimit {
		tell, others = s.refused.add(s.backend.Clock().Now())
	}
	s.mu.Unlock()
	if full != "" {
		if tell {
			s.opts.Logger.Warn("kafka: connections are refused", "client", host, "limit", full, "others_since_last_line", others)
		}
		c.close(why)
		return
	}
	go func() {
		defer s.wg.Done()
		pprof.SetGoroutineLabels(s.labels) // its writer and its appends inherit them
		c.run()
		s.mu.Lock()
		delete(s.conns, c)
		if a.conns--; a.conns == 0 {
			delete(s.perAddr, host)
		}
		s.mu.Unlock()
	}()
}

// add counts a refused connection, and tells whether to say so, with how many others that
// nothing was said of.
func (r *refusals) add(now time.Time) (tell bool, others int) {
	if !r.told.IsZero() && now.Sub(r.told) < refusalPause {
		r.since++
		return false, 0
	}
	others, r.since, r.told = r.since, 0, now
	return true, others
}
