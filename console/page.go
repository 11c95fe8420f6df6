package console

import (
	"bytes"
	"crypto/rand"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"math"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/errortext"
)

//go:embed assets pages
var files embed.FS

// pages holds the templates, which are parsed on first use.
type pages struct {
	once sync.Once
	all  map[string]*template.Template
	err  error
}

// page is the data passed to every template.
type page struct {
	Title    string
	Section  string // the current menu item
	ReadOnly bool
	Once     string // a hidden field of every form
	User     string // the logged-in user
	Closed   bool   // login is required, and there is no session
	Access   accessAPIs
	Live     int      // refresh interval in seconds; 0 disables refreshing
	Done     string   // confirmation of the previous form
	Gaps     []string // why values on the page are unknown
	Data     any
	failed   *form // the form whose submission failed; nil for none
}

// asset returns a handler that serves an embedded file.
func asset(name, kind string) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		b, err := files.ReadFile("assets/" + name)
		if err != nil {
			return err
		}
		w.Header().Set("Content-Type", kind)
		w.Header().Set("Cache-Control", "private, max-age=60")
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(b))
		return nil
	}
}

func (p *pages) load() {
	p.all = make(map[string]*template.Template)
	base, err := template.New("").Funcs(functions).ParseFS(files, "pages/layout.html", "pages/parts.html")
	if err != nil {
		p.err = err
		return
	}
	entries, err := files.ReadDir("pages")
	p.err = err
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), ".html")
		t, err := base.Clone()
		if err == nil {
			t, err = t.ParseFS(files, "pages/"+e.Name())
		}
		if err != nil {
			p.err = errors.Join(p.err, err)
			return
		}
		escapeActions(t)
		p.all[name] = t
	}
}

// template returns the template of a page.
func (c *Console) template(name string) (*template.Template, error) {
	c.pages.once.Do(c.pages.load)
	if c.pages.err != nil {
		return nil, c.pages.err
	}
	return c.pages.all[name], nil
}

