package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/leattest"
)

// TestConsole checks the pages of serve --console and of the console command.
func TestConsole(t *testing.T) {
	t.Parallel()
	p, r := startServe(t, "--in-memory", "--console", "127.0.0.1:0")
	require.Regexp(t, `^http://127\.0\.0\.1:\d+/$`, r.Console)
	produceOne(t, r.Listen, "orders", "two lamps")
	other := startProcess(t, "console", "--json", "--brokers", r.Listen, "--listen", "127.0.0.1:0", "--read-only")
	var at serve.Ready
	require.NoError(t, json.Unmarshal([]byte(other.ready), &at))
	for _, url := range []string{r.Console, at.Console} {
		status, body := get(t, http.DefaultClient, url+"records?topic=orders")
		require.Equal(t, http.StatusOK, status)
		require.Contains(t, body, "two lamps")
		require.Equal(t, url == at.Console, strings.Contains(body, "read-only"))
	}

	// DNS rebinding: requests for other host names are rejected.
	req, err := http.NewRequestWithContext(testContext(t), http.MethodGet, r.Console, nil)
	require.NoError(t, err)
	for host, want := range map[string]int{"evil.example:8080": http.StatusMisdirectedRequest, "127.0.0.1.evil.example": http.StatusMisdirectedRequest,
		"localhost:8080": http.StatusOK, "127.0.0.1": http.StatusOK, "[::1]:8080": http.StatusOK} {
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, want, resp.StatusCode, host)
	}
	http.DefaultClient.CloseIdleConnections()
	require.Zero(t, other.end(t, syscall.SIGTERM), other.diagnostics())
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

func TestConsoleRequiresPassword(t *testing.T) {
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte("open sesame\n"), 0o600))
	p, r := startServe(t, "--in-memory", "--admin", "root", "--admin-password-file", secret, "--console", "127.0.0.1:0", "--console-password-file", secret)
	status, _ := get(t, http.DefaultClient, r.Console)
	require.Equal(t, http.StatusUnauthorized, status)
	status, _ = get(t, http.DefaultClient, strings.Replace(r.Console, "//", "//me:sesame@", 1))
	require.Equal(t, http.StatusUnauthorized, status)
	status, body := get(t, http.DefaultClient, strings.Replace(r.Console, "//", "//me:open%20sesame@", 1))
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "An empty log")
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())

	for args, want := range map[string]string{
		"--console :0": "hint: set --tls-cert and --tls-key",
		"--console 127.0.0.1:0 --authorize --super-user ada":                   "hint: use --console-login, or --console-password-file",
		"--console 127.0.0.1:0 --console-login":                                "--console-login requires authentication",
		"--console-login":                                                      "require --console",
		"--console :0 --console-login --insecure --authorize --super-user ada": "passwords would be sent in plaintext",
		"--console-read-only":                                                  "require --console",
		"--console nowhere":                                                    "must have the form host:port",
	} {
		r := leatIn(t, testContext(t), "", append([]string{"serve", "--in-memory", "--listen", "127.0.0.1:0"}, strings.Fields(args)...)...)
		require.Equal(t, exitUsage, r.status, args)
		require.Contains(t, r.stderr, want, args)
	}
}

// TestConsoleLogin logs in with broker credentials, to serve --console and to the console command.
func TestConsoleLogin(t *testing.T) {
	t.Parallel()
	secret := passwordFile(t, "r00t")
	p, r := startServe(t, "--in-memory", "--admin", "root", "--admin-password-file", secret, "--console", "127.0.0.1:0", "--console-login")
	other := startProcess(t, "console", "--json", "--brokers", r.Listen, "--listen", "127.0.0.1:0", "--login")
	var at serve.Ready
	require.NoError(t, json.Unmarshal([]byte(other.ready), &at))
	for _, home := range []string{r.Console, at.Console} {
		jar, err := cookiejar.New(nil)
		require.NoError(t, err)
		client := &http.Client{Jar: jar}
		resp, err := client.PostForm(home+"login", url.Values{"user": {"root"}, "password": {"r00t"}})
		require.NoError(t, err)
		b, err := io.ReadAll(resp.Body)
		require.NoError(t, errors.Join(err, resp.Body.Close()))
		require.Contains(t, string(b), "An empty log")
		client.CloseIdleConnections()
	}
	require.Contains(t, failLeat(t, exitUsage, "console", "--login", "--brokers", r.Listen, "--user", "root", "--password-file", secret), "omit --user")
	require.Zero(t, other.end(t, syscall.SIGTERM), other.diagnostics())
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

// TestConsoleCommands runs the shell command from a record's page, and checks that it produces the
// same record.
func TestConsoleCommands(t *testing.T) {
	t.Parallel()
	p, r := startServe(t, "--in-memory", "--console", "127.0.0.1:0")
	bin := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(bin, "leat"), []byte("#!/bin/sh\nexec "+os.Args[0]+` "$@"`+"\n"), 0o755))
	c, err := kgo.NewClient(kgo.SeedBrokers(r.Listen), kgo.AllowAutoTopicCreation(), kgo.ConsumeTopics("t"))
	require.NoError(t, err)
	defer c.Close()
	line := regexp.MustCompile(`<pre tabindex="0">(printf [^<]*)</pre>`)
	for i, want := range []*kgo.Record{
		{Value: []byte("two lamps")}, {Key: []byte("it's"), Value: []byte(`$HOME "$(id)" \n %s 100% é`)}, {Key: []byte("-x"), Value: []byte("--help")},
		{Key: []byte{}, Value: []byte("a\nb\tc ")}, {Key: []byte{0, 0xff}, Value: []byte("\u202eevil\U000e0001\x1b[2J")}, {Key: []byte("gone")},
		{Value: []byte("v"), Headers: []kgo.RecordHeader{{Key: "'h'", Value: []byte("<&>")}, {Key: "none"}}},
	} {
		want.Topic = "t"
		require.NoError(t, c.ProduceSync(testContext(t), want).FirstErr())
		_, body := get(t, http.DefaultClient, fmt.Sprint(r.Console, "record?topic=t&partition=0&offset=", 2*i))
		m := line.FindStringSubmatch(body)
		require.NotNil(t, m, body)
		sh := exec.CommandContext(testContext(t), "sh", "-c", html.UnescapeString(m[1]))
		sh.Env = append(os.Environ(), asProgramEnv+"=1", brokersEnv+"="+r.Listen, "PATH="+bin+":"+os.Getenv("PATH"))
		out, err := sh.CombinedOutput()
		require.NoError(t, err, "%s\n%s", m[1], out)
		var got []*kgo.Record
		for len(got) < 2 {
			f := c.PollFetches(testContext(t))
			require.NoError(t, f.Err())
			got = append(got, f.Records()...)
		}
		require.Equal(t, got[0].Key, got[1].Key, m[1])
		require.Equal(t, got[0].Value, got[1].Value, m[1])
		require.Equal(t, got[0].Headers, got[1].Headers, m[1])
	}
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

func TestConsoleErrorsNameItsTLSFlags(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, leattest.New(t, leattest.WithoutLeakCheck()))
	for _, args := range []string{"--listen 127.0.0.1:0 --listen-tls-cert cert.pem", "--listen 0.0.0.0:0", "--listen 0.0.0.0:0 --login --insecure"} {
		stderr := failLeat(t, exitUsage, append([]string{"console", "--brokers", brokers}, strings.Fields(args)...)...)
		require.Contains(t, stderr, "--listen-tls-cert and --listen-tls-key", args)
	}
}
