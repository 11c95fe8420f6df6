// Package faultnet is an in-process network for tests, with fault injection: links can be cut or
// slowed, and connections broken, while a test runs.
//
//	n := faultnet.New(seed)
//	l, err := n.Node("node1").Listen("node1:9001")
//	c, err := n.Node("node2").Dial(ctx, "node1:9001")
//	n.CutOneWay("node1", "node2") // node1's writes are held
//	n.Heal()                      // the held writes arrive
//
// A Node simulates a machine. Its name is the host part of its addresses; no operating system ports
// are used. Each direction of a connection uses a separate link with its own Conditions: latency,
// jitter, bandwidth, and the probability that a write breaks the connection. A link can also be
// cut.
//
// # Connection semantics
//
// Connections behave like TCP. Written data arrives once and in order, or the connection ends. Each
// direction has a bounded buffer, so a writer blocks if the reader does not read. Deadlines, half
// close (CloseWrite), and Close concurrent with Read and Write work as in package net. Errors are a
// *net.OpError wrapping net.ErrClosed, os.ErrDeadlineExceeded, syscall.ECONNRESET or syscall.EPIPE.
//
// A cut link is a black hole: neither end is notified. Writers fill the buffer and block, readers
// block, a close or reset does not reach the peer, and Dial blocks until its context is done. When
// the link heals, the data in flight arrives, as it would through TCP retransmission. Call Reset to
// also break the connections. As with TCP, data within a connection is never dropped, duplicated or
// reordered.
//
// A program under test uses a Process of its Node as its network. Node.Crash simulates what peers
// see when a process is killed. To simulate power loss, isolate the node before the crash and
// rejoin it when it restarts; only then do its peers notice.
//
// # Time and randomness
//
// Delays use package time, so they work in a testing/synctest bubble. The package starts no
// goroutines. Jitter and breaks are drawn from the seed in write order, so with racing goroutines,
// runs with the same seed are similar but not identical.
//
// All methods are safe for concurrent use.
package faultnet
