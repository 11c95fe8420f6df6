package console

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// form is the state of a form on a page. The zero value is a form that was not submitted.
type form struct {
	name  string
	err   *pageError // why the submission failed
	input url.Values // the posted fields, without secrets; nil if the page itself keeps the input
	exact url.Values // see restoreNames
	shown bool       // a template has rendered err
}

// failedForm is the context key of the form that a page shows again.
type failedForm struct{}

// typed is a user's own input. Templates escape it as HTML but keep its invisible characters, so
// that submitting it again sends the same text.
type typed string

// Form returns the state of the page's form with that name.
func (p *page) Form(name string) *form {
	if p.failed != nil && p.failed.name == name {
		return p.failed
	}
	return new(form)
}

// Failed reports whether the form was submitted and failed.
func (f *form) Failed() bool { return f.err != nil }

// Value returns the input of a field, or initial if the form was not posted.
func (f *form) Value(field, initial string) typed {
	if f.input == nil {
		return typed(oneLine(initial))
	}
	v := f.input.Get(field)
	if v == f.exact.Get(field) { // the field had the escaped name
		v = oneLine(v)
	}
	return typed(v)
}

// Invalid returns the attributes that link a field to its error and focus it, if it has one.
func (f *form) Invalid(field string) template.HTMLAttr {
	if f.err == nil || f.err.field != field {
		return ""
	}
	return ` aria-invalid="true" aria-describedby="form-error" autofocus`
}

// At returns the error message of a field, or "".
func (f *form) At(field string) string {
	if f.err == nil || f.err.field != field {
		return ""
	}
	return f.Rest()
}

// Rest returns the error message unless a field has shown it. Every form ends with it.
func (f *form) Rest() string {
	if f.err == nil || f.shown {
		return ""
	}
	f.shown = true
	text := f.err.text
	if f.err.field == "" && f.err.status != http.StatusBadRequest { // otherwise the advice is to return to the form
		text += " " + f.err.todo
	}
	if reason := f.err.reason(); reason != "" {
		text += " " + reason
	}
	return text
}

// invalid returns the error for a field whose input is not valid.
func invalid(field, format string, args ...any) error {
	return &pageError{status: http.StatusBadRequest, field: field, text: fmt.Sprintf(format, args...), todo: "Go back and correct it."}
}

// badRequest returns the error for an invalid request that is not the fault of one field.
func badRequest(format string, args ...any) error { return invalid("", format, args...) }

// blame attributes a result of changeError to a field if the brokers responded with one of codes.
func blame(err error, field string, codes ...*kerr.Error) error {
	if p, ok := errors.AsType[*pageError](err); ok && slices.ContainsFunc(codes, func(code *kerr.Error) bool { return errors.Is(err, code) }) {
		p.field = field
	}
	return err
}

// postedForm returns the name of the form that r posts to a page, and the query with which the page
// shows that form. The name is "" for a form that has only a button, and so no input to keep.
func postedForm(page string, r *http.Request) (name string, query url.Values) {
	f, exact := r.PostForm, r.URL.Query()
	switch action := f.Get("action"); {
	case page == "topics", page == "cluster":
		return page, nil
	case page == "records":
		return "produce", url.Values{"topic": f["topic"]}
	case page == "topic" && action != "inherit", page == "group" && action != "reset",
		page == "queue" && (action == "set" || action == "detach" || action == "delete"):
		return action, url.Values{"name": f["name"]}
	case page == "schedules" && action == "set": // the typed name may be a new one
		return action, url.Values{"name": exact["name"]}
	case page == "jobs" && action == "reschedule":
		return action, url.Values{"name": f["name"], "state": f["state"], "search": f["search"], "exact": f["exact"]}
	case page == "job" && action == "reschedule":
		return action, url.Values{"name": f["name"], "state": f["state"], "search": f["search"], "exact": f["exact"], "page": f["page"], "job": f["job"], "in": f["in"], "at": f["at"]}
	case page == "jobs" && selectionActions[action].op != "":
		return "select", url.Values{"name": f["name"], "state": f["state"]}
	case page == "users":
		return action, url.Values{"set": exact["name"]}
	case page == "rights" && action != "delete":
		return "set", url.Values{"change": f["rule"], "search": f["search"]}
	case page == "quotas" && action != "delete":
		return "set", exact
	}
	return "", nil
}

// submit handles a posted form. If that fails, it responds with the form's page, which shows the
// error and the input.
func (c *Console) submit(w http.ResponseWriter, r *http.Request, page string, serve handler) error {
	if err := unpackConfirmed(r); err != nil {
		return err
	}
	c.invalidateUpTo(time.Now()) // previews and checks need current offsets
	err := c.submissions.runOnce(w, r, page, serve)
	name, query := postedForm(page, r)
	if err == nil || name == "" || errors.Is(err, kerr.SaslAuthenticationFailed) {
		return err
	}
	f := &form{name: name, err: asPageError(err), input: make(url.Values), exact: r.URL.Query()}
	for field, values := range r.PostForm {
		if !slices.Contains([]string{"password", "again", onceField, confirmedField, shownField, growingField}, field) {
			f.input[field] = values
		}
	}
	again := r.Clone(context.WithValue(r.Context(), failedForm{}, f))
	again.Method, again.URL.RawQuery = http.MethodGet, query.Encode()
	if lost := serve(w, again); lost != nil {
		c.logger.Debug("console: showing form again failed", "path", r.URL.Path, "err", lost)
		failed := *f.err
		failed.input = f.entered()
		return &failed
	}
	c.logger.Debug("console: request failed", "path", r.URL.Path, "err", err)
	return nil
}

// entered returns the fields that the user filled in, for an error page that stands in for the form.
func (f *form) entered() map[string]typed {
	fields := make(map[string]typed)
	for field := range f.input {
		if v := f.Value(field, ""); v != "" && !slices.Contains([]string{"action", "rule", "had", "search", "exact", "empty-key", "null-value"}, field) {
			fields[field] = v
		}
	}
	return fields
}
