package leat

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/leatlog/leat/internal/directory/dirsocket"
)

// Socket is the type of Config.Socket. The zero value means no socket; see [UnixSocket].
type Socket struct {
	// start is a function, so that only programs that call UnixSocket link the Kafka listener.
	start func(*Log, context.Context) error
}

// UnixSocket returns the value of Config.Socket that serves the Kafka protocol at run/leat.sock in the data directory, from
// before Open returns until Close. [Dial] uses it, and so does the command line, as in "leat topic list --dir data".
//
// Only the process's user and the system's administrator can connect. They have full access, on a cluster node to the whole
// cluster: authentication, ACLs and the options of other listeners do not apply. Open fails if it cannot create the socket.
//
// Open restricts the directory run to the process's user, and replaces a socket that a crash has left. Backups omit the
// socket. A path of more than 103 bytes is reached through /proc on Linux, and elsewhere through a temporary symbolic link.
// A cluster node also relays up to 256 connections at run/nodes.sock to the cluster's nodes, with its own credentials.
// Calling UnixSocket links the Kafka listener into the program.
func UnixSocket() Socket { return Socket{(*Log).serveSocket} }

func (s Socket) open(ctx context.Context, l *Log) error {
	if s.start == nil {
		return nil
	}
	return s.start(l, ctx)
}

// serveSocket serves the directory's sockets. Close waits for their removal before it unlocks the directory.
func (l *Log) serveSocket(ctx context.Context) error {
	ln, err := l.listenInDir(dirsocket.Kafka)
	if err != nil {
		return err
	}
	s, err := l.newKafkaServer(ctx, "", nil, []KafkaOption{WithKafkaAdvertised(dirsocket.Addr), WithKafkaDial()})
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	report := func(err error) {
		if err != nil {
			l.cfg.Logger.Error("serving the directory's socket failed", "dir", l.cfg.Dir, "err", err)
		}
	}
	go func() {
		defer close(s.ended)
		report(errors.Join(s.server.Serve(l.labels.With(context.Background()), ln), ln.Close()))
	}()
	if l.engine.Membership() == nil {
		return nil
	}
	nodes, err := l.listenInDir(dirsocket.Nodes)
	if err == nil {
		nodes = dirsocket.LogFailures(nodes, l.cfg.Logger)
		l.calls.Go(func() { report(dirsocket.Relay(l.calls.Stopping(), nodes, l.DialNode)) })
	}
	return err
}

// listenInDir also works on a full disk, where the operator needs the socket to free space.
func (l *Log) listenInDir(name dirsocket.Name) (ln net.Listener, _ error) {
	err := l.store.WithReserve(func() (err error) {
		ln, err = dirsocket.Listen(l.cfg.Dir, name)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("leat: %w", err)
	}
	return ln, nil
}
