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
	// cookieName is of the cookie that a token belongs to. It tells nobody who somebody is.
	cookieName = "leat_console"
	tokenField = "token"
)

// token returns what a form of this browser has to bring along. Other sites can make a browser send
// a form, with its cookies, but cannot read our pages, which have the token.
func (c *Console) token(w http.ResponseWriter, r *http.Request) string {
	value := ""
	if cookie, err := r.Cookie(cookieName); err == nil && len(cookie.Value) >= 26 {
		value = cookie.Value
	} else {
		value = rand.Text()
		// Without a path it is for the directory of the page, wherever that is.
		http.SetCookie(w, &http.Cookie{Name: cookieName, Value: value, HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: r.TLS != nil})
	}
	return c.tokenOf(value)
}

func (c *Console) tokenOf(cookie string) string {
	mac := hmac.New(sha256.New, c.secret)
	mac.Write([]byte(cookie))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// admit refuses a form that changes something and does not come from our own pages.
func (c *Console) admit(w http.ResponseWriter, r *http.Request) error {
	if c.readOnly {
		return &pageError{status: http.StatusForbidden, text: "This console only reads.", todo: "Whoever started it can leave out its option for that."}
	}
	return c.checkForm(w, r)
}

// checkForm reads a form, and refuses one that does not come from our own pages.
func (c *Console) checkForm(w http.ResponseWriter, r *http.Request) error {
	forged := &pageError{status: http.StatusForbidden, text: "Nothing was changed: the form did not come from a page of this console, or the console was started anew since.",
		todo: "Go back, load the page again, and send the form once more."}
	if err := http.NewCrossOriginProtection().Check(r); err != nil {
		return forged
	}
	r.Body = http.MaxBytesReader(w, r.Body, formBytesMax)
	if err := r.ParseForm(); err != nil {
		var large *http.MaxBytesError
		if errors.As(err, &large) {
			return &pageError{status: http.StatusRequestEntityTooLarge, text: "That is more than a form may have, which is 24 MiB.",
				todo: "Use \"leat produce\" for larger records."}
		}
		return &pageError{status: http.StatusBadRequest, text: "The form cannot be read.", todo: "Send it from a page of this console.", err: err}
	}
	cookie, err := r.Cookie(cookieName)
	if err != nil || !hmac.Equal([]byte(r.PostForm.Get(tokenField)), []byte(c.tokenOf(cookie.Value))) {
		return forged
	}
	restoreNames(r)
	return nil
}
