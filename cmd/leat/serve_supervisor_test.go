//go:build unix

package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
)

// service is serve in a child process, with the test in the place of systemd.
type service struct {
	*child
	socket net.PacketConn
	stdout bytes.Buffer
}

func startService(t *testing.T, environ ...string) *service {
	dir, err := os.MkdirTemp("", "n") // the name of t.TempDir can be too long for a socket
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	s := &service{child: &child{cmd: exec.Command(os.Args[0], "serve")}}
	s.socket, err = net.ListenPacket("unixgram", filepath.Join(dir, "notify"))
	require.NoError(t, err)
	s.cmd.Env = append(environ, asProgramEnv+"=1", "NOTIFY_SOCKET="+s.socket.LocalAddr().String())
	s.cmd.Stdout, s.cmd.Stderr = &s.stdout, s.child
	require.NoError(t, s.cmd.Start())
	t.Cleanup(func() {
		if s.cmd.ProcessState == nil { // the test has failed
			_ = s.cmd.Process.Kill()
			_ = s.cmd.Wait()
		}
		require.NoError(t, s.socket.Close())
	})
	return s
}

// awaitState returns the notifications up to the first that begins with prefix.
func (s *service) awaitState(t *testing.T, prefix string) (all string) {
	t.Helper()
	require.NoError(t, s.socket.SetReadDeadline(time.Now().Add(2*time.Minute)))
	for b := make([]byte, 4096); ; {
		n, _, err := s.socket.ReadFrom(b)
		require.NoError(t, err, s.diagnostics())
		if all += string(b[:n]) + "\n"; strings.HasPrefix(string(b[:n]), prefix) {
			return all
		}
	}
}

// hangUp sends SIGHUP and waits for a log message.
func (s *service) hangUp(t *testing.T, message string) {
	t.Helper()
	require.NoError(t, s.cmd.Process.Signal(syscall.SIGHUP))
	require.Eventually(t, func() bool { return strings.Contains(s.diagnostics(), message) }, 2*time.Minute, 5*time.Millisecond, message)
}

func TestServeWhileWaitingForOtherNodes(t *testing.T) {
	t.Parallel()
	addrs := addrtest.FreeN(t, 5)
	s := startService(t, "LEAT_IN_MEMORY=true", "LEAT_NODE_ID=hostname", "HOSTNAME=leat-0", "LEAT_LISTEN="+addrs[0], "LEAT_RAFT_LISTEN="+addrs[1],
		"LEAT_SEEDS=1="+addrs[1]+",2="+addrs[2], "LEAT_PROBES="+addrs[3], "LEAT_METRICS="+addrs[4], "LEAT_PORT=tcp://10.0.0.1:9092")
	s.awaitState(t, "STATUS=starting")
	for url, want := range map[string]int{
		addrs[3] + "/healthz": http.StatusOK, addrs[3] + "/readyz": http.StatusServiceUnavailable, addrs[3] + "/metrics": http.StatusNotFound,
		addrs[4] + "/healthz": http.StatusOK, addrs[4] + "/readyz": http.StatusServiceUnavailable, addrs[4] + "/metrics": http.StatusOK,
	} {
		status, body := get(t, http.DefaultClient, "http://"+url)
		require.Equal(t, want, status, "%s: %s", url, body)
	}
	s.hangUp(t, "SIGHUP ignored")
	require.Zero(t, s.end(t, syscall.SIGTERM), s.diagnostics())
	require.NotContains(t, s.awaitState(t, "STOPPING=1\n"), "READY")
	require.Empty(t, s.stdout.String())
}

func TestServeReloadsCertificates(t *testing.T) {
	t.Parallel()
	testReload(t, func(addr, file string) []string {
		return []string{"LEAT_LISTEN=" + addr, "LEAT_TLS_CERT=" + file, "LEAT_TLS_KEY=" + file}
	})
}

func TestServeReloadsCertificatesOfAdditionalListener(t *testing.T) {
	t.Parallel()
	testReload(t, func(addr, file string) []string {
		return []string{"LEAT_LISTEN=127.0.0.1:0", "LEAT_LISTENER=a.listen=" + addr + ";a.tls-cert=" + file + ";a.tls-key=" + file}
	})
}

// testReload tests the listener that the variables from listener put at addr, with its certificate and key in file.
func testReload(t *testing.T, listener func(addr, file string) []string) {
	ca, file, addrs := certtest.New(t), filepath.Join(t.TempDir(), "node.pem"), addrtest.FreeN(t, 3)
	issue := func(days int) time.Time {
		end := time.Now().Add(time.Duration(days) * 24 * time.Hour).Truncate(time.Second)
		_, cert, key := ca.Sign(t, func(c *x509.Certificate) { c.NotAfter = end })
		// The size and time stay the same, so only SIGHUP reveals the change.
		require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "%-4096s", append(cert, key...)), 0o600))
		require.NoError(t, os.Chtimes(file, time.Unix(1e9, 0), time.Unix(1e9, 0)))
		return end
	}
	requireServed := func(end time.Time) {
		t.Helper()
		conn, err := tls.Dial("tcp", addrs[0], &tls.Config{InsecureSkipVerify: true}) // only the certificate is inspected
		require.NoError(t, err)
		require.Equal(t, end.Unix(), conn.ConnectionState().PeerCertificates[0].NotAfter.Unix())
		require.NoError(t, conn.Close())
		_, body := get(t, http.DefaultClient, "http://"+addrs[1]+"/metrics")
		require.Contains(t, body, fmt.Sprintf("\nleat_certificate_expiry_timestamp_seconds{file=%q} %g\n", file, float64(end.Unix())))
	}
	first := issue(10)
	s := startService(t, append(listener(addrs[0], file), "LEAT_IN_MEMORY=true", "LEAT_METRICS="+addrs[1], "LEAT_PROBES="+addrs[2])...)
	s.awaitState(t, "READY=1\n")
	status, body := get(t, http.DefaultClient, "http://"+addrs[2]+"/readyz")
	require.Equal(t, http.StatusOK, status, body)

	second := issue(20)
	requireServed(first)
	s.hangUp(t, "TLS files reloaded")
	requireServed(second)

	require.NoError(t, os.WriteFile(file, []byte("truncated"), 0o600))
	requireServed(second)
	requireServed(second)
	require.Zero(t, s.end(t, syscall.SIGTERM), s.diagnostics())
	require.Equal(t, 1, strings.Count(s.diagnostics(), "TLS reload failed"), s.diagnostics())
	s.awaitState(t, "STOPPING=1\n")
}

func TestServeWarnsOfRepeatedListen(t *testing.T) {
	t.Parallel()
	r := leatIn(t, testContext(t), "", "serve", "--check", "--in-memory", "--listen", "127.0.0.1:1", "--listen", "127.0.0.1:2")
	require.Zero(t, r.status, r.stderr)
	require.Regexp(t, `WARN .*--listen is repeated.* ignored=127.0.0.1:1\n`, r.stderr)
}
