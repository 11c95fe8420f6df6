// Package peer sends requests to other nodes of a cluster. It uses the Kafka protocol and the
// nodes' client addresses, so that nodes and clients share one protocol and one set of
// certificates.
//
// # Concepts
//
// A [Pool] holds the addresses of the nodes and the connections to them. A [Call] is a request that
// has been started. The Pool methods that are named after Kafka APIs build a request from plain
// values, and convert the error codes in the response to errors. Do sends any supported kmsg
// request.
//
// # Guarantees
//
//   - Requests on a connection are pipelined. Produce requests for a partition share one connection
//     and are sent in the order in which they were started, as are the heartbeats and commits of a
//     group member. Other short requests use separate connections. A request that may block on the
//     peer (Fetch, JoinGroup, SyncGroup) has exclusive use of a connection, so that it delays no
//     other request.
//   - Connections are opened on demand, with exponential backoff, and closed when idle. Requests
//     that are waiting for a connection attempt fail if it fails. Later requests wait for the next
//     attempt.
//   - API versions are negotiated on each connection. A request uses the highest version that both
//     sides support, so that different releases of leat interoperate during a rolling upgrade.
//   - Requests are never retried. [Sent] reports whether a failed request may have been executed,
//     and errors for which a retry may help have a Retriable() bool method.
//   - Memory for responses is bounded. A response is limited to Config.MaxResponseBytes, its buffer
//     grows only as bytes arrive, and its counts are validated before decoding. A malformed,
//     out-of-order or late response closes the connection.
//   - Every blocking call returns when its context is done or the Pool is closed.
//
// # Caveats
//
// If one request on a connection gets no response, all requests queued on that connection fail.
// Only TLS verifies that the node at an address is the intended node.
//
// # Buffer ownership
//
// A request and its batches may be read until Wait returns. They are not read afterwards, even if
// Wait returned because its context was done. The caller owns the response.
package peer
