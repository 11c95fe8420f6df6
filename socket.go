package leat

import (
	"context"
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
func UnixSocket() Socket {
	return Socket{func(l *Log, ctx context.Context) error { return instanceOf(l).serveSocket(ctx) }}
}

func (s Socket) open(ctx context.Context, l *Log) error {
	if s.start == nil {
		return nil
	}
	return s.start(l, ctx)
}
