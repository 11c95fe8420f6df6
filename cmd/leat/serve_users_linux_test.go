package main

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
)

// otherUserOpens reports whether another user of the machine gets a console's page.
func otherUserOpens(t *testing.T, url, password string) bool {
	client := http.Client{Transport: &http.Transport{DialContext: addrtest.DialAsOtherUser(t), DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(testContext(t), http.MethodGet, url+"topics", nil)
	require.NoError(t, err)
	req.SetBasicAuth("any", password)
	resp, err := client.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	if resp.StatusCode != http.StatusOK {
		require.Contains(t, string(page), "--no-authentication")
	}
	return resp.StatusCode == http.StatusOK
}

func TestLoopbackAdmitsOtherUsersOnlyOnRequest(t *testing.T) {
	t.Parallel()
	dial, password := addrtest.DialAsOtherUser(t), passwordFile(t, "r00t")
	for name, c := range map[string]struct {
		flags    []string
		login    []kgo.Opt
		admitted bool
	}{
		"default":           {},
		"insecure":          {flags: []string{"--insecure"}},
		"no authentication": {flags: []string{"--no-authentication"}, admitted: true},
		"password": {flags: []string{"--admin=root", "--admin-password-file", password, "--console-password-file", password},
			login: []kgo.Opt{kgo.SASL(scram.Auth{User: "root", Pass: "r00t"}.AsSha256Mechanism())}, admitted: true},
	} {
		t.Run(name, func(t *testing.T) {
			server := runInBackground(t, append([]string{"serve", "--in-memory", "--allow-dial", "--listen=127.0.0.1:0", "--console=127.0.0.1:0"}, c.flags...)...)
			r := server.ready(t)
			require.NotEmpty(t, advertisedAt(t, r.Listen, c.login...))
			require.Equal(t, c.admitted, advertisedAt(t, r.Listen, append(c.login, kgo.Dialer(dial))...) != "")
			require.Equal(t, c.admitted, otherUserOpens(t, r.Console, "r00t"))
			if !c.admitted {
				server.stderr.Await(t, "kafka: local user refused")
				_, err := leat.Dial(testContext(t), leat.DialConfig{Addrs: []string{r.Listen}, Dialer: dial})
				require.ErrorContains(t, err, "WithKafkaNoAuthentication")
			}
		})
	}
}

func TestConsoleAdmitsOtherUsersOnlyOnRequest(t *testing.T) {
	t.Parallel()
	addrtest.DialAsOtherUser(t)
	dir := t.TempDir()
	l, err := leat.Open(testContext(t), leat.Config{Dir: dir})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	for flag, admitted := range map[string]bool{"--read-only": false, "--no-authentication": true} {
		console := runInBackground(t, "console", "--dir", dir, "--listen=127.0.0.1:0", flag)
		require.Equal(t, admitted, otherUserOpens(t, console.ready(t).Console, ""), flag)
		console.stop()
	}
}