// render writes a page. With a failed form, the status is that of the form's error.
func (c *Console) render(w http.ResponseWriter, r *http.Request, name string, status int, p page) error {
	t, err := c.template(name)
	if err != nil {
		return err
	}
	p.ReadOnly, p.User, p.Closed = c.readOnly, c.user, c.logins != nil
	if apis := c.state.access.Load(); apis != nil {
		p.Access = *apis
	}
	if posted, ok := r.Context().Value(failedForm{}).(*form); ok {
		p.failed = posted
	}
	if p.failed != nil { // a refresh would request the form's address, which may not be the page's
		status, p.Title, p.Live = p.failed.err.status, "Error: "+p.Title, 0
	}
	if r.URL.Query().Has("repeated") { // set by runOnce
		p.Done = strings.TrimSpace(p.Done + " The form was submitted again, but ran only the first time.")
	}
	p.Once, p.Gaps = rand.Text(), reworded(p.Gaps)
	var b bytes.Buffer
	if err := t.ExecuteTemplate(&b, "layout", &p); err != nil {
		return err
	}
	if p.failed != nil && !p.failed.shown { // the page does not have the form now
		return p.failed.err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, err = w.Write(b.Bytes())
	if err != nil {
		c.logger.Debug("console: writing page failed", "err", err)
	}
	return nil
}

// reworded returns a copy of sentences that quote errors, without Kafka's generic texts.
func reworded(sentences []string) (all []string) {
	for _, s := range sentences {
		all = append(all, errortext.Reword(s))
	}
	return all
}

// pageError is an error with an HTTP status and advice, rendered in a form or as an error page.
type pageError struct {
	status     int
	text, todo string
	command    string           // shell command that fixes the problem
	err        error            // the cause; nil if text states it
	field      string           // the form field at fault; "" for none
	input      map[string]typed // of a form that cannot be shown again
}

func (e *pageError) Error() string {
	if e.err != nil {
		return e.text + " " + e.err.Error()
	}
	return e.text
}

func (e *pageError) Unwrap() error { return e.err }

// reason returns the detail that follows the advice, or "".
func (e *pageError) reason() string {
	if e.command == "" && e.err != nil {
		return errortext.Reword(e.err.Error())
	}
	return e.command
}

// asPageError returns the pageError in err, or one with general advice.
func asPageError(err error) *pageError {
	p, ok := errors.AsType[*pageError](err)
	if !ok {
		p = &pageError{status: http.StatusInternalServerError, text: "The request failed.", todo: "Nothing else was changed. Try again, or check the server's log.", err: err}
		if _, ok := errors.AsType[*kerr.Error](err); ok {
			p.status, p.todo = http.StatusBadGateway, "The brokers rejected the request:"
		}
	}
	return p
}

// fail renders err as an error page.
func (c *Console) fail(w http.ResponseWriter, r *http.Request, err error) {
	p := asPageError(err)
	c.logger.Debug("console: request failed", "path", r.URL.Path, "err", err)
	if errors.Is(err, kerr.SaslAuthenticationFailed) && c.expire != nil {
		c.expire()
		p = &pageError{status: http.StatusForbidden, text: "Your session has ended.", todo: "Your user was deleted, or your password was changed. Log in again."}
	}
	data := struct {
		Text, Todo, Reason string
		Input              map[string]typed
	}{p.text, p.todo, p.reason(), p.input}
	if err := c.render(w, r, "error", p.status, page{Title: p.text, Data: data, Gaps: c.quorumGap(r, p)}); err != nil {
		c.logger.Error("console: rendering error page failed", "err", err)
		http.Error(w, p.text, p.status)
	}
}

// redirect redirects to a page after a POST, so that reloading does not repeat the change.
func redirect(w http.ResponseWriter, r *http.Request, page string, query ...string) error {
	// Location is relative to the page, as all links are.
	w.Header().Set("Location", link(page, query...))
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// link returns the relative URL of a page. All pages are in one directory.
func link(page string, query ...string) string {
	v := make(url.Values)
	for i := 0; i+1 < len(query); i += 2 {
		if query[i+1] != "" {
			v.Set(query[i], query[i+1])
		}
	}
	if page == "" {
		page = "./"
	}
	if len(v) == 0 {
		return page
	}
	return page + "?" + v.Encode()
}

// functions are the template functions.
var functions = template.FuncMap{
	"link": func(page string, query ...any) string {
		texts := make([]string, len(query))
		for i, q := range query {
			texts[i] = fmt.Sprint(q)
		}
		return link(page, texts...)
	},
	"bytes":      func(n any) string { return bytesize.Format(reflect.ValueOf(n).Int()) },
	"count":      formatCount,
	"rate":       formatRate,
	"plural":     plural,
	"mechanisms": formatMechanisms,
	"ago":        func(t time.Time) string { return formatAgo(time.Since(t)) },
	"age":        formatOldest,
	"state":      stateLabel,
	"plain":      plainValue,
	"interval":   formatInterval,
	"stamp":      func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.000") },
	"iso":        func(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) },
	"list":       formatList,
	"percent":    func(part, whole int64) int64 { return 100 * part / max(whole, 1) },
	"sub":        func(a, b int64) int64 { return a - b },
	"printable":  printable,
	"undecoded":  undecoded,
	"command":    func(prefix string, operands ...string) string { return shellCommand(prefix, operands) },
	"form":       func(p *page, data any) formData { return formData{p, data} },
}

// formData passes the common page data to a template along with its own.
type formData struct {
	Page *page
	Data any
}

// formatCount formats a number with thousands separators. A negative number is "unknown".
func formatCount(number any) string {
	n, err := strconv.ParseInt(fmt.Sprint(number), 10, 64)
	if err != nil || n < 0 {
		return "unknown"
	}
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// formatRate formats a per-second rate.
func formatRate(f float64) string {
	switch {
	case f < 0:
		return "unknown"
	case f == 0:
		return "0"
	case f < 0.05:
		return "< 0.1"
	case f < 10:
		return strings.TrimSuffix(strconv.FormatFloat(f, 'f', 1, 64), ".0")
	case f < math.MaxInt64:
		return formatCount(int64(math.Round(f)))
	}
	return "–"
}

// plural formats a count with the singular or plural noun.
func plural(number any, one, more string) string {
	s := formatCount(number)
	switch s {
	case "1":
		return "1 " + one
	case "unknown":
		return "an unknown number of " + more
	}
	return s + " " + more
}

func formatAgo(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 2*time.Second:
		return "now"
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s ago", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min ago", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h ago", int(d.Hours()))
	}
	return formatCount(int64(d.Hours()/24)) + " days ago"
}

func formatList(ids []int32) string {
	if len(ids) == 0 {
		return "none"
	}
	s := make([]string, len(ids))
	for i, id := range ids {
		s[i] = strconv.Itoa(int(id))
	}
	return strings.Join(s, ", ")
}

func hostPort(host string, port int32) string { return net.JoinHostPort(host, strconv.Itoa(int(port))) }
