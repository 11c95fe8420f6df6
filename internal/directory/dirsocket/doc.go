// Package dirsocket listens on and dials the Unix sockets in a data directory, however long its path is. They are in a
// subdirectory that only the listener's user can enter, and have no other authentication.
//
//	run/leat.sock   the Log's Kafka listener
//	run/nodes.sock  on a cluster node, a relay to the Kafka listener of any node
//
// A client of the relay sends a node's client address and a newline. The relay responds with an empty line and then
// forwards bytes in both directions, or responds with a line of error text and closes the connection.
//
// On Windows, a socket path of more than 103 bytes requires the privilege to create symbolic links.
package dirsocket

const (
	// Dir is the subdirectory of the sockets.
	Dir = "run"
	// Addr is the broker address that stands for the Log's own socket.
	Addr = "leat.sock:9092"
)

// Name is the file name of a socket.
type Name string

// The sockets of a directory.
const (
	Kafka Name = "leat.sock"
	Nodes Name = "nodes.sock"
)
