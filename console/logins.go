package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat/internal/kafka"
)

const (
	// sessionsMax bounds the sessions. Beyond it, the least recently used session is evicted.
	sessionsMax = 50
	// sessionIdle is the idle timeout of a session, and sessionLife its maximum lifetime.
	sessionIdle = 30 * time.Minute
	sessionLife = 12 * time.Hour
	// loginsMax bounds concurrent login attempts, which brokers delay after repeated failures.
	loginsMax = 16
	// sessionCookie is the name of the session cookie.
	sessionCookie = "leat_console_user"
)

// logins is the session store. It keeps only hashes of the cookies, so that a memory dump does not
// reveal them.
type logins struct {
	entering chan struct{}

	mu       sync.Mutex
	sessions map[[sha256.Size]byte]*session
	closed   bool
	ended    sync.WaitGroup // goroutines that close sessions; Add requires mu and !closed
}

// session is the state of a logged-in user.
type session struct {
	console     *Console
	began, used time.Time
	timer       *time.Timer // expires the session
}

func newLogins() *logins {
	return &logins{entering: make(chan struct{}, loginsMax), sessions: make(map[[sha256.Size]byte]*session)}
}

// add starts a session, and returns its cookie value.
func (l *logins) add(one *Console) (string, error) {
	cookie := rand.Text()
	key := sha256.Sum256([]byte(cookie))
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return "", ErrClosed
	}
	if len(l.sessions) >= sessionsMax {
		var oldest [sha256.Size]byte
		var since time.Time
		for k, s := range l.sessions {
			if since.IsZero() || s.used.Before(since) {
				oldest, since = k, s.used
			}
		}
		l.removeLocked(oldest)
	}
	one.expire = func() { l.remove(key) }
	now := time.Now()
	s := &session{console: one, began: now, used: now}
	s.timer = time.AfterFunc(sessionIdle, one.expire)
	l.sessions[key] = s
	return cookie, nil
}

// find returns the console of the request's session, or nil if there is none.
func (l *logins) find(r *http.Request) *Console {
	cookie, err := r.Cookie(sessionCookie)
	if err != nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.sessions[sha256.Sum256([]byte(cookie.Value))]
	if s == nil {
		return nil
	}
	s.used = time.Now()
	s.timer.Reset(min(sessionIdle, s.began.Add(sessionLife).Sub(s.used)))
	return s.console
}

func (l *logins) remove(key [sha256.Size]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(key)
}

// removeLocked ends a session. It closes the session's console in a goroutine, because the caller
// may be one of that console's requests.
func (l *logins) removeLocked(key [sha256.Size]byte) {
	s := l.sessions[key]
	if s == nil || l.closed {
		return
	}
	delete(l.sessions, key)
	s.timer.Stop()
	l.ended.Go(s.console.end)
}

func (l *logins) close() {
	l.mu.Lock()
	l.closed = true
	all := l.sessions
	l.sessions = nil
	l.mu.Unlock()
	for _, s := range all {
		s.timer.Stop()
		s.console.end()
	}
	l.ended.Wait()
}

// end closes c and logs any error.
func (c *Console) end() {
	if err := c.Close(); err != nil {
		c.logger.Error("console: closing session failed", "err", err)
	}
}

// checkLogin returns an error if the options make login impossible, or already authenticate the
// client.
func (c *Console) checkLogin() error {
	var o kafka.Options
	for _, opt := range c.listener {
		if opt != nil {
			opt(&o)
		}
	}
	if o.Access == nil && o.NoAuthentication {
		c.logins, c.waived = nil, true
		return nil
	}
	if c.log != nil {
		if o.Access == nil {
			return errors.New("console: Login: authentication is not configured: pass leat.WithKafkaAccess, as for the Log's listener")
		}
		return o.Access.Err
	}
	if len(c.listener) > 0 {
		return errors.New("console: Login: listener options apply only to a Log, not to Connect")
	}
	client, err := kgo.NewClient(c.options...) // does not connect yet
	if err != nil {
		return fmt.Errorf("console: %w", err)
	}
	defer client.Close()
	if m, ok := client.OptValue(kgo.SASL).([]sasl.Mechanism); ok && len(m) > 0 {
		return errors.New("console: Login: the client options have credentials that all users would share: omit kgo.SASL")
	}
	return nil
}

// forUser returns a console that authenticates as user, whose browser is at address from.
func (c *Console) forUser(user, password string, from net.Addr) *Console {
	one := &Console{readOnly: c.readOnly, logger: c.logger, readers: c.readers, large: c.large, pages: c.pages, servers: c.servers, formats: c.formats, user: user}
	one.ctx, one.cancel = context.WithCancel(c.ctx)
	auth := scram.Auth{User: user, Pass: password}
	one.options = append(slices.Clone(c.options), kgo.SASL(auth.AsSha256Mechanism(), auth.AsSha512Mechanism()))
	if c.memory != nil {
		one.options = append(one.options, kgo.Dialer(c.memory.DialFor(from)))
	}
	one.handlers = one.allPages()
	return one
}

// authenticate authenticates with a seed broker. It tries the next broker only if one is
// unreachable, so that a wrong password counts as a single failure.
func (c *Console) authenticate(ctx context.Context) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	err = errors.New("no broker is available")
	for _, b := range client.SeedBrokers() {
		if _, err = b.Request(ctx, kmsg.NewPtrMetadataRequest()); err == nil || ctx.Err() != nil ||
			errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, kerr.UnsupportedSaslMechanism) {
			break
		}
	}
	return err
}

