//go:build unix

package lifecycle

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

const fewFilesEnv = "LEAT_TEST_FEW_FILES"

// TestFewOpenFiles connects more clients to a process than its file descriptor limit allows.
func TestFewOpenFiles(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFewOpenFilesChild$", "-test.v", "-test.timeout=3m")
	cmd.Env = append(os.Environ(), fewFilesEnv+"="+t.TempDir())
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	var logged []string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		logged = append(logged, lines.Text())
		addr, ok := strings.CutPrefix(lines.Text(), "listens at ")
		for i := 0; ok && i < 400; i++ {
			c, err := net.Dial("tcp", addr)
			require.NoError(t, err)
			defer c.Close()
		}
	}
	require.NoError(t, cmd.Wait(), strings.Join(logged, "\n"))
	require.Contains(t, strings.Join(logged, "\n"), "--- PASS: TestFewOpenFilesChild")
}

// TestFewOpenFilesChild is the server process. Storage must get the descriptors it needs, and
// survive a temporary shortage.
func TestFewOpenFilesChild(t *testing.T) {
	dir := os.Getenv(fewFilesEnv)
	if dir == "" {
		t.Skip("runs as a child of TestFewOpenFiles")
	}
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 256, Max: 256}))
	l := fixture.Open(t, leat.Config{Dir: dir, MemTableBytes: 1 << 20})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- l.ServeKafka(t.Context(), ln) }()
	_, err = os.Stdout.WriteString("listens at " + ln.Addr().String() + "\n")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return l.Metrics().Kafka.Accepted == 400 }, time.Minute, 10*time.Millisecond)
	require.Positive(t, l.Metrics().Kafka.Closed["limit"])

	p, err := l.NewProducer()
	require.NoError(t, err)
	write := func() {
		t.Helper()
		for range 1000 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: make([]byte, 8000)})
			require.NoError(t, err)
		}
	}
	write()
	var held []*os.File // descriptors held by the application
	for {
		f, err := os.Open(os.DevNull)
		if err != nil {
			require.ErrorIs(t, err, syscall.EMFILE)
			break
		}
		held = append(held, f)
	}
	write() // uses the storage's reserved descriptors
	for _, f := range held {
		require.NoError(t, f.Close())
	}
	write()
	require.Empty(t, served)
	require.NoError(t, l.Close())
	require.ErrorIs(t, <-served, leat.ErrClosed)
}
