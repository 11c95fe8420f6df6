package wire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// sessionTag is a leat-specific tagged field of ConsumerGroupHeartbeat, which other implementations
// skip. Its uint32 value is the session timeout of an in-process member, in milliseconds.
const sessionTag = 1 << 20

// SetSessionTimeout adds the member's own session timeout to a heartbeat, unless it is 0.
func SetSessionTimeout(req *kmsg.ConsumerGroupHeartbeatRequest, timeout time.Duration) {
	if timeout > 0 {
		req.UnknownTags.Set(sessionTag, binary.BigEndian.AppendUint32(nil, uint32(timeout.Milliseconds())))
	}
}

// SessionTimeout returns the session timeout that a heartbeat requests, or 0. The coordinator
// checks its range.
func SessionTimeout(req *kmsg.ConsumerGroupHeartbeatRequest) (timeout time.Duration) {
	req.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == sessionTag && len(b) == 4 {
			timeout = time.Duration(binary.BigEndian.Uint32(b)) * time.Millisecond
		}
	})
	return timeout
}
