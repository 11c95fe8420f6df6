package console

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"net/http"
)

const (
	// cookieName is the cookie that a CSRF token is bound to. It does not identify a user.
	cookieName = "leat_console"
	tokenField = "token"
)

// token returns the CSRF token that this browser's forms must include. Another site can make the
// browser submit a form with its cookies, but cannot read the token from the console's pages.
func (c *Console) token(w http.ResponseWriter, r *http.Request) string {
	value := ""
	if cookie, err := r.Cookie(cookieName); err == nil && len(cookie.Value) >= 26 {
		value = cookie.Value
	} else {
		value = rand.Text()
		// Without a Path, the cookie applies to the directory at which the console is mounted.
		http.SetCookie(w, &http.Cookie{Name: cookieName, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil})
	}
	return c.tokenOf(value)
}

func (c *Console) tokenOf(cookie string) string {
	mac := hmac.New(sha256.New, c.secret)
	mac.Write([]byte(cookie))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// admit rejects a POST if the console is read-only or the CSRF check fails.
func (c *Console) admit(w http.ResponseWriter, r *http.Request) error {
	if c.readOnly {
		return &pageError{status: http.StatusForbidden, text: "This console is read-only.", todo: "To make changes, start it without the read-only option."}
	}
	return c.checkForm(w, r)
}

// checkForm parses a form, and rejects cross-origin requests and invalid CSRF tokens.
func (c *Console) checkForm(w http.ResponseWriter, r *http.Request) error {
	forged := &pageError{status: http.StatusForbidden, text: "Nothing was changed: the form did not come from this console, or the console has restarted.",
		todo: "Go back, reload the page, and submit the form again."}
	if err := http.NewCrossOriginProtection().Check(r); err != nil {
		return forged
	}
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	if err := r.ParseForm(); err != nil {
		if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
			return &pageError{status: http.StatusRequestEntityTooLarge, text: "The form exceeds the limit of 24 MiB.",
				todo: "Use \"leat produce\" for larger records."}
		}
		return &pageError{status: http.StatusBadRequest, text: "The form is malformed.", todo: "Submit it from a page of this console.", err: err}
	}
	cookie, err := r.Cookie(cookieName)
	if err != nil || !hmac.Equal([]byte(r.PostForm.Get(tokenField)), []byte(c.tokenOf(cookie.Value))) {
		return forged
	}
	restoreNames(r)
	return nil
}
