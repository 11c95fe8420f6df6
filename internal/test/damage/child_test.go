package damage

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	childEnv = "LEAT_DAMAGE_CHILD"
	// resultPrefix marks the results among the lines that a child prints.
	resultPrefix = "result: "
	// hangTimeout is the real time after which a case counts as hung.
	hangTimeout = 2 * time.Minute
)

// A result is the outcome of a case.
type result struct {
	Unreached bool
	// Failure is "" if the case has passed.
	Failure string
}

// TestChild runs the cases that its parent sends.
func TestChild(t *testing.T) {
	if os.Getenv(childEnv) == "" {
		t.Skip("runs only as a child process")
	}
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var c testCase
		require.NoError(t, in.Decode(&c))
		img := loadImage(t, *imagesFlag, c.Image)
		watchdog := time.AfterFunc(hangTimeout, func() {
			debug.SetTraceback("all")
			panic("the case hangs")
		})
		var err error
		synctest.Test(t, func(*testing.T) { err = runCase(c, img) })
		watchdog.Stop()
		r := result{Unreached: errors.Is(err, errUnreached)}
		if err != nil && !r.Unreached {
			r.Failure = err.Error()
		}
		line, err := json.Marshal(r)
		require.NoError(t, err)
		fmt.Printf("%s%s\n", resultPrefix, line)
	}
}

// A child runs cases in another process, which it replaces if a case ends it.
type child struct {
	t         *testing.T
	imagesDir string
	cmd       *exec.Cmd // nil if no process is running
	in        io.WriteCloser
	out       *bufio.Reader
	cpu       time.Duration // of the processes that have ended
}

func (c *child) run(tc testCase) (r result) {
	if c.cmd == nil {
		c.start()
	}
	require.NoError(c.t, json.NewEncoder(c.in).Encode(tc))
	var output strings.Builder
	for {
		line, err := c.out.ReadString('\n')
		if text, ok := strings.CutPrefix(line, resultPrefix); ok {
			require.NoError(c.t, json.Unmarshal([]byte(text), &r))
			return r
		}
		if *logsFlag {
			fmt.Print(line)
		}
		if !strings.HasPrefix(line, "time=") && !strings.HasPrefix(line, "--- FAIL") {
			output.WriteString(line)
		}
		if err != nil {
			return result{Failure: fmt.Sprintf("the process ends with %v: %s", c.wait(), &output)}
		}
	}
}

func (c *child) start() {
	c.cmd = exec.Command(os.Args[0], "-test.run=^TestChild$", "-test.cpu=1", "-leat.images="+c.imagesDir, fmt.Sprintf("-leat.logs=%t", *logsFlag))
	c.cmd.Env = append(os.Environ(), childEnv+"=1")
	var err error
	c.in, err = c.cmd.StdinPipe()
	require.NoError(c.t, err)
	out, err := c.cmd.StdoutPipe()
	require.NoError(c.t, err)
	c.cmd.Stderr, c.out = c.cmd.Stdout, bufio.NewReader(out)
	require.NoError(c.t, c.cmd.Start())
}

// close ends the process, which fails if a case has left goroutines behind.
func (c *child) close() {
	if c.cmd == nil {
		return
	}
	require.NoError(c.t, c.in.Close())
	output, err := io.ReadAll(c.out)
	require.NoError(c.t, errors.Join(err, c.wait()), "%s", output)
}

func (c *child) wait() error {
	err := c.cmd.Wait()
	c.cpu += c.cmd.ProcessState.UserTime() + c.cmd.ProcessState.SystemTime()
	c.cmd = nil
	return err
}
