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
	var output bytes.Buffer
	v := visit(t, "/", newConsole(t, log, console.WithLogger(slog.New(slog.NewTextHandler(&output, &slog.HandlerOptions{Level: slog.LevelDebug})))))
	require.Contains(t, words(v.see("users")), "No users yet.")
	const secret = "hush hush"
	_, body := v.send("users", "action", "set", "name", "ada", "password", secret, "again", secret)
	require.Contains(t, words(body), "ada can log in with the new password.")
	require.Contains(t, words(body), "ada SCRAM-SHA-256, -512")
	require.NotContains(t, body, secret)
	for want, form := range map[string][]string{
		"passwords do not match": {"name", "ada", "password", secret, "again", "hush"},
		"is empty":               {"name", "ada"},
		"Enter a user name":      {"password", secret, "again", secret},
	} {
		status, body := v.send("users", append(form, "action", "set")...)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, words(body), want)
		require.NotContains(t, body, secret)
	}
	status, _ := v.send("users", "action", "delete", "name", "bob")
	require.Equal(t, http.StatusNotFound, status)
	_, body = v.send("users", "action", "delete", "name", "ada")
	require.Contains(t, words(body), "ada was deleted.")
	require.NotContains(t, output.String(), "hush")
	require.NotContains(t, visit(t, "/", newConsole(t, log, console.ReadOnly())).see("users"), `method="post"`)
}

func TestACLs(t *testing.T) {
	log := leattest.New(t)
	v := visit(t, "/", newConsole(t, log))
	require.Contains(t, words(v.see("rights")), "No ACLs yet.")
	require.Contains(t, words(v.see("rights")), "ACLs are stored but not enforced")
	add := func(user, operation, kind, name, deny string) string {
		t.Helper()
		status, body := v.send("rights", "user", user, "operation", operation, "kind", kind, "name", name, "deny", deny)
		require.Equal(t, http.StatusOK, status, body)
		return words(body)
	}
	require.Contains(t, add("ada", "write", "topic", "orders-*", ""), "The ACL was stored. ")
	require.Contains(t, add("*", "read", "topic", "orders-eu", ""), "everybody allow read topic:orders-eu any Change")
	add("bob", "read", "topic", "*", "1")
	add("ops", "alter", "cluster", "", "")
	ask := func(query string) string { return words(v.see("rights?" + query)) }
	require.Contains(t, ask("do=write&kind=topic&name=orders-eu&user=ada"), "allowed ada ada may write topic:orders-*")
	require.Contains(t, ask("do=delete&kind=topic&name=orders-eu&user=ada"), "denied ada no ACL allows it")
	require.Contains(t, ask("do=read&kind=topic&name=orders-eu"), "allowed everybody everybody may read topic:orders-eu allowed ada everybody may read topic:orders-eu "+
		"denied bob bob may not read topic:*")
	require.Contains(t, ask("do=alter&kind=cluster"), "allowed ops ops may alter cluster")
	require.Contains(t, ask("do=alter&kind=group&name=g"), "Denied for all users")
	for query, want := range map[string]string{"do=read&kind=topic&name=a*": "without *", "do=sing&kind=topic&name=a": "unknown operation", "do=read&kind=topic": "no resource name"} {
		status, body, _ := v.open("rights?" + query)
		require.Equal(t, http.StatusBadRequest, status, query)
		require.Contains(t, words(body), want, query)
	}

	// An ACL is changed in a prefilled form, and deleted with its button.
	change := regexp.MustCompile(`<a href="([^"#]*)#rule" aria-label="Change: ada`).FindStringSubmatch(v.see("rights"))
	require.NotNil(t, change)
	filled := v.see(html.UnescapeString(change[1]))
	require.Contains(t, filled, `value="orders-*"`)
	key := html.UnescapeString(regexp.MustCompile(`name="rule" value="([^"]+)"><input type="hidden" name="search"`).FindStringSubmatch(filled[strings.Index(filled, `id="rule"`):])[1])
	_, body := v.send("rights", "rule", key, "user", "ada", "operation", "all", "kind", "topic", "name", "orders-*", "from", "127.0.0.9")
	require.Contains(t, words(body), "The ACL was changed.")
	require.Contains(t, words(body), "ada allow all topic:orders-* 127.0.0.9")
	require.NotContains(t, words(body), "ada allow write")
	keys := regexp.MustCompile(`name="action" value="delete">.*?name="rule" value="([^"]+)"`).FindAllStringSubmatch(body, -1)
	require.Len(t, keys, 4)
	for _, k := range keys {
		_, body = v.send("rights", "action", "delete", "rule", html.UnescapeString(k[1]))
		require.Contains(t, words(body), "The ACL was deleted.")
	}
	require.Contains(t, words(body), "No ACLs yet.")
	for _, bad := range [][]string{{"user", "", "operation", "read", "kind", "topic", "name", "t"}, {"user", "a", "operation", "read", "kind", "topic"}, {"action", "delete"}, {"action", "delete", "rule", "[]"}, {"rule", "{"}} {
		status, _ := v.send("rights", bad...)
		require.Equal(t, http.StatusBadRequest, status, bad)
	}
	require.NotContains(t, visit(t, "/", newConsole(t, log, console.ReadOnly())).see("rights"), `method="post"`)
}

