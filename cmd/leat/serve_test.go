package main

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/certtest"
)

// startServe starts "leat serve --json" on free ports with args.
func startServe(t testing.TB, args ...string) (*child, serve.Ready) {
	t.Helper()
	p := startProcess(t, append([]string{"serve", "--json", "--listen", "127.0.0.1:0"}, args...)...)
	var r serve.Ready
	require.NoError(t, json.Unmarshal([]byte(p.ready), &r), p.ready)
	return p, r
}

func TestServeAllowsDialPerListener(t *testing.T) {
	_, r := startServe(t, "--in-memory", "--listener", "go.listen=127.0.0.1:0", "--listener", "go.allow-dial=true")
	_, err := leat.Dial(testContext(t), leat.DialConfig{Addrs: []string{r.Listen}})
	require.ErrorContains(t, err, "--allow-dial")
	l, err := leat.Dial(testContext(t), leat.DialConfig{Addrs: []string{r.Listeners[0].Listen}})
	require.NoError(t, err)
	require.NoError(t, l.Ready(testContext(t)))
	require.NoError(t, l.Close())
}

func produceOne(t testing.TB, addr, topic, value string, opts ...kgo.Opt) *kgo.Record {
	t.Helper()
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.AllowAutoTopicCreation())...)
	require.NoError(t, err)
	defer c.Close()
	r, err := c.ProduceSync(testContext(t), &kgo.Record{Topic: topic, Value: []byte(value)}).First()
	require.NoError(t, err)
	return r
}

func get(t testing.TB, c *http.Client, url string) (status int, body string) {
	t.Helper()
	defer c.CloseIdleConnections()
	resp, err := c.Get(url)
	require.NoError(t, err)
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	return resp.StatusCode, string(b)
}

// TestServeKeepsRecords stops serve with each signal, and restarts it on the same directory.
func TestServeKeepsRecords(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	for i, sig := range []os.Signal{syscall.SIGTERM, os.Interrupt, syscall.SIGKILL, syscall.SIGTERM} {
		p, r := startServe(t, "--dir", dir)
		require.Equal(t, dir, r.Dir)
		require.Empty(t, r.Metrics)
		require.EqualValues(t, i, produceOne(t, r.Listen, "t", "v").Offset, "earlier records survive")
		status := p.end(t, sig)
		if sig == syscall.SIGKILL {
			require.Equal(t, -1, status)
			continue
		}
		require.Zero(t, status, p.diagnostics())
		require.Contains(t, p.diagnostics(), "shutting down")
	}
}

func TestServePrintsReadyLine(t *testing.T) {
	t.Parallel()
	p := startProcess(t, "serve", "--in-memory", "--listen", "127.0.0.1:0", "--metrics", "127.0.0.1:0", "--advertise", "example.org:1234")
	require.Regexp(t, `^ready: Kafka clients can connect to 127\.0\.0\.1:\d+, which is advertised as example\.org:1234; the log is in memory; metrics at http://127\.0\.0\.1:\d+/metrics\n$`, p.ready)
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

// TestServeIsNotReady passes options that only the listener rejects. The ready line must not be
// printed.
func TestServeIsNotReady(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"--advertise", "example.org"}, {"--max-connections", "-1"}} {
		r := leatIn(t, testContext(t), "", append([]string{"serve", "--in-memory", "--listen", "127.0.0.1:0"}, args...)...)
		require.Equal(t, exitUsage, r.status, r.stderr)
		require.Empty(t, r.stdout)
	}
}

func TestServeMetrics(t *testing.T) {
	t.Parallel()
	p, r := startServe(t, "--in-memory", "--metrics", "127.0.0.1:0", "--default-partitions", "3", "--pprof")
	produceOne(t, r.Listen, "orders", "v")
	status, body := get(t, http.DefaultClient, r.Metrics)
	require.Equal(t, http.StatusOK, status)
	for _, want := range []string{"\nleat_produced_records_total 1\n", "\nleat_topics 1\n", "\nleat_partitions 3\n",
		`leat_partition_high_watermark_offset{partition="0",topic="orders"} `, "\ngo_goroutines ", "\nprocess_open_fds "} {
		require.Contains(t, body, want)
	}
	base := strings.TrimSuffix(r.Metrics, "/metrics")
	status, body = get(t, http.DefaultClient, base+"/healthz")
	require.Equal(t, http.StatusOK, status)
	require.Equal(t, "ok\n", body)
	status, body = get(t, http.DefaultClient, base+"/debug/pprof/goroutine?debug=1")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "goroutine profile")
	status, _ = get(t, http.DefaultClient, base+"/")
	require.Equal(t, http.StatusNotFound, status)
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())

	p, r = startServe(t, "--in-memory", "--metrics", "127.0.0.1:0")
	status, _ = get(t, http.DefaultClient, strings.TrimSuffix(r.Metrics, "/metrics")+"/debug/pprof/goroutine")
	require.Equal(t, http.StatusNotFound, status, "profiles are not served unless asked for")
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

