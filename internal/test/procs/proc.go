package procs

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Proc is a test's child process. All methods may be called concurrently.
type Proc struct {
	name  string
	cmd   *exec.Cmd
	stdin io.WriteCloser
	// lines delivers the child's output lines and is closed at EOF.
	lines chan string
	// done is closed when the child has exited and err is set.
	done chan struct{}
	err  error
	// gone is closed when the test ends, so that unread lines do not block the child.
	gone chan struct{}
}

// ErrEnded is returned for a child that has exited.
var ErrEnded = errors.New("procs: child has exited")

// Start starts the named child with args. The child's stderr goes to the test's output. The test
// fails if the child cannot be started.
func Start(t testing.TB, name string, args ...string) *Proc {
	t.Helper()
	return StartVia(t, nil, name, args...)
}

// StartVia is like Start but runs the child through a wrapper that execs it, such as "ip netns
// exec". by is the wrapper's command line; the child's command line is appended to it.
func StartVia(t testing.TB, by []string, name string, args ...string) *Proc {
	t.Helper()
	return start(t, by, name, nameEnv+"="+name, args)
}

// StartTest runs a test function as a child, for a child that needs a *testing.T. That function
// calls TestArgs. The child's lines include the output of package testing.
func StartTest(t testing.TB, test string, args ...string) *Proc {
	t.Helper()
	return start(t, nil, test, testEnv+"="+test, append([]string{"-test.run=^" + test + "$", "-test.v", "-test.timeout=" + testTimeout, "--"}, args...))
}

// testTimeout ends a child of StartTest that hangs, or whose parent was killed.
const testTimeout = "3m"

func start(t testing.TB, by []string, name, env string, args []string) *Proc {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatalf("procs: %v", err)
	}
	words := slices.Concat(by, []string{self}, args)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = append(os.Environ(), env)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatalf("procs: %v", err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatalf("procs: %v", err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("procs: %s: %v", name, err)
	}
	p := &Proc{name: name, cmd: cmd, stdin: stdin, lines: make(chan string), done: make(chan struct{}), gone: make(chan struct{})}
	go p.read(stdout)
	t.Cleanup(func() {
		close(p.gone)
		_ = p.Kill() // most children have already exited
		<-p.done
	})
	return p
}

// read delivers the child's lines, then waits for it to exit.
func (p *Proc) read(stdout io.Reader) {
	in := bufio.NewScanner(stdout)
	in.Buffer(nil, maxLineBytes)
	in.Split(func(data []byte, _ bool) (int, []byte, error) {
		return bufio.ScanLines(data, false) // a killed child may leave an incomplete line
	})
	for in.Scan() {
		select {
		case p.lines <- in.Text():
		case <-p.gone:
		}
	}
	_, scanErr := io.Copy(io.Discard, stdout) // drain the output after an overlong line
	close(p.lines)
	p.err = errors.Join(p.cmd.Wait(), in.Err(), scanErr)
	close(p.done)
}

// Line returns the child's next output line, or an error if the child exits or ctx is done.
func (p *Proc) Line(ctx context.Context) (string, error) {
	select {
	case line, ok := <-p.lines:
		if !ok {
			<-p.done
			return "", fmt.Errorf("%w: %s: %w", ErrEnded, p.name, orNil(p.err))
		}
		return line, nil
	case <-ctx.Done():
		return "", fmt.Errorf("procs: waiting for a line from %s: %w", p.name, ctx.Err())
	}
}

// Lines delivers the child's output lines, and is closed at the end of its output.
func (p *Proc) Lines() <-chan string { return p.lines }

// Output waits for the child to exit, and returns its remaining lines and its exit error.
func (p *Proc) Output() (string, error) {
	var out strings.Builder
	for line := range p.lines {
		out.WriteString(line + "\n")
	}
	<-p.done
	return out.String(), p.err
}

func orNil(err error) error {
	if err == nil {
		return errors.New("without an error")
	}
	return err
}

// Say writes a formatted line to the child.
func (p *Proc) Say(format string, args ...any) error {
	_, err := fmt.Fprintf(p.stdin, format+"\n", args...)
	return err
}

// End closes the child's stdin, which tells it to exit, discards its remaining output, and then
// calls Wait.
func (p *Proc) End(ctx context.Context) error {
	if err := p.stdin.Close(); err != nil && !errors.Is(err, os.ErrClosed) {
		return err
	}
	for {
		if _, err := p.Line(ctx); err != nil {
			return p.Wait(ctx)
		}
	}
}

// Wait waits for the child to exit and returns its exit error. The child's output must be read
// concurrently.
func (p *Proc) Wait(ctx context.Context) error {
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Kill kills the child with SIGKILL.
func (p *Proc) Kill() error { return p.signal(os.Kill) }

func (p *Proc) signal(s os.Signal) error {
	if err := p.cmd.Process.Signal(s); errors.Is(err, os.ErrProcessDone) {
		return ErrEnded
	} else if err != nil {
		return fmt.Errorf("procs: %s: %w", p.name, err)
	}
	return nil
}

// ID returns the child's process ID.
func (p *Proc) ID() int { return p.cmd.Process.Pid }