func TestQuotas(t *testing.T) {
	v := visit(t, "/", newConsole(t, leattest.New(t)))
	_, body := v.send("quotas", "user", "ada", "client", "*", "producer_byte_rate", "10MiB", "request_percentage", "50%")
	require.Contains(t, words(body), `The quota was set.`)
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
	require.Contains(t, words(body), "No quotas")
}

// TestLogin logs two users in to one console, each subject to their own ACLs.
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
			require.Contains(t, words(root.see("topic?name=orders")), "Log in Use your broker") // redirected to the login page
			before := failed.Load()
			status, body := enter(root, "", "root", "root")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), "Incorrect user name or password.")
			input, field := failedForm(t, body)
			require.Equal(t, "password", field)
			require.Equal(t, "root", input.Get("user"))
			require.NotContains(t, input, "password")
			require.Equal(t, before+1, failed.Load(), "one submission is one authentication attempt")
			_, body = enter(root, "topic?name=orders", "root", "r00t")
			require.Contains(t, words(body), "root Log out")
			require.Contains(t, words(body), "orders Records Configuration 1 record")

			_, body = root.send("users", "action", "set", "name", who, "password", "a", "again", "a")
			require.Contains(t, words(body), who+" can log in")
			_, _ = root.send("rights", "user", who, "operation", "describe", "kind", "topic", "name", "orders")
			_, body = enter(ada, "https://evil.example/", who, "a")
			require.Contains(t, words(body), "1 topic with 1 record")
			require.NotContains(t, ada.see("topics"), "secrets")
			status, body, _ = ada.open("records?topic=orders")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), who+" is not authorized to read topic:orders.")
			require.Contains(t, words(body), "leat acl allow "+who+" read topic:orders")
			status, body = ada.send("topics", "name", "mine")
			require.Equal(t, http.StatusForbidden, status)
			require.Contains(t, words(body), "leat acl allow "+who+" create topic:mine")
			require.Contains(t, words(ada.see("topic?name=orders")), "leat acl allow "+who+" describe-configs topic:orders")
			require.Contains(t, words(ada.see("users")), who+" is not authorized to describe cluster.")
			require.Contains(t, words(ada.see("rights")), who+" is not authorized to describe cluster.")
			require.Contains(t, words(ada.see("quotas")), who+" is not authorized to describe-configs cluster.")
			_, _ = root.send("rights", "user", who, "operation", "read", "kind", "topic", "name", "orders")
			require.Contains(t, ada.see("records?topic=orders"), "two lamps")

			// A password change ends the user's session, and the page says so.
			_, _ = root.send("users", "action", "set", "name", who, "password", "b", "again", "b")
			for {
				if _, body, _ = ada.open("users"); strings.Contains(body, "Your session has ended") || strings.Contains(body, "Use your broker") {
					break
				}
				require.NoError(t, t.Context().Err())
			}
			_, body = root.send("", "action", "none")
			require.NotContains(t, words(body), "Log in Use")
			resp, err := root.client.PostForm(root.base+"logout", nil)
			require.NoError(t, err)
			_, body, _ = root.read(resp)
			require.Contains(t, words(body), "Log in Use your broker")
			require.Contains(t, words(root.see("")), "Log in Use your broker")

			_, _ = enter(root, "", "root", "r00t")
			_, body = root.send("users", "action", "set", "name", "root", "password", "r00t", "again", "r00t")
			require.Contains(t, words(body), "Log in Use your broker", "the session that sets its own password ends too")
		})
	}
}

func TestLoginOptions(t *testing.T) {
	log := leattest.New(t)
	_, err := console.New(log, console.Login())
	require.ErrorContains(t, err, "pass leat.WithKafkaAccess")
	_, err = console.New(log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{"User:x"}})))
	require.ErrorContains(t, err, "SuperUsers")
	_, err = console.Connect([]kgo.Opt{kgo.SASL(scram.Auth{User: "a", Pass: "b"}.AsSha256Mechanism())}, console.Login())
	require.ErrorContains(t, err, "omit kgo.SASL")

	// Cookies are SameSite, and Secure over TLS. Without TLS, passwords are accepted only on
	// loopback.
	c := newConsole(t, log, console.Login(leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})))
	ask := func(method, at string, header http.Header, form url.Values) *http.Response {
		r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(at), Port: 80}),
			method, "http://localhost/login", strings.NewReader(form.Encode()))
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
	in := ask(http.MethodPost, "192.0.2.1", proxied, url.Values{"user": {"root"}, "password": {"r00t"}})
	require.Equal(t, http.StatusSeeOther, in.StatusCode)
	for _, cookie := range in.Cookies() {
		require.True(t, cookie.Secure && cookie.HttpOnly && cookie.SameSite == http.SameSiteStrictMode, cookie.String())
	}
}
