package leat

import (
	"time"

	"github.com/leatlog/leat/internal/kafka"
)

// KafkaLimits limits the resources that a listener's clients can use. Zero values select the defaults;
// no limit can be disabled.
type KafkaLimits struct {
	// Connections limits open connections (max.connections), and ConnectionsPerAddr limits them per
	// client address (max.connections.per.ip). Excess connections are closed on accept, as are
	// connections that would leave too few file descriptors (ulimit -n) for storage. The defaults
	// are 10,000 and 5,000.
	Connections        int
	ConnectionsPerAddr int
	// RequestBytes limits the size of a request (socket.request.max.bytes). The default is 100 MiB.
	RequestBytes int
	// FetchBytes limits the record bytes in a Fetch response, regardless of the client's limit
	// (fetch.max.bytes). Only the first batch may exceed it. The default is 16 MiB.
	FetchBytes int
	// InFlight limits the in-flight requests per connection, of which all but the last are Produce
	// requests. The default is 16.
	InFlight int
	// MemoryBytes limits the memory for the requests of all connections (queued.max.request.bytes),
	// and separately for their responses. It must be at least RequestBytes and FetchBytes. The
	// default is 256 MiB. So that partly read requests can finish, they may exceed it and
	// MemoryBytesPerAddr by an eighth of MemoryBytes plus one request, in total.
	MemoryBytes int64
	// MemoryBytesPerAddr limits the share of MemoryBytes for the connections from one address. It
	// must be at least RequestBytes and FetchBytes, and at most MemoryBytes. The default is half of
	// MemoryBytes, raised to that minimum if necessary. A connection uses memory for one request,
	// one response and 12 MiB of Produce requests.
	MemoryBytesPerAddr int64
	// FetchSessions limits the fetch sessions of all clients
	// (max.incremental.fetch.session.cache.slots), and FetchSessionPartitions their total number of
	// partitions. A client that gets no session sends full fetch requests. The defaults are 1,000
	// and 200,000.
	FetchSessions          int
	FetchSessionPartitions int
	// ShareSessions limits the sessions of share group members (group.share.max.share.sessions), of
	// which each member has one. A further member waits until a session ends. FetchSessionPartitions
	// limits their partitions separately. The default is 2,000.
	ShareSessions int
	// IdleTimeout is how long a connection may go without a request before it is closed
	// (connections.max.idle.ms), unless its share consumer holds valid record locks. The default is
	// 10 minutes.
	IdleTimeout time.Duration
	// RequestTimeout is how long a client may take to complete the TLS handshake, to send its first
	// request, and to send or read each 64 KiB of a request or response. While other connections wait
	// for its memory, a whole request may take RequestTimeout plus 4 s per MiB, and a whole response
	// RequestTimeout plus 16 s per MiB. The default is 30 s.
	RequestTimeout time.Duration
}

// WithKafkaLimits limits the resources that clients can use.
func WithKafkaLimits(l KafkaLimits) KafkaOption {
	return func(o *kafka.Options) { o.Limits = kafka.Limits(l) }
}
