package console_test

import (
	"bytes"
	"context"
	"html"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

func TestUsers(t *testing.T) {
	log := leattest.New(t)
	var said bytes.Buffer
	v := visit(t, "/", newConsole(t, log, console.WithLogger(slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug})))))
	require.Contains(t, words(v.see("users")), "No user is stored.")
	const secret = "hush hush"
	_, body := v.send("users", "action", "set", "name", "ada", "password", secret, "again", secret)
	require.Contains(t, words(body), "ada can log in with the new password.")
	require.Contains(t, words(body), "ada SCRAM-SHA-256, -512")
	require.NotContains(t, body, secret)
	for want, form := range map[string][]string{
		"two different passwords": {"name", "ada", "password", secret, "again", "hush"},
		"is empty":                {"name", "ada"},
		"A user has a name":       {"password", secret, "again", secret},
	} {
		status, body := v.send("users", append(form, "action", "set")...)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, words(body), want)
		require.NotContains(t, body, secret)
	}
	status, _ := v.send("users", "action", "delete", "name", "bob")
	require.Equal(t, http.StatusNotFound, status)
	_, body = v.send("users", "action", "delete", "name", "ada")
	require.Contains(t, words(body), "ada is deleted.")
	require.NotContains(t, said.String(), "hush")
	require.NotContains(t, visit(t, "/", newConsole(t, log, console.ReadOnly())).see("users"), `method="post"`)
}

func TestRights(t *testing.T) {
	log := leattest.New(t)
	v := visit(t, "/", newConsole(t, log))
	require.Contains(t, words(v.see("rights")), "There is no rule yet.")
	require.Contains(t, words(v.see("rights")), "ACLs are stored but not enforced")
	add := func(user, operation, kind, name, deny string) string {
		t.Helper()
		status, body := v.send("rights", "user", user, "operation", operation, "kind", kind, "name", name, "deny", deny)
		require.Equal(t, http.StatusOK, status, body)
		return words(body)
	}
	require.Contains(t, add("ada", "write", "topic", "orders-*", ""), "The rule is stored. ")
	require.Contains(t, add("*", "read", "topic", "orders-eu", ""), "everybody yes read topic:orders-eu anywhere Change")
	add("bob", "read", "topic", "*", "1")
	add("ops", "alter", "cluster", "", "")
	ask := func(query string) string { return words(v.see("rights?" + query)) }
	require.Contains(t, ask("do=write&kind=topic&name=orders-eu&user=ada"), "yes ada ada may write topic:orders-*")
	require.Contains(t, ask("do=delete&kind=topic&name=orders-eu&user=ada"), "no ada no rule lets him")
	require.Contains(t, ask("do=read&kind=topic&name=orders-eu"), "yes everybody everybody may read topic:orders-eu yes ada everybody may read topic:orders-eu no bob bob may not read topic:*")
	require.Contains(t, ask("do=alter&kind=cluster"), "yes ops ops may alter cluster")
	require.Contains(t, ask("do=alter&kind=group&name=g"), "Nobody may")
	for query, want := range map[string]string{"do=read&kind=topic&name=a*": "without *", "do=sing&kind=topic&name=a": "is no operation", "do=read&kind=topic": "names no"} {
		status, body, _ := v.open("rights?" + query)
		require.Equal(t, http.StatusBadRequest, status, query)
		_ = want
		require.NotEmpty(t, body)
	}

	// A rule is changed in a form that is filled in with it, and deleted by its button.
	change := regexp.MustCompile(`<a href="([^"#]*)#rule" aria-label="Change: ada`).FindStringSubmatch(v.see("rights"))
	require.NotNil(t, change)
	filled := v.see(html.UnescapeString(change[1]))
	require.Contains(t, filled, `value="orders-*"`)
	key := html.UnescapeString(regexp.MustCompile(`name="rule" value="([^"]+)"><input type="hidden" name="search"`).FindStringSubmatch(filled[strings.Index(filled, `id="rule"`):])[1])
	_, body := v.send("rights", "rule", key, "user", "ada", "operation", "all", "kind", "topic", "name", "orders-*", "from", "127.0.0.9")
	require.Contains(t, words(body), "The rule is changed.")
	require.Contains(t, words(body), "ada yes all topic:orders-* 127.0.0.9")
	require.NotContains(t, words(body), "ada yes write")
	keys := regexp.MustCompile(`name="action" value="delete">.*?name="rule" value="([^"]+)"`).FindAllStringSubmatch(body, -1)
	require.Len(t, keys, 4)
	for _, k := range keys {
		_, body = v.send("rights", "action", "delete", "rule", html.UnescapeString(k[1]))
		require.Contains(t, words(body), "The rule is deleted.")
	}
	require.Contains(t, words(body), "There is no rule yet.")
	for _, bad := range [][]string{{"user", "", "operation", "read", "kind", "topic", "name", "t"}, {"user", "a", "operation", "read", "kind", "topic"}, {"action", "delete"}, {"action", "delete", "rule", "[]"}, {"rule", "{"}} {
		status, _ := v.send("rights", bad...)
		require.Equal(t, http.StatusBadRequest, status, bad)
	}
	require.NotContains(t, visit(t, "/", newConsole(t, log, console.ReadOnly())).see("rights"), `method="post"`)
}

