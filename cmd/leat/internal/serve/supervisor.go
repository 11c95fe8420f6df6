package serve

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// notifySocketEnv names the datagram socket of a systemd service with Type=notify; see sd_notify(3).
	notifySocketEnv = "NOTIFY_SOCKET"
	// notifyTimeout bounds a write to that socket, which blocks while systemd's queue is full.
	notifyTimeout = 5 * time.Second
	// readyPoll is the time between readiness checks until the first succeeds.
	readyPoll = 100 * time.Millisecond
)

// supervise reloads certificates on SIGHUP and, if socket is set, reports the server's state to
// systemd. stop waits for that to end, and must be called after p.serving is done.
func supervise(p *Probes, certs *certificates, socket string, logger *slog.Logger) (stop func()) {
	hangups := make(chan os.Signal, 1) // closed by stop
	signal.Notify(hangups, syscall.SIGHUP)
	var wg sync.WaitGroup
	wg.Go(func() {
		for range hangups {
			certs.reload()
		}
	})
	if socket != "" {
		wg.Go(func() {
			reportState(p.Serving, p.ready, func(state string) {
				if err := notify(socket, state); err != nil {
					logger.Warn("notifying systemd failed", "socket", socket, "err", err)
				}
			})
		})
	}
	return func() {
		signal.Stop(hangups)
		close(hangups)
		wg.Wait()
	}
}

// reportState sends what the server waits for until it is ready, then that it is, and that it is
// stopping when ctx ends. "systemctl restart" therefore returns once the next node can be restarted.
func reportState(ctx context.Context, ready func(context.Context) error, send func(state string)) {
	defer send("STOPPING=1\nSTATUS=" + errStopping.Error())
	for last := ""; ; {
		err := ready(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			send("READY=1\nSTATUS=serving")
			<-ctx.Done()
			return
		case err.Error() != last:
			last = err.Error()
			send("STATUS=" + strings.ReplaceAll(last, "\n", "; "))
		}
		select {
		case <-time.After(readyPoll):
		case <-ctx.Done():
		}
	}
}

// notify sends a state to systemd. A socket that begins with @ is in the abstract namespace.
func notify(socket, state string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	if err = conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err == nil {
		_, err = conn.Write([]byte(state))
	}
	return errors.Join(err, conn.Close())
}
