// Package kafka implements a server for the Kafka wire protocol, through which existing Kafka
// clients and tools in any language access a Log.
//
// This is a low-level package that most programs do not need. To serve the Kafka protocol, call the
// ServeKafka method of a leat.Log.
//
// # Overview
//
// A [Server] serves the connections of one listener. The [Backend] behind it provides the Log's
// topics, appends and group coordinator. Record batches pass to and from the store in their wire
// format. A frame is a length-prefixed request.
//
// # Guarantees
//
//   - A connection that is idle or waiting in a Fetch uses one goroutine and no buffer. With TLS it
//     also holds the buffers of crypto/tls, and 4 KiB while idle.
//   - A connection's responses are sent in request order, and its appends reach a partition in the
//     same order. Up to [Limits].InFlight appends per connection are in flight, and reading pauses
//     once they hold 12 MiB. Any other request waits for all earlier responses. A connection
//     therefore uses memory for one request, one response and 12 MiB of appends.
//   - Untrusted input is bounded before allocation. A frame's buffer grows as bytes arrive; the
//     length prefix alone allocates no more than the largest frame that the connection has already
//     sent. Array and tagged field counts are checked against the frame's size before decoding. All
//     frames together, and separately all responses, stay within [Limits].MemoryBytes. A connection
//     that does not fit waits, and is closed after [Limits].RequestTimeout.
//   - A fetch session ends with the connection that last used it. [Limits].FetchSessions and
//     FetchSessionPartitions bound all sessions together.
//   - A share session ends with the connection that opened it, which releases the member's records.
//     [Limits].ShareSessions bounds their number. A waiting ShareFetch watches its connection with a
//     second goroutine.
//   - A connection is closed if it is idle, slow to send a request or read a response, or violates
//     the protocol.
//   - Serve returns only after all connections and their goroutines have ended.
//
// # Caveats
//
// Without Options.Access there is no authentication or authorization: every client that can connect
// has full access. The transaction APIs are served only if [Backend.Transactions] is not nil.
// docs/reference/kafka-protocol.md lists the supported APIs and versions.
//
// # Buffer ownership
//
// A produced batch is passed to the store in its frame's buffer, or as a copy if it is a small part
// of the frame. The buffer is reused once the response is sent and the store has released the
// batches; if a reader received one of them, the buffer is left to the garbage collector. Fetched
// batches are written directly from the store's memory.
package kafka
