package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// programTimeout is the timeout for a client's program.
const programTimeout = 8 * time.Minute

// task is one run of a client's program.
type task struct {
	client     *client
	scenarios  []string
	env        []string
	input      io.Reader // may be nil
	onProgress func()    // may be nil, like onEvent
	onEvent    func(event)
}

// eofOnClose is an empty reader that returns EOF once the channel is closed.
type eofOnClose <-chan struct{}

func (e eofOnClose) Read([]byte) (int, error) {
	<-e
	return 0, io.EOF
}

// syncWriter serializes the output of concurrent programs.
type syncWriter struct {
	mu  sync.Mutex
	out io.Writer
}

func (s *syncWriter) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(b)
}

// run runs the program to completion and returns one result per scenario.
func (t *task) run(ctx context.Context, w *workspace, verbose bool) []result {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	script := &transcript{client: t.client.name}
	args := t.client.command(w)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = w.dir
	cmd.Stdin = t.input
	cmd.Env = append(append(os.Environ(), t.env...), "SCENARIOS="+strings.Join(t.scenarios, ","), "CACHE="+w.cache)
	cmd.SysProcAttr = newProcessGroup()
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) } // the whole process group
	cmd.WaitDelay = 5 * time.Second
	r, pipe := io.Pipe()
	cmd.Stdout, cmd.Stderr = pipe, pipe
	read := make(chan error, 1)
	go func() { read <- t.follow(r, script, w.out, verbose) }()
	err := cmd.Run()
	pipe.Close()
	if readErr := <-read; err == nil {
		err = readErr
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("stopped after %v: %w", programTimeout, ctx.Err())
	}
	return script.finish(t.scenarios, err)
}

// follow reads the program's output until EOF.
func (t *task) follow(r *io.PipeReader, script *transcript, out io.Writer, verbose bool) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		s := lines.Text()
		progress, events := script.progress, len(script.events)
		report := script.line(s)
		if script.progress != progress && t.onProgress != nil {
			t.onProgress()
		}
		if len(script.events) != events && t.onEvent != nil {
			t.onEvent(script.events[events])
		}
		if verbose || !report || strings.HasPrefix(s, "@ fail") {
			fmt.Fprintf(out, "[%s] %s\n", t.client.name, s)
		}
	}
	err := lines.Err()
	r.CloseWithError(err) // an overlong line must not block the program
	return err
}
