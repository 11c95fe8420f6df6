package console

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/leatlog/leat/internal/admin/partitioner"
)

const (
	// patience is how long brokers may take for what a page needs.
	patience = 15 * time.Second
	// readersMax bounds those who read or search records at a time: each holds one Fetch response and batchBytes.
	readersMax = 8
	// formBytesMax bounds a form. The largest has a record's value, or the offsets of a group.
	formBytesMax = 24 << 20
)

// Option is an option of New and Connect.
type Option func(*Console)

// ReadOnly refuses everything that changes something, and leaves its buttons out.
func ReadOnly() Option { return func(c *Console) { c.readOnly = true } }

// Login asks who comes for the name and password of a user of the brokers, who log in by SCRAM. All that he
// does then is done as that user: he sees and changes what rules let him, see docs/access.md. A session ends
// when it was not used for half an hour, and after 12 hours.
//
// For a Log the options are those of a listener, with leat.WithKafkaAccess among them; with Connect there
// are none, and the client's options log nobody in.
//
// Passwords are taken over TLS, and on addresses that only this machine reaches.
func Login(listener ...leat.KafkaOption) Option {
	return func(c *Console) { c.logins, c.listener = newLogins(), listener }
}

// WithLogger has diagnostics written to a logger. The default is none.
func WithLogger(l *slog.Logger) Option {
	return func(c *Console) {
		if l != nil {
			c.logger = l
		}
	}
}

// Console is the http.Handler. Its pages lie beside each other: the last element of the path says
// which one is meant, so that it works below any path, with http.StripPrefix and without.
type Console struct {
	readOnly bool
	logger   *slog.Logger
	log      *leat.Log // nil: other brokers, or the rights of a user
	options  []kgo.Opt // of clients
	listener []leat.KafkaOption
	memory   *memoryListener // nil: other brokers
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	secret   []byte // that tokens are made with
	readers  chan struct{}
	large    chan struct{} // see largeBatchesMax
	handlers map[string]handler
	pages    *pages

	// With Login, logins has a console for each who is here, whose user he is. Nobody looks through the
	// one that has them.
	logins *logins
	user   string
	expire func() // ends the session of user

	mu     sync.Mutex
	client *kgo.Client
	closed bool
	served chan struct{} // closed when the Log serves memory no longer; nil: it never did

	state state
}

// handler answers one page. An error becomes a page that tells it.
type handler func(w http.ResponseWriter, r *http.Request) error

// ErrClosed is what pages tell after Close.
var ErrClosed = errors.New("console: it is closed")

// New returns a console of a Log. Close it before the Log.
func New(log *leat.Log, opts ...Option) (*Console, error) {
	if log == nil {
		return nil, errors.New("console: New: the Log is nil")
	}
	memory := newMemoryListener(log)
	return newConsole(log, memory, []kgo.Opt{kgo.SeedBrokers(memoryAddr), kgo.Dialer(memory.dial)}, opts)
}

// Connect returns a console of the brokers that client options reach: at least kgo.SeedBrokers. An
// error is one about the options; brokers that cannot be reached are told in the pages.
func Connect(client []kgo.Opt, opts ...Option) (*Console, error) {
	return newConsole(nil, nil, client, opts)
}

func newConsole(log *leat.Log, memory *memoryListener, client []kgo.Opt, opts []Option) (*Console, error) {
	c := &Console{log: log, memory: memory, options: slices.Clone(client), logger: slog.New(slog.DiscardHandler), secret: []byte(rand.Text()), readers: make(chan struct{}, readersMax), large: make(chan struct{}, largeBatchesMax), pages: new(pages)}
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
		"download": c.download, "groups": c.groups, "group": c.group, "cluster": c.cluster,
		"users": c.accessPage(c.users, c.changeUser), "rights": c.accessPage(c.rights, c.changeRights),
		"quotas":    c.accessPage(c.quotas, c.changeQuotas),
		"style.css": asset("style.css", "text/css; charset=utf-8"), "script.js": asset("script.js", "text/javascript; charset=utf-8"),
		"icon.svg": asset("icon.svg", "image/svg+xml"),
	}
}

func (c *Console) clientOptions() []kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9) // later ones name no topics, which the client then asks for and keeps
	own := []kgo.Opt{
		kgo.MaxVersions(versions),
		kgo.ClientID("leat-console"),
		kgo.RetryTimeout(patience),
		kgo.MetadataMinAge(changePause), // what was just changed is asked for again
		kgo.MetadataMaxAge(time.Hour),   // the most that it takes: nobody needs it while nobody looks
		kgo.RecordPartitioner(partitioner.ByChoice(kgo.StickyKeyPartitioner(nil))),
		kgo.ProducerBatchMaxBytes(formBytesMax),
		kgo.BrokerMaxWriteBytes(2 * formBytesMax),
		kgo.ProducerLinger(0),
		kgo.RecordDeliveryTimeout(patience),
		kgo.UnknownTopicRetries(2),
	}
	return append(own, c.options...)
}

// connect returns the client, which is made when somebody looks for the first time.
func (c *Console) connect() (*kgo.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	if c.client != nil {
		return c.client, nil
	}
	client, err := kgo.NewClient(c.clientOptions()...)
	if err != nil {
		return nil, err
	}
	c.serveMemory()
	c.client = client
	return client, nil
}

// serveMemory lets clients reach the Log, once c.mu is held.
func (c *Console) serveMemory() {
	if c.log != nil && c.served == nil {
		c.served = make(chan struct{})
		go c.awaitMemory() // Close waits for it
	}
}

func (c *Console) awaitMemory() {
	defer close(c.served)
	err := c.log.ServeKafka(c.ctx, c.memory, append([]leat.KafkaOption{leat.WithKafkaAdvertised(memoryAddr)}, c.listener...)...)
	if err != nil && !errors.Is(err, leat.ErrClosed) {
		c.logger.Error("console: the log does not serve it", "err", err)
	}
}

func (c *Console) admin() (*kadm.Client, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	return kadm.NewClient(client), nil
}

// Close ends what pages are waiting for and closes the connections. It may be called again.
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

// ServeHTTP answers a page.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	r = r.WithContext(ctx)
	err := c.serve(w, r)
	if err == nil || r.Context().Err() != nil && c.ctx.Err() == nil { // nobody waits for the answer any more
		return
	}
	c.fail(w, r, err)
}

func (c *Console) serve(w http.ResponseWriter, r *http.Request) error {
	if r.URL.Path == "" { // of http.StripPrefix: links lead from a directory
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
		return &pageError{status: http.StatusMethodNotAllowed, text: "Pages are read with GET and changed with POST.", todo: "Use one of them."}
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
	}
	return serve(w, r)
}

var errNoPage = &pageError{status: http.StatusNotFound, text: "There is no such page.", todo: "The menu above has all of them."}

// refreshing is the key of a context for a page that looks again by itself.
type refreshing struct{}

// within bounds what a page asks brokers for.
func within(r *http.Request) (context.Context, context.CancelFunc) {
	ctx := r.Context()
	if r.Header.Get("Leat-Refresh") != "" { // the script says so
		ctx = context.WithValue(ctx, refreshing{}, true)
	}
	return context.WithTimeoutCause(ctx, patience, fmt.Errorf("the brokers did not answer within %s", patience))
}
