package kafka

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/access/localuser"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
)

// ErrInsecure is matched by the error for a listener on a non-loopback address that lacks TLS or
// authentication, and does not waive it.
var ErrInsecure = errors.New("kafka: the listener is not on a loopback address")

// Options configures a [Server]. Zero values select the defaults.
type Options struct {
	// TLS enables TLS on every connection. If nil, connections use plain TCP.
	TLS *tls.Config
	// Insecure allows plain TCP on a non-loopback address. Unless Access is set, any client that
	// can connect can read, write and delete everything.
	Insecure bool
	// Access configures authentication and authorization. If nil, every client that is admitted has full access.
	Access *access.Policy
	// NoAuthentication admits other users on a loopback address. The Log also withdraws its stored requirement that
	// clients authenticate.
	NoAuthentication bool
	// HasNodeCertificate reports whether a TLS client has proved to be a node of the cluster. Such a client is admitted
	// on a loopback address whatever its user. If nil, no client has.
	HasNodeCertificate func(*tls.ConnectionState) bool
	// Advertised is the host:port that clients are told to connect to (advertised.listeners). The
	// default is the listener's address or, for a wildcard address, the address that the client
	// connected to.
	Advertised string
	// Limits bounds the resources that clients can use.
	Limits Limits
	// Logger receives diagnostics. If nil, they are discarded.
	Logger *slog.Logger
	// Meter collects metrics. If nil, the server creates its own.
	Meter *Meter
	// Dial serves the connections of leat.Dial. If nil, they are rejected.
	Dial kafkatype.DialServer
}

// Apply returns o with a list of leat.KafkaOption applied. It skips those that are nil.
func Apply[Option ~func(*Options)](o Options, opts []Option) Options {
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	return o
}

// Security returns the options that decide who may connect.
func (o *Options) Security() clientauth.Security {
	return clientauth.Security{TLS: o.TLS, Access: o.Access, NoAuthentication: o.NoAuthentication, Insecure: o.Insecure}
}

// Validate returns a *[LimitError] for invalid limits, and another error for an invalid advertised
// address or access policy.
func (o Options) Validate() error {
	if err := o.validate(); err != nil {
		return &base.SettingError{Err: err}
	}
	return nil
}

func (o Options) validate() error {
	if o.Access != nil && o.Access.Err != nil {
		return o.Access.Err
	}
	limits := o.Limits.withDefaults()
	if err := limits.validate(); err != nil || o.Advertised == "" {
		return err
	}
	host, port, err := splitAddr(o.Advertised)
	if err != nil {
		return fmt.Errorf("kafka: invalid advertised address: %w", err)
	}
	if host == "" || port == 0 {
		return fmt.Errorf("kafka: advertised address %q must have a host and a port", o.Advertised)
	}
	return nil
}

// Server serves the connections of one listener.
type Server struct {
	backend Backend
	self    int32 // this node's ID
	opts    Options
	limits  Limits
	host    string // advertised host; if empty, the connection's local address is used
	port    int32
	// ownerOnly admits only the users that package localuser does. It is set before any connection is accepted.
	ownerOnly bool

	now       func() time.Time // monotonic, for measuring durations
	auth      *authenticator   // nil without Options.Access
	meter     *Meter
	requests  *budget // memory for frames and their decoded form
	sessions  *sessions
	responses *budget // memory for responses that clients have not read yet
	// decompressors holds the Decompressors for validating and searching batches, and so bounds
	// concurrent decompression. Each retains a buffer of up to
	// recordbatch.DefaultMaxDecompressedBytes.
	decompressors chan *recordbatch.Decompressor
	// recompressed bounds the bytes by which compression.type enlarges batches that wait to be
	// stored.
	recompressed *budget

	buffers    *sync.Pool                        // read buffers of connections; see bufpool.Objects for why it is a pointer
	memory     bufpool.Pool                      // buffers for frames and for batches read from disk
	deliveries bufpool.Objects[[]queue.Delivery] // for share fetches
	labels     context.Context                   // pprof labels
	ctx        context.Context                   // parent of all connection contexts
	cancel     context.CancelCauseFunc
	wg         sync.WaitGroup // connections

	// reservedFiles is the number of file descriptors that connections leave to the rest of the
	// process.
	reservedFiles int

	mu       sync.Mutex
	closing  bool
	ln       net.Listener
	conns    map[*conn]struct{}
	perAddr  map[string]*addrState
	rejected rejectionLog
	refused  rejectionLog // of other users

	denials       denialLog
	unsupported   denialLog
	shareSessions shareSessions
}

