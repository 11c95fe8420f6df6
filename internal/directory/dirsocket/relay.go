package dirsocket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"
)

const (
	// relayedMax is the number of connections that a relay serves at once. Others wait in the socket's backlog.
	relayedMax   = 256
	lineBytesMax = 4 << 10
	// connectTimeout limits the wait for a client's request and for the node.
	connectTimeout = 10 * time.Second
	// acceptPause follows a failed Accept, as when file descriptors are lacking.
	acceptPause = 100 * time.Millisecond
)

// DialNode connects to a cluster node. It must reject any other address.
type DialNode func(ctx context.Context, addr string) (net.Conn, error)

// Relay serves the result of Listen for Nodes until ctx ends. It then closes ln, and waits for its connections.
// It retries a failed Accept; see LogFailures.
func Relay(ctx context.Context, ln net.Listener, dial DialNode) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		for slots := make(chan struct{}, relayedMax); ; {
			slots <- struct{}{} // the end of ctx frees all slots
			c, err := ln.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			} else if err != nil {
				<-slots
				time.Sleep(acceptPause)
				continue
			}
			running.Go(func() {
				defer func() { <-slots }()
				relay(ctx, c, dial)
			})
		}
	})
	<-ctx.Done()
	return ln.Close()
}

// LogFailures returns a listener for Relay that logs when Accept starts to fail, and when it works again.
func LogFailures(ln net.Listener, logger *slog.Logger) net.Listener {
	return &loggedListener{Listener: ln, logger: logger}
}

type loggedListener struct {
	net.Listener
	logger  *slog.Logger
	failing bool // owned by the only caller of Accept
}

func (l *loggedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil && l.failing {
		l.logger.Info("relay: accepting connections again", "socket", l.Addr().String())
	} else if err != nil && !l.failing && !errors.Is(err, net.ErrClosed) {
		l.logger.Warn("relay: accept failed; retrying", "socket", l.Addr().String(), "err", err)
	}
	l.failing = err != nil
	return c, err
}

// relay serves one client. An I/O error on either side closes both, which is how the client learns of it.
func relay(ctx context.Context, client net.Conn, dial DialNode) {
	defer client.Close()
	connecting, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	addr, err := readLine(connecting, client)
	var node net.Conn
	if err == nil {
		node, err = dial(connecting, addr)
	}
	if err != nil {
		_, _ = fmt.Fprintf(client, "%.1000s\n", strings.ReplaceAll(err.Error(), "\n", "; "))
		return
	}
	hangUp := func() { _, _ = client.Close(), node.Close() }
	defer context.AfterFunc(ctx, hangUp)()
	forward := func(to io.Writer, from io.Reader) {
		defer hangUp()
		_, _ = io.Copy(to, from)
	}
	var requests sync.WaitGroup
	requests.Go(func() { forward(node, client) })
	forward(client, io.MultiReader(strings.NewReader("\n"), node))
	requests.Wait()
}

// requestNode is the client's side of relay.
func requestNode(ctx context.Context, c net.Conn, addr string) error {
	if _, err := fmt.Fprintln(c, addr); err != nil {
		return err
	}
	failure, err := readLine(ctx, c)
	if err == nil && failure != "" {
		return errors.New(failure)
	}
	return err
}

// readLine reads nothing beyond the newline. It closes c if ctx ends first.
func readLine(ctx context.Context, c net.Conn) (_ string, err error) {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer func() {
		if !stop() {
			err = ctx.Err()
		}
	}()
	line := make([]byte, lineBytesMax)
	for n := range line {
		if _, err := io.ReadFull(c, line[n:n+1]); err != nil {
			return "", err
		}
		if line[n] == '\n' {
			return string(line[:n]), nil
		}
	}
	return "", fmt.Errorf("line is longer than %d bytes", lineBytesMax)
}