// TestServeTLS serves Kafka clients and metrics with mTLS on a non-loopback address.
func TestServeTLS(t *testing.T) {
	t.Parallel()
	certFile, keyFile, cert, pool := certtest.SelfSignedFiles(t)
	p, r := startServe(t, "--in-memory", "--listen", "0.0.0.0:0", "--metrics", "0.0.0.0:0",
		"--tls-cert", certFile, "--tls-key", keyFile, "--tls-client-ca", certFile)
	_, port, err := net.SplitHostPort(r.Listen)
	require.NoError(t, err)
	addr := net.JoinHostPort("127.0.0.1", port)
	config := &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}
	produceOne(t, addr, "t", "v", kgo.DialTLSConfig(config))

	require.True(t, strings.HasPrefix(r.Metrics, "https://"), r.Metrics)
	_, rest, _ := strings.Cut(r.Metrics, "]")
	url := "https://127.0.0.1" + rest
	status, body := get(t, &http.Client{Transport: &http.Transport{TLSClientConfig: config}}, url)
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "leat_topics 1\n")
	_, err = (&http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}}).Get(url)
	require.Error(t, err, "without a certificate")

	// After the files are replaced, new connections use and require the new certificate.
	newCert, newKey, cert, pool := certtest.SelfSignedFiles(t)
	later := time.Now().Add(time.Minute)
	for from, to := range map[string]string{newCert: certFile, newKey: keyFile} {
		require.NoError(t, os.Chtimes(from, later, later))
		require.NoError(t, os.Rename(from, to))
	}
	config = &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}
	produceOne(t, addr, "t", "v", kgo.DialTLSConfig(config))
	status, _ = get(t, &http.Client{Transport: &http.Transport{TLSClientConfig: config}}, url)
	require.Equal(t, http.StatusOK, status)
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

// TestServeConfigFile reads settings from a file. Flags take precedence.
func TestServeConfigFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "leat.yaml")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	write("# a comment\nin-memory: true\nlisten: 192.0.2.1:1 # the flag wins\nmetrics: 127.0.0.1:0\n" +
		"default-partitions: 7\ntopic-default: [retention.ms=3600000, cleanup.policy=compact]\ncache-bytes: 8MiB\nidle-timeout: 5m\nlog-format: json\n")
	p, r := startServe(t, "--config", file)
	c, err := kgo.NewClient(kgo.SeedBrokers(r.Listen), kgo.AllowAutoTopicCreation())
	require.NoError(t, err)
	defer c.Close()
	require.NoError(t, c.ProduceSync(testContext(t), &kgo.Record{Topic: "t", Key: []byte("k")}).FirstErr())
	_, body := get(t, http.DefaultClient, r.Metrics)
	require.Contains(t, body, "\nleat_partitions 7\n")
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	require.Contains(t, p.diagnostics(), `"msg":"shutting down"`)

	for _, tt := range []struct{ text, want string }{
		{"in-memory: true\nlisten: 127.0.0.1:0\nretension: 7\n", file + `:3: retension: unknown setting`},
		{"brokers: [a]\n", file + ":1: brokers: unknown setting"},
		{"config: x\n", file + ":1: config: unknown setting"},
		{"[1]: x\n", file + ":1: : unknown setting"},
		{"dir: a\ndir: b\n", "already set on line 1"},
		{"default-partitions: many\n", file + ":1: default-partitions: "},
		{"default-partitions: [1, 2]\n", "must be a value (int)"},
		{"topic-default: [[a]]\n", "must be a list of plain values"},
		{"seeds: {1: a}\n", "must be a list of plain values"},
		{"dir:\n", "must be a value (string)"},
		{"- dir\n", file + ":1: must be lines of the form"},
		{"dir: [\n", "yaml"},
		{"dir: a\n---\ndir: b\n", "more than one YAML document"},
		{"", "either --dir or --in-memory"},
		{"# nothing\n", "either --dir or --in-memory"},
		{"~\n", "either --dir or --in-memory"},
	} {
		write(tt.text)
		r := leatIn(t, testContext(t), "", "serve", "--config", file)
		require.Equal(t, exitUsage, r.status, tt.text)
		require.Contains(t, r.stderr, tt.want)
		require.Empty(t, r.stdout)
	}
}