func TestQuotas(t *testing.T) {
	v := visit(t, "/", newConsole(t, leattest.New(t)))
	_, body := v.send("quotas", "user", "ada", "client", "*", "producer_byte_rate", "10MiB", "request_percentage", "50%")
	require.Contains(t, words(body), `The quota holds.`)
	require.Contains(t, words(body), `any client of user "ada" 10 MiB – 50 % – – Change`)
	filled := v.see("quotas?user=ada&client=*")
	require.Contains(t, filled, `value="10MiB"`)
	require.Contains(t, filled, `name="had" value="producer_byte_rate request_percentage"`)
	_, body = v.send("quotas", "user", "ada", "client", "*", "request_percentage", "80", "had", "producer_byte_rate request_percentage")
	require.Contains(t, words(body), `any client of user "ada" – – 80 % – – Change`)
	for _, bad := range [][]string{{"producer_byte_rate", "1"}, {"user", "ada"}, {"user", "ada", "producer_byte_rate", "much"}, {"user", "ada", "address", "127.0.0.9", "producer_byte_rate", "1"}, {"address", "127.0.0.9", "producer_byte_rate", "1"}} {
		status, body := v.send("quotas", bad...)
		require.Equal(t, http.StatusBadRequest, status, "%v: %s", bad, body)
	}
	_, body = v.send("quotas", "action", "delete", "user", "ada", "client", "*")
	require.Contains(t, words(body), "There is no quota")
}