// rejectionLog rate-limits the logging of rejected connections.
type rejectionLog struct {
	lastLogged time.Time
	suppressed int // rejections since lastLogged
}

// rejectionLogInterval is the minimum time between log messages about rejected connections.
const rejectionLogInterval = time.Minute

// addrState is the state shared by the connections from one address.
type addrState struct {
	conns               int // guarded by Server.mu
	requests, responses *budget
}

// errServerClosed is the cancellation cause for the requests of a closed server.
var errServerClosed = errors.New("kafka: listener closed")

// NewServer returns a server for b. Call [Server.Serve] to start it.
//
// It returns a *[LimitError] for invalid limits, and another error for an invalid advertised
// address or certificate name mapping.
func NewServer(b Backend, o Options) (*Server, error) {
	if o.Meter == nil {
		o.Meter = new(Meter)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{backend: b, self: b.NodeID(), meter: o.Meter, opts: o, limits: o.Limits.withDefaults(),
		conns: make(map[*conn]struct{}), perAddr: make(map[string]*addrState)}
	if err := o.Validate(); err != nil {
		return nil, err
	}
	if o.Advertised != "" {
		s.host, s.port, _ = splitAddr(o.Advertised) // validated above
	}
	s.now = base.Steady(b.Clock())
	if o.Access != nil {
		var err error
		s.auth, err = newAuthenticator(s)
		if err != nil {
			return nil, err
		}
	}
	s.fitOpenFiles()
	s.requests, s.responses = newRequestBudget(s.limits.MemoryBytes), newBudget(s.limits.MemoryBytes)
	s.recompressed = newBudget(s.limits.MemoryBytes)
	s.sessions = newSessions(b.Clock(), &s.limits)
	s.shareSessions = shareSessions{limits: &s.limits, byKey: make(map[shareKey]*shareSession)}
	s.buffers = &sync.Pool{New: func() any { return new([readBufferBytes]byte) }}
	n := runtime.GOMAXPROCS(0)
	s.decompressors = make(chan *recordbatch.Decompressor, n)
	for range n {
		s.decompressors <- recordbatch.NewDecompressor(0)
	}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	return s, nil
}

// fitOpenFiles lowers the connection limits to fit the process's open file limit, less a reserve
// for storage. As with the defaults, one address gets at most half of the connections, which leaves
// the rest for other clients and cluster nodes.
func (s *Server) fitOpenFiles() {
	limit := openfiles.Limit()
	s.reservedFiles = openfiles.Reserved()
	most := max(limit-s.reservedFiles, 1)
	if s.limits.Connections <= most {
		return
	}
	s.opts.Logger.Warn("kafka: connection limit lowered below Limits.Connections (--max-connections) to fit the open file limit (ulimit -n)",
		"connections", most, "limits_connections", s.limits.Connections, "open_files", limit, "left_to_storage", s.reservedFiles)
	s.limits.Connections = most
	s.limits.ConnectionsPerAddr = min(s.limits.ConnectionsPerAddr, max(most/2, 1))
}

// acquireDecompressor waits for a Decompressor. There is only one per processor, because each can
// use a lot of memory. The caller must return it with releaseDecompressor.
func (s *Server) acquireDecompressor(ctx context.Context) (*recordbatch.Decompressor, error) {
	if err := ctx.Err(); err != nil { // the select would pick randomly if both cases were ready
		return nil, err
	}
	select {
	case d := <-s.decompressors:
		return d, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *Server) releaseDecompressor(d *recordbatch.Decompressor) { s.decompressors <- d }

func splitAddr(addr string) (host string, port int32, err error) {
	h, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	n, err := strconv.ParseUint(p, 10, 16)
	return h, int32(n), err
}

// Serve accepts and serves connections on ln, and always closes ln. It may be called only once.
//
// Serve blocks until ctx is done or [Server.Close] is called, and returns nil once all connections
// have ended. If the listener fails, Serve returns its error.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	switch err := s.begin(ctx, ln); {
	case errors.Is(err, errServerClosed):
		return ln.Close()
	case err != nil:
		return errors.Join(err, ln.Close())
	}
	stop := context.AfterFunc(ctx, s.stop)
	defer stop()
	if s.auth != nil && s.auth.storesUsers() {
		s.wg.Go(s.auth.watch)
	}
	err := s.accept(ln)
	s.stop()
	s.wg.Wait()
	return err
}

// Close stops the server without waiting. [Server.Serve] returns once all connections have ended.
func (s *Server) Close() { s.stop() }

