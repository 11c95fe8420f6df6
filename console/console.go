package console

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/base/statelog"
)

const (
	// requestTimeout bounds the broker requests of one page.
	requestTimeout = 15 * time.Second
	// readersMax bounds concurrent reads and searches of records. Each holds one Fetch response and
	// batchBytes.
	readersMax = 8
	// formBytesMax bounds the size of a form. The largest forms carry a record's value or a group's
	// offsets.
	formBytesMax = 24 << 20
)

// Option configures a [Console] in [New] and [Connect].
type Option func(*Console)

// ReadOnly rejects all changes and hides their controls.
func ReadOnly() Option { return func(c *Console) { c.readOnly = true } }

// Login requires users to log in with their broker credentials, using SCRAM. Every request is then
// made as that user and is subject to the user's ACLs; see docs/how-to/access.md. A session expires after
// 30 minutes of inactivity, or 12 hours after login.
//
// With [New], pass the options of a Kafka listener, including [leat.WithKafkaAccess]. With
// [Connect], pass no options; the client options must not configure SASL.
// With either, Login(leat.WithKafkaNoAuthentication()) shows no login page, and gives everyone whom your middleware admits
// full access, on any address.
//
// Passwords are accepted only over TLS, on a loopback address or on a Unix socket.
func Login(listener ...leat.KafkaOption) Option {
	return func(c *Console) { c.logins, c.listener = newLogins(), listener }
}

// WithLogger sets the logger. By default, warnings and errors go to [slog.Default].
func WithLogger(l *slog.Logger) Option {
	return func(c *Console) {
		if l != nil {
			c.logger = l
		}
	}
}

// Console is an [http.Handler] that serves the web console. It routes by the last element of the
// request path, so it works under any prefix, with or without [http.StripPrefix].
type Console struct {
	readOnly bool
	logger   *slog.Logger
	log      *leat.Log // nil for remote brokers and for user sessions
	options  []kgo.Opt // client options
	listener []leat.KafkaOption
	memory   *inprocess.Listener // nil for remote brokers
	ctx      context.Context     // cancelled by Close
	cancel   context.CancelFunc
	readers  chan struct{}
	large    chan struct{} // see largeBatchesMax
	handlers map[string]handler
	pages    *pages
	formats  formats
	servers  *shutdowns
	// selectionTime and searchedJobsMax replace their constants, unless they are 0.
	selectionTime   time.Duration
	searchedJobsMax int

	// With Login, the root Console only routes requests: logins holds one Console per session, and
	// user is set in those.
	logins *logins
	user   string
	expire func() // ends the user's session
	// waived is set if the program has turned authentication off, so that every visitor is admitted.
	waived bool

	mu     sync.Mutex
	client *kgo.Client
	closed bool
	served chan struct{} // closed when the in-memory listener stops; nil if it never started
	// produced has, by name, the version of up to producedTopicsMax topics when client first produced to them.
	produced map[string]topicVersion

	state       state
	submissions submissions
}

// handler serves one page. A returned error is rendered as an error page.
type handler func(w http.ResponseWriter, r *http.Request) error

// ErrClosed is the error that pages show after [Console.Close].
var ErrClosed = errors.New("console: closed")

// New returns a console for log. Close the console before the Log.
func New(log *leat.Log, opts ...Option) (*Console, error) {
	if log == nil {
		return nil, errors.New("console: New: the Log is nil")
	}
	memory := inprocess.NewListener(log)
	return newConsole(log, memory, []kgo.Opt{kgo.SeedBrokers(inprocess.Addr), kgo.Dialer(memory.Dial)}, opts)
}

// Connect returns a console for remote brokers. The client options must include at least
// kgo.SeedBrokers.
//
// Connect returns an error only for invalid options. Unreachable brokers are reported on the pages.
func Connect(client []kgo.Opt, opts ...Option) (*Console, error) {
	return newConsole(nil, nil, client, opts)
}

