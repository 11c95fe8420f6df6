package seams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// buildCLI returns the path of the program leat. It links faster without debug information.
func buildCLI(t *testing.T) string {
	program := filepath.Join(t.TempDir(), "leat")
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", program, "../../../cmd/leat")
	build.Env = append(build.Environ(), "GOARCH=") // the command needs 64 bits, even if the test has 32
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return program
}

// runCLI runs a command against the machines, and returns its standard output.
func (a *app) runCLI(args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(a.ctx, patience)
	var relays sync.WaitGroup
	defer relays.Wait()
	defer cancel()
	for _, port := range a.ports[:len(a.logs)] {
		relays.Go(func() { a.relay(ctx, port) })
	}

	// The outputs are a file and a pipe, because exec would copy to a buffer with a read that stops the clock.
	stderr, err := os.Create(filepath.Join(a.t.TempDir(), "stderr"))
	require.NoError(a.t, err)
	defer stderr.Close()
	stdout, pipe, err := os.Pipe()
	require.NoError(a.t, err)
	defer stdout.Close()

	cmd := exec.CommandContext(ctx, a.cli, args...)
	cmd.Args = append(cmd.Args, "--brokers", strings.Join(a.addrs(), ","), "--timeout", patience.String())
	cmd.Env = []string{}
	cmd.Stdout, cmd.Stderr = pipe, stderr
	require.NoError(a.t, errors.Join(cmd.Start(), pipe.Close()))
	output, err := io.ReadAll(polled{stdout})
	if err := errors.Join(err, cmd.Wait()); err != nil {
		diagnostics, readErr := os.ReadFile(stderr.Name())
		return nil, fmt.Errorf("leat %q: %w: %s", args, errors.Join(err, readErr), diagnostics)
	}
	return output, nil
}

// relay connects the clients of a real port to the same address in the simulated network, until ctx ends.
// It then waits for these clients to disconnect.
func (a *app) relay(ctx context.Context, port *net.TCPListener) {
	var copies sync.WaitGroup
	defer copies.Wait()
	for {
		outside, err := poll(port.SetDeadline, func() (net.Conn, error) {
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			return port.Accept()
		})
		if err != nil {
			return
		}
		inside, err := a.network.Dial(ctx, port.Addr().String())
		if err != nil {
			_ = outside.Close() // the command reports it
			continue
		}
		forward := func(to io.WriteCloser, from io.Reader) {
			_, _ = io.Copy(to, from) // either side may disconnect at any time
			_ = to.Close()
		}
		copies.Go(func() { forward(inside, polled{outside}) })
		copies.Go(func() { forward(outside, inside) })
	}
}

// poll repeats a call that waits for the operating system, and sleeps between the attempts. Virtual time stands still
// while a goroutine waits in such a call, and the Logs need their timers to answer a request.
func poll[T any](setDeadline func(time.Time) error, call func() (T, error)) (result T, err error) {
	const interval = 5 * time.Millisecond
	for {
		// A deadline counts the remaining duration in real time.
		if err := setDeadline(time.Now().Add(interval)); err != nil {
			return result, err
		}
		result, err = call()
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return result, err
		}
		time.Sleep(interval)
	}
}

// polled reads a real socket or pipe with poll.
type polled struct {
	source interface {
		io.Reader
		SetReadDeadline(time.Time) error
	}
}

func (p polled) Read(b []byte) (int, error) {
	return poll(p.source.SetReadDeadline, func() (int, error) { return p.source.Read(b) })
}
