package kafka

import (
	"bytes"
	"context"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

var errOnlyAppend = kafkatype.Errorf(kafkatype.PolicyViolation, "%s", streamkey.RuleOnlyAppend)

// checkStreamCopies returns an error unless a valid batch for a topic with event streams has only a mirror's copies, of which none
// would replace another event. That happens if two sources, or a source and the target, append to the same stream.
func (s *Server) checkStreamCopies(ctx context.Context, batch []byte, in kafkatype.Replica) error {
	d, err := s.acquireDecompressor(ctx)
	if err != nil {
		return err
	}
	defer s.releaseDecompressor(d)
	var it recordbatch.Iterator
	if err := it.Reset(batch, d); err != nil {
		return err
	}
	for it.Next() {
		r := it.Record()
		version := streamkey.Version(r.Key)
		if version < 0 || !r.HasHeader(recordbatch.OriginHeader) {
			return errOnlyAppend
		}
		if streamkey.IsBookkeeping(r) {
			continue
		}
		stored, exists, err := in.Row(r.Key)
		if err != nil {
			return err
		}
		isRepeated := r.Value != nil && bytes.Equal(stored.Value, r.Value)
		if exists && !isRepeated {
			return kafkatype.Errorf(kafkatype.PolicyViolation, "a stream already has another event at version %d, at offset %d; "+
				"append to each stream in only one Log", version, stored.Offset)
		}
	}
	return it.Err()
}
