package console

import (
	"maps"
	"net/http"
	"net/url"
)

// confirmedField carries the fields of a form through its question. They are encoded as a query, because
// browsers alter line endings and invalid UTF-8 in a field.
const confirmedField = "confirmed"

// question is a page that names the consequences of a form, and submits the form again if the user agrees.
type question struct {
	Title    string
	From, To string // the values of a setting; "" for other changes
	Effects  []string
	Button   string
	Harmless bool   // nothing is lost, so the page does not look like a warning
	Back     string // URL of the form's page

	Action, Fields string // set by ask
}

// isConfirmed reports whether the user has agreed to the form's question.
func isConfirmed(r *http.Request) bool { return r.PostForm.Has(confirmedField) }

// ask responds to a form with a question, in a section of the menu.
func (c *Console) ask(w http.ResponseWriter, r *http.Request, section string, q question) error {
	fields := maps.Clone(r.PostForm)
	delete(fields, onceField)
	q.Action, q.Fields = "?"+r.URL.Query().Encode(), fields.Encode()
	return c.render(w, r, "question", http.StatusOK, page{Title: q.Title, Section: section, Data: &q})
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
