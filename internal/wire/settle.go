package wire

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// settleTag is a leat-specific tagged field of EndTxn, which other implementations skip. Its int32
// value is how many milliseconds the response may wait for the transaction markers to be written.
const settleTag = 1 << 20

// settleMax caps the wait that any client can request.
const settleMax = 10 * time.Second

// Settle makes the response to an EndTxn request wait up to most for the transaction markers.
func Settle(req *kmsg.EndTxnRequest, most time.Duration) {
	ms := min(most.Milliseconds(), math.MaxInt32)
	req.UnknownTags.Set(settleTag, binary.BigEndian.AppendUint32(nil, uint32(ms)))
}

// Settles returns how long an EndTxn request may wait for the transaction markers, or 0 for no
// wait.
func Settles(req *kmsg.EndTxnRequest) (most time.Duration) {
	req.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == settleTag && len(b) == 4 {
			most = min(time.Duration(binary.BigEndian.Uint32(b))*time.Millisecond, settleMax)
		}
	})
	return most
}