func newConsole(log *leat.Log, memory *inprocess.Listener, client []kgo.Opt, opts []Option) (*Console, error) {
	c := &Console{log: log, memory: memory, options: slices.Clone(client), logger: statelog.OrDefault(nil), readers: make(chan struct{}, readersMax), large: make(chan struct{}, largeBatchesMax), pages: new(pages), servers: new(shutdowns)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	for _, o := range opts {
		if o != nil {
			o(c)
		}
	}
	if err := kgo.ValidateOpts(c.clientOptions()...); err != nil {
		return nil, fmt.Errorf("console: %w", err)
	}
	// Without this option, a page waits indefinitely for a record whose outcome is unknown. The client rejects
	// it beside a transactional id, with which the console cannot produce anyway.
	if bounded := kgo.AllowIdempotentProduceCancellation(); kgo.ValidateOpts(append(c.clientOptions(), bounded)...) == nil {
		c.options = append(c.options, bounded)
	}
	if c.logins != nil {
		if err := c.checkLogin(); err != nil {
			return nil, err
		}
	}
	c.handlers = c.allPages()
	return c, nil
}

func (c *Console) allPages() map[string]handler {
	return map[string]handler{
		"": c.overview, "topics": c.topics, "topic": c.topic, "records": c.records, "find": c.find, "record": c.record,
		"download": c.download, "table": c.table, "stream": c.stream, "groups": c.groups, "group": c.group, "queues": c.queues, "queue": c.queue, "cluster": c.cluster,
		"jobs": c.jobs, "job": c.job, "schedules": c.schedules, "aggregate": c.aggregate,
		"users": c.accessPage(c.users, c.changeUser), "rights": c.accessPage(c.acls, c.changeACLs),
		"quotas":    c.accessPage(c.quotas, c.changeQuotas),
		"style.css": asset("style.css", "text/css; charset=utf-8"), "script.js": asset("script.js", "text/javascript; charset=utf-8"),
		"icon.svg": asset("icon.svg", "image/svg+xml"),
	}
}

func (c *Console) clientOptions() []kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9) // later versions omit topic names, so kgo would fetch and cache their metadata
	own := []kgo.Opt{
		kgo.MaxVersions(versions),
		kgo.ClientID("leat-console"),
		kgo.RetryTimeout(requestTimeout),
		kgo.MetadataMinAge(changePause), // pages read metadata right after changing it
		kgo.MetadataMaxAge(time.Hour),   // kgo's maximum; an idle console needs no metadata
		kgo.RecordPartitioner(adminclient.PartitionByChoice(kgo.StickyKeyPartitioner(nil))),
		kgo.ProducerBatchMaxBytes(formBytesMax),
		kgo.BrokerMaxWriteBytes(2 * formBytesMax),
		kgo.ProducerLinger(0),
		kgo.RecordDeliveryTimeout(requestTimeout),
		kgo.UnknownTopicRetries(2),
	}
	return append(own, c.options...)
}

// connect returns the client, and creates it on first use.
func (c *Console) connect() (*kgo.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	if c.client != nil {
		return c.client, nil
	}
	client, err := newClient(c.clientOptions())
	if err != nil {
		return nil, err
	}
	c.serveMemory()
	c.client = client
	return client, nil
}

// newClient returns a client that does not wait for silent nodes.
func newClient(opts []kgo.Opt) (*kgo.Client, error) {
	plain, err := kgo.NewClient(opts...) // only a client reveals the dialer that opts result in
	if err != nil {
		return nil, err
	}
	dial, ok := plain.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
	if !ok {
		return plain, nil
	}
	dial = adminclient.FailSilent(dial, len(plain.SeedBrokers()), probeTimeout, shunTime)
	plain.Close()
	return kgo.NewClient(append(opts, kgo.DialTLSConfig(nil), kgo.Dialer(dial))...)
}