// TestLogin has two users in a console, each with the rights that rules give them.
func TestLogin(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "orders", 1)
	makeTopic(t, log, "secrets", 1)
	store(t, log, "orders", 0, "two lamps")
	var failed atomic.Int32
	access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"},
		Denied: func(d leat.KafkaDenial) {
			if d.Action == (leat.KafkaAction{}) {
				failed.Add(1)
			}
		}})
	brokers, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(leattest.ServeKafka(t, log, access))}, console.Login())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, brokers.Close()) })
	for who, c := range map[string]*console.Console{"ada": newConsole(t, log, console.Login(access)), "bob": brokers} {
		t.Run(who, func(t *testing.T) {
			root, ada := visit(t, "/log/", c), visit(t, "/log/", c)
			enter := func(v *visitor, page, user, password string) (int, string) {
				return v.send("login?to="+url.QueryEscape(page), "to", page, "user", user, "password", password)
			}
			require.Contains(t, words(root.see("topic?name=orders")), "Log in With the name") // it leads there
			before := failed.Load()
			status, body := enter(root, "", "root", "root")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), "The name or the password is wrong.")
			require.Equal(t, before+1, failed.Load(), "one form is one login")
			_, body = enter(root, "topic?name=orders", "root", "r00t")
			require.Contains(t, words(body), "root Log out")
			require.Contains(t, words(body), "orders Records Settings 1 record")

			_, body = root.send("users", "action", "set", "name", who, "password", "a", "again", "a")
			require.Contains(t, words(body), who+" can log in")
			_, _ = root.send("rights", "user", who, "operation", "describe", "kind", "topic", "name", "orders")
			_, body = enter(ada, "https://evil.example/", who, "a")
			require.Contains(t, words(body), "1 topic with 1 record")
			require.NotContains(t, ada.see("topics"), "secrets")
			status, body, _ = ada.open("records?topic=orders")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), who+" may not read topic:orders.")
			require.Contains(t, words(body), "leat acl allow "+who+" read topic:orders")
			status, body = ada.send("topics", "name", "mine")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), "leat acl allow "+who+" create topic:mine")
			require.Contains(t, words(ada.see("topic?name=orders")), "leat acl allow "+who+" describe-configs topic:orders")
			require.Contains(t, words(ada.see("users")), who+" may not describe cluster.")
			require.Contains(t, words(ada.see("rights")), who+" may not describe cluster.")
			require.Contains(t, words(ada.see("quotas")), who+" may not describe-configs cluster.")
			_, _ = root.send("rights", "user", who, "operation", "read", "kind", "topic", "name", "orders")
			require.Contains(t, ada.see("records?topic=orders"), "two lamps")

			// With another password he is out, and his page says so.
			_, _ = root.send("users", "action", "set", "name", who, "password", "b", "again", "b")
			for {
				if _, body, _ = ada.open("users"); strings.Contains(body, "not logged in any more") || strings.Contains(body, "With the name") {
					break
				}
				require.NoError(t, t.Context().Err())
			}
			_, body = root.send("", "action", "none")
			require.NotContains(t, words(body), "Log in With")
			token := tokenField.FindStringSubmatch(root.see(""))[1]
			resp, err := root.client.PostForm(root.base+"logout", url.Values{"token": {token}})
			require.NoError(t, err)
			_, body, _ = root.read(resp)
			require.Contains(t, words(body), "Log in With the name")
			require.Contains(t, words(root.see("")), "Log in With the name")
		})
	}
}

func TestLoginOptions(t *testing.T) {
	log := leattest.New(t)
	_, err := console.New(log, console.Login())
	require.ErrorContains(t, err, "give it leat.WithKafkaAccess")
	_, err = console.New(log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{"User:x"}})))
	require.ErrorContains(t, err, "SuperUsers")
	_, err = console.Connect([]kgo.Opt{kgo.SASL(scram.Auth{User: "a", Pass: "b"}.AsSha256Mechanism())}, console.Login())
	require.ErrorContains(t, err, "leave out kgo.SASL")

	// Cookies are for this site, and over TLS for no other connection. Without it passwords are taken on
	// this machine only.
	c := newConsole(t, log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})))
	ask := func(method, at string, header http.Header, form url.Values) *http.Response {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(at), Port: 80}),
			method, "/login", strings.NewReader(form.Encode()))
		for name, values := range header {
			r.Header[name] = values
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		w := httptest.NewRecorder()
		c.ServeHTTP(w, r)
		return w.Result()
	}
	require.Equal(t, http.StatusForbidden, ask(http.MethodGet, "192.0.2.1", nil, nil).StatusCode)
	require.Equal(t, http.StatusOK, ask(http.MethodGet, "127.0.0.1", nil, nil).StatusCode)
	proxied := http.Header{"X-Forwarded-Proto": {"https"}}
	page := ask(http.MethodGet, "192.0.2.1", proxied, nil)
	require.Equal(t, http.StatusOK, page.StatusCode)
	body := new(bytes.Buffer)
	_, err = body.ReadFrom(page.Body)
	require.NoError(t, err)
	proxied.Set("Cookie", page.Cookies()[0].Name+"="+page.Cookies()[0].Value)
	in := ask(http.MethodPost, "192.0.2.1", proxied, url.Values{"token": {tokenField.FindStringSubmatch(body.String())[1]}, "user": {"root"}, "password": {"r00t"}})
	require.Equal(t, http.StatusSeeOther, in.StatusCode)
	for _, cookie := range in.Cookies() {
		require.True(t, cookie.Secure && cookie.HttpOnly && cookie.SameSite == http.SameSiteStrictMode, cookie.String())
	}
}
