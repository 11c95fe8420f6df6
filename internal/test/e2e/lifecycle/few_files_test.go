//go:build unix

package lifecycle

import (
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/procs"
)

// TestFewOpenFiles connects more clients to a process than its file descriptor limit allows.
func TestFewOpenFiles(t *testing.T) {
	child := procs.StartTest(t, "TestFewOpenFilesChild", t.TempDir())
	var logged []string
	for line := range child.Lines() {
		logged = append(logged, line)
		addr, ok := strings.CutPrefix(line, "listens at ")
		for i := 0; ok && i < 400; i++ {
			c, err := net.Dial("tcp", addr)
			require.NoError(t, err)
			t.Cleanup(func() { c.Close() })
		}
	}
	require.NoError(t, child.Wait(t.Context()), strings.Join(logged, "\n"))
	require.Contains(t, strings.Join(logged, "\n"), "--- PASS: TestFewOpenFilesChild")
}

// TestFewOpenFilesChild is the server process. Storage must get the descriptors it needs, and
// survive a temporary shortage.
func TestFewOpenFilesChild(t *testing.T) {
	dir := procs.TestArgs(t)[0]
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