func TestServeRejectsInvalidFlags(t *testing.T) {
	t.Parallel()
	certFile, keyFile, _, _ := certtest.SelfSignedFiles(t)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	for _, tt := range []struct {
		args   string
		status int
		want   string // substring of stderr
	}{
		{"", exitUsage, "either --dir or --in-memory is required"},
		{"--dir d --in-memory", exitUsage, "mutually exclusive"},
		{"--in-memory extra", exitUsage, `unknown command "extra"`},
		{"--in-memory --listen 0.0.0.0:0", exitUsage, "hint: set --tls-cert and --tls-key, or --insecure"},
		{"--in-memory --listen :0", exitUsage, "address is not loopback"},
		{"--in-memory --listen 127.0.0.1:0 --metrics :0", exitUsage, "--metrics :0: address is not loopback"},
		{"--in-memory --listen nowhere", exitUsage, "must have the form host:port"},
		{"--in-memory --listen " + taken.Addr().String(), exitFailed, "address already in use"},
		{"--in-memory --listen 127.0.0.1:0 --pprof", exitUsage, "--pprof requires --metrics"},
		{"--in-memory --listen 127.0.0.1:0 --default-partitions 0", exitUsage, "--default-partitions must be"},
		{"--in-memory --listen 127.0.0.1:0 --topic-default retention", exitUsage, "property=value"},
		{"--in-memory --listen 127.0.0.1:0 --topic-default retention.ms=soon", exitUsage, "retention.ms"},
		{"--in-memory --log-level loud", exitUsage, "debug, info, warn or error"},
		{"--in-memory --log-format xml", exitUsage, "text or json"},
		{"--in-memory --cache-bytes 1ZB", exitUsage, "is not a number of bytes"},
		{"--in-memory --max-connections -1", exitUsage, "(--max-connections) must be at least 1"},
		{"--in-memory --advertise nowhere", exitUsage, "advertise"},
		{"--in-memory --tls-cert " + certFile, exitUsage, "both --tls-cert and --tls-key"},
		{"--in-memory --tls-cert " + certFile + " --tls-key " + certFile, exitFailed, "with key"},
		{"--in-memory --tls-cert " + certFile + " --tls-key " + keyFile + " --tls-client-ca " + keyFile, exitFailed, "no valid PEM certificate"},
		{"--in-memory --tls-cert /nonexistent --tls-key " + keyFile, exitFailed, "/nonexistent"},
		{"--in-memory --brokers b:1", exitUsage, "--brokers is a client flag"},
		{"--config /nonexistent", exitFailed, "/nonexistent"},
		{"--dir /dev/null/x --listen 127.0.0.1:0", exitFailed, "/dev/null"},
	} {
		args := append([]string{"serve"}, strings.Fields(tt.args)...)
		if !strings.Contains(tt.args, "--listen") {
			args = append(args, "--listen", "127.0.0.1:0")
		}
		r := leatIn(t, testContext(t), "", args...)
		require.Equal(t, tt.status, r.status, "%q: %s", tt.args, r.stderr)
		require.Contains(t, r.stderr, tt.want, tt.args)
	}
}

// TestServeLocked starts a second server on a directory that is in use.
func TestServeLocked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p, _ := startServe(t, "--dir", dir)
	r := leatIn(t, testContext(t), "", "serve", "--dir", dir, "--listen", "127.0.0.1:0")
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stderr, "in use by another process")
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

func TestServeHelp(t *testing.T) {
	t.Parallel()
	out := mustLeat(t, "", "serve", "--help")
	require.Contains(t, out, "--tls-client-ca file")
	require.Contains(t, out, "--json")
	require.NotContains(t, out, "--brokers")
}

func TestServeMemoryBudgetSizesTailCache(t *testing.T) {
	t.Parallel()
	_, r := startServe(t, "--in-memory", "--memory-budget", "16MiB", "--metrics", "127.0.0.1:0")
	for range 4 {
		produceOne(t, r.Listen, "t", strings.Repeat("x", 400<<10), kgo.ProducerBatchCompression(kgo.NoCompression()))
	}
	_, body := get(t, new(http.Client), r.Metrics)
	_, rest, _ := strings.Cut(body, "\nleat_tail_cache_bytes ")
	var cached float64
	_, err := fmt.Sscan(rest, &cached)
	require.NoError(t, err)
	require.Positive(t, cached)
	require.LessOrEqual(t, cached, float64(1<<20))
}