// begin validates and registers the listener.
func (s *Server) begin(ctx context.Context, ln net.Listener) error {
	if s.opts.TLS == nil && !s.opts.Insecure && !isLoopback(ln.Addr()) {
		return fmt.Errorf("%w (%s): enable TLS (leat.WithKafkaTLS) or allow plaintext (leat.WithKafkaInsecure)", ErrInsecure, ln.Addr())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing {
		return errServerClosed
	}
	if s.ln != nil {
		return errors.New("kafka: Serve was already called")
	}
	s.ln = ln
	s.ownerOnly = localuser.IsLoopback(ln.Addr()) && s.opts.Security().IsUndecided()
	if s.auth != nil {
		s.auth.listen(ln.Addr())
	}
	s.labels = pprof.WithLabels(ctx, pprof.Labels("leat", "kafka connection", "listener", ln.Addr().String()))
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

// stop closes the listener and all connections without waiting.
func (s *Server) stop() {
	s.mu.Lock()
	s.closing = true
	ln := s.ln
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	s.cancel(errServerClosed)
	if ln != nil {
		_ = ln.Close() // fails if already closed, which accept reports
	}
	for _, c := range conns {
		if !c.handed.Load() {
			c.close(ClosedListener)
		}
	}
}

// accept runs until the listener is closed.
func (s *Server) accept(ln net.Listener) error {
	backoff := base.NewBackoff(base.SystemClock{}, 5*time.Millisecond, time.Second)
	var failing time.Time // when Accept started failing, or zero
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			backoff.Reset()
			if !failing.IsZero() {
				s.opts.Logger.Info("kafka: accepting connections again", "after", time.Since(failing).Round(time.Millisecond))
				failing = time.Time{}
			}
			s.start(nc)
			continue
		case s.ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("kafka: accepting connections: %w", err)
		}
		// For example, out of file descriptors. Existing connections continue.
		if failing.IsZero() {
			failing = time.Now()
			s.opts.Logger.Warn("kafka: accept failed; retrying", "err", err)
		}
		if backoff.Wait(s.ctx, nil) != nil {
			return nil
		}
	}
}

// start serves a new connection, or rejects it if a limit is exceeded.
func (s *Server) start(nc net.Conn) {
	host := nc.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	c := newConn(s, nc, host)
	s.meter.accepted.Add(1)
	hasFiles, inTime := openfiles.HasCapacity(nc, s.reservedFiles), s.mayConnect(host)
	s.mu.Lock()
	a := s.perAddr[host]
	full, why := "", ClosedLimit
	switch {
	case s.closing:
		full, why = "closing", ClosedListener
	case !hasFiles:
		full = "open file limit (ulimit -n)"
	case !inTime:
		full = "connection_creation_rate quota"
	case len(s.conns) >= s.limits.Connections:
		full = "Limits.Connections (--max-connections)"
	case a != nil && a.conns >= s.limits.ConnectionsPerAddr:
		full = "Limits.ConnectionsPerAddr (--max-connections-per-address)"
	default:
		if a == nil {
			a = &addrState{requests: newBudget(s.limits.MemoryBytesPerAddr), responses: newBudget(s.limits.MemoryBytesPerAddr)}
			s.perAddr[host] = a
		}
		a.conns++
		c.requests, c.responses = budgetShare{a.requests, s.requests}, budgetShare{a.responses, s.responses}
		s.conns[c] = struct{}{}
		s.wg.Add(1)
	}
	report, others := false, 0
	if full != "" && why == ClosedLimit {
		report, others = s.rejected.add(s.backend.Clock().Now())
	}
	s.mu.Unlock()
	if full != "" {
		if report {
			s.opts.Logger.Warn("kafka: connection rejected", "client", host, "limit", full, "others_since_last_line", others)
		}
		c.close(why)
		return
	}
	go func() {
		defer s.wg.Done()
		pprof.SetGoroutineLabels(s.labels) // inherited by the connection's writer and append goroutines
		c.run()
		s.mu.Lock()
		delete(s.conns, c)
		a.conns--
		if a.conns == 0 {
			delete(s.perAddr, host)
		}
		s.mu.Unlock()
	}()
}

// add counts a rejected connection. It reports whether to log it and, if so, how many were
// suppressed before it.
func (r *rejectionLog) add(now time.Time) (report bool, others int) {
	if !r.lastLogged.IsZero() && now.Sub(r.lastLogged) < rejectionLogInterval {
		r.suppressed++
		return false, 0
	}
	others, r.suppressed, r.lastLogged = r.suppressed, 0, now
	return true, others
}
