package server

import (
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/table/stream"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// watchBytes is the memory of a watch. The records that it buffers count against the budget of package watch.
const watchBytes = 1 << 10

func (s *Server) handleStreams() {
	handle(s, protocol.CheckStreams, func(*call, *none) (none, error) { return none{}, nil })
	onPartition(s, protocol.WatchStream, aclRead, func(c *call, p *catalog.Partition, q protocol.StreamWatch) (none, error) {
		if !p.Topic.HasStreams() {
			return none{}, malformed("topic %q has no event streams", p.Topic.Name)
		}
		if err := c.Charge(watchBytes); err != nil {
			return none{}, err
		}
		return none{}, stream.Signal(c.Ctx, c.Updates.Tables.Of(p.Topic), p, q.Keys, func() { c.events.signal(q.Signal) })
	})
}

// readsStream reports whether a commit depends on the marker of a stream in a partition, as every append and deletion does. A Log
// rejects the program's other writes to streams, unless it is of release 0.7.0. q may be nil.
func readsStream(q *protocol.CommitRequest, in protocol.Ref) bool {
	if q == nil {
		return false
	}
	for _, r := range q.Rows {
		if r.In == in && streamkey.IsMarker(r.Arg.Key) {
			return true
		}
	}
	for _, r := range q.Ranges {
		if r.In == in && len(r.Arg.Keys) == 0 { // a large transaction depends on all rows instead
			return true
		}
	}
	return false
}
