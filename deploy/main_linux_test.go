package deploy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/leatlog/leat/internal/test/testenv"
)

const (
	checkEnv = "LEAT_CHECK_DEPLOY"
	password = "a password for tests"
	hang     = 3 * time.Minute // bounds every wait
)

var binaryFlag = flag.String("leat.binary", "", "absolute `path` of a static leat to test (default: build one as the Dockerfile does)")

func TestMain(m *testing.M) { testenv.Main(m) }

// needs skips the test unless it runs under make check-deploy and the programs are installed.
func needs(t *testing.T, programs ...string) {
	t.Helper()
	if os.Getenv(checkEnv) == "" {
		t.Skipf("needs %s=1: runs other programs", checkEnv)
	}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("needs the program %s; see CONTRIBUTING.md", p)
		}
	}
}

// command returns a command with an empty home directory and none of the caller's variables but
// PATH, so that it cannot find the caller's Kubernetes cluster or container engine.
func command(t *testing.T, program string, args ...string) *exec.Cmd {
	home := t.TempDir()
	cmd := exec.Command(program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "DOCKER_HOST=unix://" + filepath.Join(home, "none")}
	return cmd
}

// output runs cmd, which must succeed, and returns its stdout.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s%s", cmd, out, &stderr)
	return string(out)
}

// rejected runs cmd, which must fail with the message.
func rejected(t *testing.T, cmd *exec.Cmd, message string) {
	t.Helper()
	out, err := cmd.CombinedOutput()
	require.Error(t, err, "%s\n%s", cmd, out)
	require.Contains(t, string(out), message)
}

// process is a server that runs until stop is called or the test ends.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited and err and out are set
	err  error
	out  *bytes.Buffer
}

// start starts cmd. If the test fails, it logs the end of the output.
func start(t *testing.T, name string, cmd *exec.Cmd) *process {
	t.Helper()
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Start())
	p := &process{cmd: cmd, done: make(chan struct{}), out: &out}
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		<-p.done
		if t.Failed() {
			t.Logf("output of %s:\n%s", name, out.Bytes()[max(0, out.Len()-4<<10):])
		}
	})
	return p
}

// stop sends SIGTERM, and requires status 0 within the grace period.
func (p *process) stop(t *testing.T, grace time.Duration) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.done:
		require.NoError(t, p.err)
	case <-time.After(grace):
		t.Fatalf("still running %s after SIGTERM", grace)
	}
}

// wait waits for the process to exit by itself.
func (p *process) wait(t *testing.T) error {
	t.Helper()
	select {
	case <-p.done:
	case <-time.After(hang):
		t.Fatalf("still running after %s", hang)
	}
	return p.err
}

// await polls until check succeeds. The test fails if the process exits first.
func (p *process) await(t *testing.T, check func() error) {
	t.Helper()
	deadline := time.After(hang)
	for err := check(); err != nil; err = check() {
		select {
		case <-p.done:
			t.Fatalf("exited (%v) while waiting: %v", p.err, err)
		case <-deadline:
			t.Fatalf("waited %s: %v", hang, err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// request returns the body of a successful HTTP response, or an error with that of another.
func request(ctx context.Context, config *tls.Config, method, url, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/yaml")
	client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		err = errors.New(resp.Status + ": " + string(text))
	}
	return string(text), errors.Join(err, resp.Body.Close())
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// write creates a file and its directory, and returns path.
func write(t *testing.T, path, text string) string {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	require.NoError(t, yaml.Unmarshal([]byte(text), &v))
	return v
}

func encode(t *testing.T, v any) string {
	t.Helper()
	text, err := yaml.Marshal(v)
	require.NoError(t, err)
	return string(text)
}

// line returns the rest of the first line of text that starts with prefix.
func line(t *testing.T, text, prefix string) string {
	t.Helper()
	for l := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(l, prefix); ok {
			return strings.TrimSpace(rest)
		}
	}
	t.Fatalf("no line starts with %q in:\n%s", prefix, text)
	return ""
}
