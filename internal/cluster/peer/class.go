package peer

import (
	"hash/maphash"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// class selects the connections that a request may use. A listener responds to the requests on a
// connection in order and, except for Produce, handles them one at a time.
type class uint8

const (
	// classOrdered is for Produce. Requests with the same key use the same connection.
	classOrdered class = iota
	// classMember is for a group member's heartbeats and offset commits. Requests with the same key
	// use the same connection. Otherwise, a commit that was abandoned in flight could arrive after
	// the next commit and rewind the group's offsets.
	classMember
	// classShort is for requests that do not block on the peer.
	classShort
	// classLong is for requests that may block on the peer. Each has exclusive use of a connection.
	classLong
)

// seed seeds the hash of ordering keys. It is shared by all links in the process.
var seed = maphash.MakeSeed()

// memberKey returns the ordering key of a classMember request: a hash of the group and member IDs.
func memberKey(req kmsg.Request) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	switch req := req.(type) {
	case *kmsg.ConsumerGroupHeartbeatRequest:
		_, _ = h.WriteString(req.Group + "\x00" + req.MemberID)
	case *kmsg.OffsetCommitRequest:
		_, _ = h.WriteString(req.Group + "\x00" + req.MemberID)
	case *kmsg.TxnOffsetCommitRequest:
		_, _ = h.WriteString(req.Group + "\x00" + req.MemberID)
	}
	return h.Sum64()
}

// orderKey returns the ordering key of a Produce request: a hash of its first topic (by ID, if set)
// and partition.
func orderKey(req kmsg.Request) uint64 {
	p, ok := req.(*kmsg.ProduceRequest)
	if !ok || len(p.Topics) == 0 {
		return 0
	}
	t := &p.Topics[0]
	var h maphash.Hash
	h.SetSeed(seed)
	if t.TopicID != [16]byte{} {
		_, _ = h.Write(t.TopicID[:])
	} else {
		_, _ = h.WriteString(t.Topic)
	}
	if len(t.Partitions) > 0 {
		n := uint32(t.Partitions[0].Partition)
		_, _ = h.Write([]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)})
	}
	return h.Sum64()
}

// responseTimeout returns how long to wait for a response. It adds the request's own wait time to
// timeout if the request is in classLong or that wait time exceeds timeout.
func responseTimeout(a *api, req kmsg.Request, timeout time.Duration) time.Duration {
	millis := int32(0)
	switch req := req.(type) {
	case *kmsg.FetchRequest:
		millis = req.MaxWaitMillis
	case *kmsg.JoinGroupRequest:
		millis = max(req.RebalanceTimeoutMillis, req.SessionTimeoutMillis)
	case *kmsg.SyncGroupRequest:
		millis = syncMillisMax
	case kmsg.TimeoutRequest:
		millis = req.Timeout()
	}
	own := min(max(time.Duration(millis)*time.Millisecond, 0), requestWaitMax)
	if a.class != classLong && own <= timeout {
		own = 0
	}
	return timeout + own
}

const (
	// requestWaitMax caps a request's own wait time.
	requestWaitMax = 30 * time.Minute
	// syncMillisMax is the wait time assumed for SyncGroup, which waits for the group leader but
	// carries no timeout.
	syncMillisMax = 5 * 60 * 1000
)