// serveVisitor routes a request to its session's console, or redirects to the login page.
func (c *Console) serveVisitor(w http.ResponseWriter, r *http.Request, name string) error {
	switch name {
	case "style.css", "script.js", "icon.svg":
		return c.handlers[name](w, r)
	case "login":
		return c.login(w, r)
	}
	one := c.logins.find(r)
	switch {
	case one == nil && name == "logout":
		return redirect(w, r, "login")
	case one == nil && r.Method == http.MethodPost:
		return &pageError{status: http.StatusForbidden, text: "Your session has expired, and nothing was changed.", todo: "Log in, and submit the form again."}
	case one == nil && c.handlers[name] == nil:
		return errNoPage
	case one == nil:
		if r.URL.RawQuery != "" {
			name += "?" + r.URL.RawQuery
		}
		return redirect(w, r, "login", "to", name)
	case name == "logout" && r.Method == http.MethodPost:
		if err := c.checkForm(w, r); err != nil {
			return err
		}
		one.expire()
		c.setSession(w, r, "")
		return redirect(w, r, "login")
	}
	one.ServeHTTP(w, r)
	return nil
}

// setSession sets the session cookie, or deletes it if value is empty.
func (c *Console) setSession(w http.ResponseWriter, r *http.Request, value string) {
	cookie := &http.Cookie{Name: sessionCookie, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: overTLS(r)}
	if value == "" {
		cookie.MaxAge = -1
	}
	http.SetCookie(w, cookie)
}

// overTLS reports whether the browser uses TLS, to this server or to a proxy.
func overTLS(r *http.Request) bool {
	return r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https"
}

// isConfidential reports whether the request arrived over TLS, loopback or a Unix socket.
func isConfidential(r *http.Request) bool {
	if overTLS(r) {
		return true
	}
	switch at := r.Context().Value(http.LocalAddrContextKey).(type) {
	case *net.TCPAddr:
		return at.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	}
	return false
}

// loginData is the data of the login page.
type loginData struct{ To, User string }

// login serves the login form and handles its submission.
func (c *Console) login(w http.ResponseWriter, r *http.Request) error {
	if !isConfidential(r) {
		return &pageError{status: http.StatusForbidden, text: "Logging in requires TLS.", todo: "Open this page over HTTPS or on localhost. A proxy that terminates TLS must set X-Forwarded-Proto: https."}
	}
	if r.Method != http.MethodPost {
		p := page{Title: "Log in", Data: &loginData{To: r.URL.Query().Get("to")}}
		hadSession := len(r.CookiesNamed(sessionCookie)) > 0 // logging out deletes the cookie
		if hadSession && c.logins.find(r) == nil {
			p.Gaps = []string{"Your session has ended. Log in again."}
		}
		return c.render(w, r, "login", http.StatusOK, p)
	}
	if err := c.checkForm(w, r); err != nil {
		return err
	}
	d := loginData{To: r.PostForm.Get("to"), User: r.PostForm.Get("user")}
	one, err := c.admitUser(r, d.User, r.PostForm.Get("password"))
	if err != nil {
		switch {
		case errors.Is(err, kerr.SaslAuthenticationFailed):
			err = &pageError{status: http.StatusForbidden, field: "password", text: "Incorrect user name or password."}
		case errors.Is(err, kerr.UnsupportedSaslMechanism), errors.Is(err, kerr.IllegalSaslState):
			err = &pageError{status: http.StatusForbidden, text: "These brokers do not support SCRAM authentication, which the console requires."}
		default:
			err = unreachable(r.Context(), err)
			c.logger.Debug("console: request failed", "path", r.URL.Path, "err", err)
		}
		return c.render(w, r, "login", http.StatusOK, page{Title: "Log in", Data: &d, failed: &form{name: "login", err: asPageError(err)}})
	}
	cookie, err := c.logins.add(one)
	if err != nil {
		one.end()
		return err
	}
	c.setSession(w, r, cookie)
	w.Header().Set("Location", c.pageAt(d.To))
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// admitUser verifies a user's password, and returns a console for the user.
func (c *Console) admitUser(r *http.Request, user, password string) (*Console, error) {
	ctx, cancel := requestContext(r)
	defer cancel()
	select {
	case c.logins.entering <- struct{}{}:
		defer func() { <-c.logins.entering }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if user == "" || password == "" {
		return nil, kerr.SaslAuthenticationFailed
	}
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.serveMemory()
	}
	c.mu.Unlock()
	if closed {
		return nil, ErrClosed
	}
	var from net.Addr = &net.TCPAddr{}
	if at, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		from = net.TCPAddrFromAddrPort(at)
	}
	one := c.forUser(user, password, from)
	if err := one.authenticate(ctx); err != nil {
		one.end()
		return nil, err
	}
	return one, nil
}

// pageAt returns to if it addresses a console page, or else the overview's address.
func (c *Console) pageAt(to string) string {
	u, err := url.Parse(to)
	if err != nil || u.Scheme != "" || u.Host != "" || c.handlers[u.Path] == nil || u.Path == "" {
		return "./"
	}
	return (&url.URL{Path: u.Path, RawQuery: u.RawQuery}).String()
}
