package recordbatch

// FilterOptions configures Filter. The zero value is valid.
type FilterOptions struct {
	// Compressor and Level are as in FinishOptions. The batch keeps its codec.
	Compressor *Compressor
	Level      int
	// Dst, which may be nil, receives the result if it is large enough. It must not overlap the
	// batch.
	Dst []byte
	// DeleteHorizon is the time, in Unix milliseconds, after which tombstones and markers may be
	// removed (now + delete.retention.ms, KIP-534). It is set on a batch that has no horizon yet
	// and either keeps a tombstone or is a control batch. Zero sets no horizon.
	DeleteHorizon int64
	// KeepEmpty keeps the header of a batch whose records are all removed. Kafka does this for a
	// producer's last batch, to preserve its sequence number.
	KeepEmpty bool
}

// Filter compacts a batch: it returns the batch with only the records for which keep returns true,
// and the number of those records. They keep their offsets and timestamps. The base offset, last
// offset delta, producer fields, flags and leader epoch are preserved, so the result covers the
// same offsets and sequence numbers.
//
// If all records are kept and no delete horizon needs to be set, out is batch itself. If none are
// kept, out is nil, or just a header with KeepEmpty. Otherwise the caller owns out, which uses Dst
// if that is large enough.
//
// keep is called once per record, in order, and must not retain the record. d decompresses the
// batch, as in Iterator.Reset. batch must be exactly one batch; its CRC is not checked. Errors come
// from Iterator or Builder.Finish, and leave out nil.
func Filter(batch []byte, d *Decompressor, keep func(*Record) bool, o FilterOptions) (out []byte, kept int, err error) {
	var it Iterator
	if err := it.Reset(batch, d); err != nil {
		return nil, 0, err
	}
	start := it
	h := *it.Header()
	// Select the records before encoding, because usually nothing needs to be re-encoded.
	chosen := make([]uint64, (int64(h.NumRecords)+63)/64)
	tombstone := h.IsControl()
	var r Record // a copy, in case keep modifies it
	for i := 0; it.Next(); i++ {
		r = *it.Record()
		null := r.Value == nil
		if keep(&r) {
			chosen[i/64] |= 1 << (i % 64)
			kept++
			tombstone = tombstone || null
		}
	}
	if err := it.Err(); err != nil {
		return nil, 0, err
	}
	setHorizon := o.DeleteHorizon > 0 && !h.HasDeleteHorizon() && tombstone && kept > 0
	if kept == int(h.NumRecords) && !setHorizon && (kept > 0 || o.KeepEmpty) {
		return batch, kept, nil
	}
	if kept == 0 {
		if !o.KeepEmpty {
			return nil, 0, nil
		}
		return emptyBatch(h, o.Dst), 0, nil
	}

	var b Builder
	codec := h.Codec()
	if codec == None {
		b.Reset(o.Dst)
	}
	if setHorizon {
		b.setBaseTimestamp(o.DeleteHorizon)
		h.Attributes |= deleteHorizonBit
	} else if h.HasDeleteHorizon() {
		b.setBaseTimestamp(h.BaseTimestamp)
	}
	it = start
	for i := 0; it.Next(); i++ {
		if chosen[i/64]&(1<<(i%64)) != 0 {
			if err := b.AppendRecord(it.Record(), int32(it.Record().Offset-h.BaseOffset)); err != nil {
				return nil, 0, err
			}
		}
	}
	if err := it.Err(); err != nil {
		return nil, 0, err
	}
	if h.TimestampType() == CreateTime {
		h.MaxTimestamp = b.max
	}
	h.Attributes &^= codecMask
	out, err = b.finish(h, codec, o.Level, o.Compressor, o.Dst)
	if err != nil {
		return nil, 0, err
	}
	return out, kept, nil
}

// emptyBatch encodes h as a batch without records, in dst if that is large enough. As in Kafka, the
// batch has no base timestamp.
func emptyBatch(h Header, dst []byte) []byte {
	if cap(dst) < HeaderSize {
		dst = make([]byte, HeaderSize)
	}
	dst = dst[:HeaderSize]
	h.Attributes &^= codecMask | deleteHorizonBit
	h.BaseTimestamp = -1
	h.NumRecords = 0
	h.seal(dst)
	return dst
}
