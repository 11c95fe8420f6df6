package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/addrtest"
)

// A console without credentials closes when another node secures the cluster, and stays closed
// after a restart.
func TestConsoleOfInheritingNode(t *testing.T) {
	t.Parallel()
	addrs, dir, secret := addrtest.FreeN(t, 4), t.TempDir(), passwordFile(t, "r00t")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	start := func(flags ...string) (*child, string) {
		p := startProcess(t, append([]string{"serve", "--json", "--dir", dir, "--node-id", "1", "--listen", addrs[0], "--raft-listen", addrs[1],
			"--seeds", "1=" + addrs[1], "--console", "127.0.0.1:0"}, flags...)...)
		var r serve.Ready
		require.NoError(t, json.Unmarshal([]byte(p.ready), &r))
		return p, r.Console
	}
	requireClosed := func(home string) {
		for _, page := range []string{"", "users", "records?topic=t"} {
			status, body := get(t, client, home+page)
			require.Equal(t, http.StatusForbidden, status, page)
			require.Regexp(t, "--console-password-file.*--console-login", body)
		}
	}
	p, home := start()
	status, _ := get(t, client, home+"topics")
	require.Equal(t, http.StatusOK, status)

	startProcess(t, "serve", "--dir", t.TempDir(), "--node-id", "2", "--listen", addrs[2], "--raft-listen", addrs[3],
		"--seeds", "1="+addrs[1], "--join", "--admin", "root", "--admin-password-file", secret)
	require.Eventually(t, func() bool {
		status, _ := get(t, client, home+"icon.svg")
		return status == http.StatusForbidden
	}, time.Minute, 10*time.Millisecond)
	requireClosed(home)

	p.end(t, syscall.SIGKILL)
	p, home = start()
	requireClosed(home)

	p.end(t, syscall.SIGKILL)
	_, home = start("--console-password-file", secret)
	status, _ = get(t, client, strings.Replace(home, "//", "//me:r00t@", 1)+"icon.svg")
	require.Equal(t, http.StatusOK, status)
}