// serveMemory starts serving the Log on the in-memory listener. c.mu must be held.
func (c *Console) serveMemory() {
	if c.log != nil && c.served == nil {
		c.served = make(chan struct{})
		go c.awaitMemory() // Close waits for it
	}
}

func (c *Console) awaitMemory() {
	defer close(c.served)
	err := c.memory.Serve(c.ctx, c.listener...)
	if err != nil && !errors.Is(err, leat.ErrClosed) {
		c.logger.Error("console: in-memory Kafka listener failed", "err", err)
	}
}

func (c *Console) admin() (*kadm.Client, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	return kadm.NewClient(client), nil
}

// Close cancels requests in progress and closes the broker connections. It is idempotent.
func (c *Console) Close() error {
	c.mu.Lock()
	client, served := c.client, c.served
	c.client, c.closed = nil, true
	c.mu.Unlock()
	c.cancel()
	if c.logins != nil {
		c.logins.close()
	}
	if client != nil {
		client.Close()
	}
	if served != nil {
		<-served
	}
	return nil
}

// ServeHTTP implements [http.Handler].
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.servers.of(r) // as early as possible: a server does not report a Shutdown that has already begun
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	if !isExpectedHost(r) {
		http.Error(w, "On a loopback address, this console accepts only the host name localhost and IP addresses.", http.StatusMisdirectedRequest)
		return
	}
	required, changed := c.lacksAuthentication(r)
	if required {
		http.Error(w, needsAuthentication, http.StatusForbidden)
		return
	}
	if err := c.checkVisitor(r); err != nil {
		http.Error(w, "Access denied: "+err.Error()+".", http.StatusForbidden)
		return
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx := r.Context()
	if r.Method == http.MethodPost { // a second click disconnects the first request, which must not stop halfway
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	r = r.WithContext(ctx)
	watcher.Go(func() {
		defer cancel()
		c.awaitRequirement(r, changed)
	})
	err := c.serve(w, r)
	if err == nil || r.Context().Err() != nil && c.ctx.Err() == nil { // the browser has disconnected
		return
	}
	c.fail(w, r, err)
}

func (c *Console) serve(w http.ResponseWriter, r *http.Request) error {
	if r.URL.Path == "" { // after http.StripPrefix; relative links need the trailing slash
		asked, _, _ := strings.Cut(r.RequestURI, "?")
		w.Header().Set("Location", "./"+path.Base("/"+asked)+"/")
		w.WriteHeader(http.StatusMovedPermanently)
		return nil
	}
	name := path.Base(r.URL.Path)
	if strings.HasSuffix(r.URL.Path, "/") {
		name = ""
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodPost {
		w.Header().Set("Allow", "GET, HEAD, POST")
		return &pageError{status: http.StatusMethodNotAllowed, text: "Method not allowed.", todo: "Use GET to read a page, or POST to make a change."}
	}
	if c.logins != nil {
		return c.serveVisitor(w, r, name)
	}
	serve, ok := c.handlers[name]
	if !ok {
		return errNoPage
	}
	if r.Method == http.MethodPost {
		if err := c.admit(w, r); err != nil {
			return err
		}
		return c.submit(w, r, name, serve)
	}
	return serve(w, r)
}

var errNoPage = &pageError{status: http.StatusNotFound, text: "Page not found.", todo: "Choose a page from the menu."}

// refreshing is the context key that marks an automatic page refresh.
type refreshing struct{}

// requestContext returns the context for a page's broker requests, bounded by requestTimeout.
func requestContext(r *http.Request) (context.Context, context.CancelFunc) {
	ctx := r.Context()
	if r.Header.Get("Leat-Refresh") != "" { // set by script.js
		ctx = context.WithValue(ctx, refreshing{}, true)
	}
	return context.WithTimeoutCause(ctx, requestTimeout, fmt.Errorf("the brokers did not respond within %s", requestTimeout))
}
