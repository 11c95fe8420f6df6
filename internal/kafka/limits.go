package kafka

import (
	"cmp"
	"fmt"
	"time"
)

// Limits bounds the resources that a listener's clients can use. Zero values select the defaults;
// no limit can be disabled.
type Limits struct {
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

func (l Limits) withDefaults() Limits {
	l.Connections = cmp.Or(l.Connections, 10_000)
	l.ConnectionsPerAddr = cmp.Or(l.ConnectionsPerAddr, 5_000)
	l.RequestBytes = cmp.Or(l.RequestBytes, 100<<20)
	l.FetchBytes = cmp.Or(l.FetchBytes, 16<<20)
	l.InFlight = cmp.Or(l.InFlight, 16)
	l.FetchSessions = cmp.Or(l.FetchSessions, 1_000)
	l.FetchSessionPartitions = cmp.Or(l.FetchSessionPartitions, 200_000)
	l.ShareSessions = cmp.Or(l.ShareSessions, 2_000)
	l.MemoryBytes = cmp.Or(l.MemoryBytes, max(256<<20, int64(l.RequestBytes), int64(l.FetchBytes)))
	l.MemoryBytesPerAddr = cmp.Or(l.MemoryBytesPerAddr, max(l.MemoryBytes/2, int64(l.RequestBytes), int64(l.FetchBytes)))
	l.IdleTimeout = cmp.Or(l.IdleTimeout, 10*time.Minute)
	l.RequestTimeout = cmp.Or(l.RequestTimeout, 30*time.Second)
	return l
}

// LimitError reports an invalid field of [Limits] and the rule that it violates.
type LimitError struct{ Field, Rule string }

// Error returns a message with the field and the rule.
func (e *LimitError) Error() string { return fmt.Sprintf("kafka: Limits.%s %s", e.Field, e.Rule) }

// validate checks limits to which the defaults have been applied.
func (l Limits) validate() error {
	switch {
	case l.Connections < 1:
		return &LimitError{"Connections", "must be at least 1"}
	case l.ConnectionsPerAddr < 1:
		return &LimitError{"ConnectionsPerAddr", "must be at least 1"}
	case l.RequestBytes < 1<<10 || l.RequestBytes > 1<<30:
		return &LimitError{"RequestBytes", "must be from 1 KiB to 1 GiB"}
	case l.FetchBytes < 1 || l.FetchBytes > 1<<30:
		return &LimitError{"FetchBytes", "must be from 1 to 1 GiB"}
	case l.InFlight < 1 || l.InFlight > 10_000:
		return &LimitError{"InFlight", "must be from 1 to 10,000"}
	case l.MemoryBytes < int64(max(l.RequestBytes, l.FetchBytes)):
		return &LimitError{"MemoryBytes", "must be at least RequestBytes and FetchBytes"}
	case l.MemoryBytesPerAddr < int64(max(l.RequestBytes, l.FetchBytes)) || l.MemoryBytesPerAddr > l.MemoryBytes:
		return &LimitError{"MemoryBytesPerAddr", "must be at least RequestBytes and FetchBytes, and at most MemoryBytes"}
	case l.FetchSessions < 1 || l.FetchSessions > 1_000_000:
		return &LimitError{"FetchSessions", "must be from 1 to 1,000,000"}
	case l.FetchSessionPartitions < 1:
		return &LimitError{"FetchSessionPartitions", "must be at least 1"}
	case l.ShareSessions < 1 || l.ShareSessions > 1_000_000:
		return &LimitError{"ShareSessions", "must be from 1 to 1,000,000"}
	case l.IdleTimeout < 0:
		return &LimitError{"IdleTimeout", "must be positive"}
	case l.RequestTimeout < 0:
		return &LimitError{"RequestTimeout", "must be positive"}
	}
	return nil
}
