package protocol

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// History is what a client's consumers have seen of a partition: its high watermark, and the newest batch, if any.
type History struct {
	High base.Offset
	Last Fingerprint
}

// Fingerprint identifies a batch. Compaction changes only CRC, to 0.
type Fingerprint struct {
	First, Next base.Offset
	ProducerID  int64
	Sequence    int32
	CRC         uint32
}

// FingerprintOf returns the Fingerprint of a stored batch.
func FingerprintOf(h *recordbatch.Header) Fingerprint {
	f := Fingerprint{First: h.BaseOffset, Next: h.NextOffset(), ProducerID: h.ProducerID, Sequence: h.BaseSequence}
	if h.NumRecords == h.LastOffsetDelta+1 && !h.HasDeleteHorizon() {
		f.CRC = h.CRC
	}
	return f
}

// Matches reports whether both can belong to the same batch.
func (f Fingerprint) Matches(other Fingerprint) bool {
	if f.CRC == 0 || other.CRC == 0 {
		f.CRC = other.CRC
	}
	return f == other
}
