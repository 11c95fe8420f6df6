package clusterinfo

import (
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// Transfer mirrors leat.TransferInfo.
type Transfer struct {
	Shard        uint64
	Node         uint64
	Peer         string
	Incoming     bool
	Bytes        int64
	ResumedBytes int64
	TotalBytes   int64
	Remaining    time.Duration
	Started      time.Time
	Refused      string
}

// rejectedTransferTTL is how long a rejected snapshot is reported. It is longer than the retry
// interval.
const rejectedTransferTTL = time.Minute

// Transfers returns the Raft snapshots that the node is sending or receiving, or has recently rejected.
func Transfers(v *engine.View, now time.Time) (out []Transfer) {
	nodes := make(map[string]uint64)
	for b := range v.Image.Brokers() {
		nodes[b.RaftAddr] = uint64(b.ID)
	}
	for _, t := range v.Transfers {
		rejected := t.Refused != "" && now.Sub(t.Updated) < rejectedTransferTTL
		if !t.Running && !rejected {
			continue
		}
		out = append(out, Transfer{Shard: uint64(t.Shard), Node: nodes[t.Peer], Peer: v.RaftAddr(t.Peer), Incoming: t.Incoming,
			Bytes: t.Bytes, ResumedBytes: t.Resumed, TotalBytes: t.Total, Remaining: t.Remaining, Started: t.Started, Refused: t.Refused})
	}
	return out
}
