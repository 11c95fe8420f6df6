package console

import (
	"errors"
	"net/http"
)

// admit rejects a POST if the console is read-only or the CSRF check fails.
func (c *Console) admit(w http.ResponseWriter, r *http.Request) error {
	if c.readOnly {
		return &pageError{status: http.StatusForbidden, text: "This console is read-only.", todo: "To make changes, start it without the read-only option."}
	}
	return c.checkForm(w, r)
}

// checkForm parses a form, and rejects cross-origin requests.
func (c *Console) checkForm(w http.ResponseWriter, r *http.Request) error {
	if err := http.NewCrossOriginProtection().Check(r); err != nil {
		return &pageError{status: http.StatusForbidden, text: "Nothing was changed: the form did not come from this console.",
			todo: "Submit it from a page of this console."}
	}
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	if err := r.ParseForm(); err != nil {
		if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
			return &pageError{status: http.StatusRequestEntityTooLarge, text: "The form exceeds the limit of 24 MiB.",
				todo: "Use \"leat produce\" for larger records."}
		}
		return &pageError{status: http.StatusBadRequest, text: "The form is malformed.", todo: "Submit it from a page of this console.", err: err}
	}
	restoreNames(r)
	return nil
}
