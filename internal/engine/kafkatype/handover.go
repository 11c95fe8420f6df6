package kafkatype

import (
	"context"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// A dialed Log starts as a Kafka client, with TLS, ApiVersions and SASL. Its next frame begins with HandoverKey. The listener
// then hands the connection to a DialServer, and still enforces its own limits, ACLs and quotas through DialConn.

// HandoverKey takes the place of Kafka's API key in the frame that starts the handover.
const HandoverKey = 0x7f00

// handoverTag is a tagged field of ApiVersions. In a request it asks whether the listener serves dialed Logs.
const handoverTag = 1<<20 + 32

// SetDialOffer adds that field to a request or its response.
func SetDialOffer(tags *kmsg.Tags, enabled bool) {
	value := []byte{0}
	if enabled {
		value[0] = 1
	}
	tags.Set(handoverTag, value)
}

// DialOffer returns the value of SetDialOffer, and whether it was called.
func DialOffer(tags *kmsg.Tags) (enabled, found bool) {
	tags.Each(func(key uint32, value []byte) {
		if key == handoverTag && len(value) > 0 {
			enabled, found = value[0] == 1, true
		}
	})
	return enabled, found
}

// DialServer serves the dialed Logs of one listener.
type DialServer interface {
	// Serve serves a connection, whose first frame had the bytes hello after HandoverKey. The connection counts against the
	// listener's limits until Serve returns. ctx ends when the listener stops, which leaves c open.
	Serve(ctx context.Context, c DialConn, hello []byte) error
}

// DialConn is an authenticated connection. Only Read and Write stop working when it is closed.
type DialConn interface {
	Transport
	Guard
}

// Transport moves a connection's frames. Read and Write may each be used by one goroutine.
type Transport interface {
	// Read returns the next frame, which must begin within wait. It fails once the client's credentials have expired.
	Read(wait time.Duration) (Frame, error)
	// Admit is Requests().Acquire for the decoded form of a frame. It may exceed the budget, so that frames never wait for
	// one another's memory.
	Admit(ctx context.Context, f Frame, n int64) (int64, error)
	Write(frames net.Buffers) error
	// Close closes the connection, and counts the error as the reason.
	Close(why error)
	// Requests and Responses are the memory of the client's address.
	Requests() Budget
	Responses() Budget
	// Limits returns the fields of kafka.Limits with the same names.
	Limits() (requestBytes, fetchBytes int)
	// Client returns the authenticated user and its address.
	Client() (user, host string)
}

// Frame is a frame without its length.
type Frame struct {
	Bytes []byte
	// Memory contains Bytes, and may be nil. Releasing it is optional, and allows its reuse.
	Memory *storetype.Memory
	// Held is what the caller of Read must release from Transport.Requests. It is 0 for a small frame.
	Held int64
}

// Budget is a number of bytes that connections share.
type Budget interface {
	// Acquire waits for n bytes, or for all if there are fewer. It returns the number to release. Free bytes are
	// acquired even if ctx has ended.
	Acquire(ctx context.Context, n int64) (int64, error)
	// Try acquires n bytes if they are free.
	Try(n int64) bool
	Release(n int64)
	// Awaited reports whether a caller of Acquire is waiting.
	Awaited() bool
}

// Guard applies the listener's rules for Kafka clients, and returns their errors. It is safe for concurrent use.
type Guard interface {
	// Authorize logs and counts a denial, and Allows does not.
	Authorize(ctx context.Context, a access.Action) error
	Allows(ctx context.Context, a access.Action) bool
	// AuthorizeCreate and AuthorizeProduce have the rules of CreateTopics and InitProducerId.
	AuthorizeCreate(ctx context.Context, topic string) error
	AuthorizeProduce(ctx context.Context) error
	// AuthorizeGroupConfig has the rules of IncrementalAlterConfigs.
	AuthorizeGroupConfig(ctx context.Context, group string, changes map[string]string) error
	// OperateQueue authorizes a request, has operate serve it, and filters the response.
	OperateQueue(ctx context.Context, req *queueapi.Request, operate queueapi.Operate) (queueapi.Response, error)
	// OnBehalf runs work that produces records for the client, with a function that authorizes their topics.
	OnBehalf(ctx context.Context, work func(context.Context, queueapi.Authorize) error) error

	// Throttle waits while the client exceeds a quota, and Charge adds to its usage.
	Throttle(ctx context.Context, quota access.QuotaKey) error
	Charge(quota access.QuotaKey, amount float64)

	// Prepare validates a batch as Produce does, and converts it to its stored form.
	Prepare(ctx context.Context, topic [16]byte, partition int32, rows RowChecker, batch []byte) (storetype.Append, error)
	// DecompressedBytes returns the size of the records in a result of Prepare.
	DecompressedBytes(ctx context.Context, a *storetype.Append) (int, error)
}

// RowChecker is recordbatch.Limits.Rows.
type RowChecker interface {
	HasRow(key []byte) (bool, error)
}
