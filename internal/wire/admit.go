package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// admitTag is a leat-specific tagged field of AddPartitionsToTxn, which other implementations skip;
// Kafka numbers its own tags from 0. It marks a request that a partition leader, rather than the
// client, sends before accepting a transaction's first batch. Its value is one byte: 1 adds the
// partitions to the transaction, and 0 only verifies them. Kafka brokers use dedicated request
// versions for this, which clients would select by mistake.
const admitTag = 1 << 20

// Admit marks an AddPartitionsToTxn request as sent by a partition leader.
func Admit(req *kmsg.AddPartitionsToTxnRequest, add bool) {
	b := []byte{0}
	if add {
		b[0] = 1
	}
	req.UnknownTags.Set(admitTag, b)
}

// Admits reports whether a partition leader sent the request, and whether it adds rather than
// verifies the partitions.
func Admits(req *kmsg.AddPartitionsToTxnRequest) (asked, add bool) {
	req.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == admitTag {
			asked, add = true, len(b) == 1 && b[0] == 1
		}
	})
	return asked, add
}
