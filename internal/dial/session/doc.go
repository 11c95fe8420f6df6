// Package session carries the calls of a dialed Log to its server, each at most once, whatever happens to the connection.
//
// A session is a pair of ordered streams of messages (stream.go). Each side keeps what it has sent until the other has
// acknowledged it. After a reconnection, both say how many messages they have received, and continue from there.
//
//	hello:   length (4) | kafkatype.HandoverKey (2) | lowest version (2) | highest version (2) | hello
//	welcome: length (4) | version (2), or 0 and the server's range (2, 2) | error | welcome
//	then:    length (4) | kind (1) | messages received (8) | call (8) | body
//
// Calls run concurrently, and each has one reply. A call may keep a resource, such as a snapshot, until the client
// cancels it or the session ends. Sessions are only in memory. When one ends, the client's [Link] starts the next, at any
// of its addresses, and tells the unanswered calls whether they may have run.
//
// A Link has two goroutines. So has a session in the [Server], plus one for each running call.
package session

import "time"

// These durations are in real time.
const (
	// pingInterval is the longest time for which a side sends nothing.
	pingInterval = 2 * time.Second
	// silenceMax is the silence after which a side closes the connection.
	silenceMax = 5 * time.Second
	// Timeout is the silence after which a session ends.
	Timeout = 10 * time.Second
)
