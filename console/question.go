package console

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

const (
	// confirmedField carries the fields of a form through its question. They are encoded as a query, because
	// browsers alter line endings and invalid UTF-8 in a field.
	confirmedField = "confirmed"
	// shownField carries question.Shown.
	shownField = "shown"
	// growingField is set if the user also agrees to whatever is added to the amount.
	growingField = "growing"
)

// question is a page that names the consequences of a form, and submits the form again if the user agrees.
//
// An answer applies only to the object and the amount that the page has shown. A handler therefore builds its
// question from the current state each time, and acts only if the user has agreed to that one:
//
//	q := question{Title: "Delete topic " + t.Name + "?", Object: []any{t.ID}, Amount: records}
//	if !q.isAgreed(r) {
//		return c.ask(w, r, "topics", q)
//	}
type question struct {
	Title    string
	From, To string // the values of a setting; "" for other changes
	Effects  []string
	Button   string
	Harmless bool   // nothing is lost, so the page does not look like a warning
	Back     string // URL of the form's page

	// Object has what must stay the same besides From and To, such as a topic's id. It is compared as
	// fmt prints it, so it must contain no pointers.
	Object []any
	// Amount is how many records or jobs the change takes, or unknown. It may shrink, but not grow.
	Amount int64

	// Set by prepare.
	Action, Fields  string
	Replaced, Grown bool // why the previous answer did not apply
}

// Shown returns the facts to which an answer applies.
func (q *question) Shown() string { return fmt.Sprint(q.identity(), ":", q.Amount) }

func (q *question) identity() string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q %q %#v", q.From, q.To, q.Object)))
}

// compare reports how q differs from the question that r answers. It reports no difference if r answers none.
func (q *question) compare(r *http.Request) (replaced, grown bool) {
	if !r.PostForm.Has(shownField) {
		return false, false
	}
	identity, number, _ := strings.Cut(r.PostForm.Get(shownField), ":")
	amount, err := strconv.ParseInt(number, 10, 64)
	if err != nil || identity != q.identity() {
		return true, false
	}
	if amount == unknown || r.PostForm.Has(growingField) {
		return false, false
	}
	return false, q.Amount > amount || q.Amount == unknown
}

// isOutdated reports whether r answers a question about another object, or about a smaller amount.
func (q *question) isOutdated(r *http.Request) bool {
	replaced, grown := q.compare(r)
	return replaced || grown
}

// isAgreed reports whether the user has agreed to q.
func (q *question) isAgreed(r *http.Request) bool { return isConfirmed(r) && !q.isOutdated(r) }

// isConfirmed reports whether r answers a question. That suffices only if the question depends on nothing but the form.
func isConfirmed(r *http.Request) bool { return r.PostForm.Has(confirmedField) }

// prepare makes q submit the form of r again.
func (q *question) prepare(r *http.Request) {
	fields := maps.Clone(r.PostForm)
	for _, field := range []string{onceField, confirmedField, shownField, growingField} {
		delete(fields, field)
	}
	q.Action, q.Fields = "?"+r.URL.Query().Encode(), fields.Encode()
	q.Replaced, q.Grown = q.compare(r)
}

// ask responds to a form with a question, in a section of the menu.
func (c *Console) ask(w http.ResponseWriter, r *http.Request, section string, q question) error {
	q.prepare(r)
	return c.render(w, r, "question", http.StatusOK, page{Title: q.Title, Section: section, Data: &q})
}

// topicID returns the id of a topic for a question's Object. It is zero if the topic does not exist.
func (s *snapshot) topicID(name string) (id [16]byte) {
	if t := s.topics[name]; t != nil {
		return t.ID
	}
	return id
}

// unpackConfirmed restores the fields of the form that a question was about.
func unpackConfirmed(r *http.Request) error {
	fields, err := url.ParseQuery(r.PostForm.Get(confirmedField))
	if err != nil {
		return badRequest("The confirmation is malformed.")
	}
	maps.Copy(r.PostForm, fields)
	return nil
}
