package recordbatch

import (
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// maxBatchBytes is the maximum batch size. It fits the length field, with a margin against overflow
// in the sums below.
const maxBatchBytes = math.MaxInt32 - 64

// Builder encodes records into a batch. The zero value is ready to use. It is not safe for
// concurrent use.
type Builder struct {
	buf   []byte // HeaderSize reserved bytes, then the records; nil before the first record
	n     int32
	next  uint32 // offset delta after that of the last record
	base  int64  // timestamp of the first record, or the value from setBaseTimestamp
	max   int64  // largest timestamp; valid if n > 0
	fixed bool   // base was set by setBaseTimestamp
}

// Reset discards the batch and uses buf, which may be nil, as the new buffer. The Builder
// overwrites buf, and owns it until Finish or the next Reset.
func (b *Builder) Reset(buf []byte) {
	*b = Builder{}
	if cap(buf) >= HeaderSize {
		b.buf = buf[:HeaderSize]
	}
}

// Bytes returns the used part of the Builder's buffer.
func (b *Builder) Bytes() []byte { return b.buf }

// Move continues the batch in buf, which must begin with a copy of Bytes. The Builder owns buf as
// after Reset, and no longer uses its previous buffer.
func (b *Builder) Move(buf []byte) { b.buf = buf[:b.Size()] }

// setBaseTimestamp sets the base timestamp, which defaults to that of the first record. It must be
// called before the first record is added.
func (b *Builder) setBaseTimestamp(base int64) {
	b.base, b.fixed = base, true
}

// Len returns the number of records.
func (b *Builder) Len() int { return int(b.n) }

// Size returns the uncompressed size of the batch, including its header.
func (b *Builder) Size() int { return max(len(b.buf), HeaderSize) }

// Cap returns the capacity of the Builder's buffer.
func (b *Builder) Cap() int { return cap(b.buf) }

// LastOffsetDelta returns the offset delta of the last record, or -1.
func (b *Builder) LastOffsetDelta() int32 { return int32(b.next - 1) }

// MaxTimestamp returns the largest timestamp, or -1.
func (b *Builder) MaxTimestamp() int64 {
	if b.n == 0 {
		return -1
	}
	return b.max
}

// RecordSizeMax returns an upper bound on the encoded size of a record. It overestimates by at most
// 22 bytes.
func RecordSizeMax(key, value []byte, headers []RecordHeader) int {
	// Lengths and counts take at most five bytes, and the timestamp delta at most ten.
	n := 5 + 1 + 10 + 5 + varintLen(uint64(len(key))<<1) + len(key) + varintLen(uint64(len(value))<<1) + len(value)
	return n + headersSize(headers)
}

// RecordSize returns the encoded size of a record, given its offset and timestamp relative to those of the
// batch's first record.
func RecordSize(offsetDelta int, timestampDelta int64, key, value []byte, headers []RecordHeader) int {
	body := RecordSizeMax(key, value, headers) - (5 + 10 + 5) + varintLen(zigzag(timestampDelta)) + varintLen(uint64(offsetDelta)<<1)
	return varintLen(uint64(body)<<1) + body
}

// headersSize returns the encoded size of the header count and the headers.
func headersSize(headers []RecordHeader) int {
	n := varintLen(uint64(len(headers)) << 1)
	for i := range headers {
		h := &headers[i]
		n += varintLen(uint64(len(h.Key))<<1) + len(h.Key) + varintLen(uint64(len(h.Value))<<1) + len(h.Value)
	}
	return n
}

// Append adds a record at the next offset. ts is in Unix milliseconds. A nil key or value is stored
// as null. The arguments are not retained.
//
// If the batch would exceed 2 GiB, Append returns a *TooLargeError and leaves the batch unchanged.
func (b *Builder) Append(ts int64, key, value []byte, headers []RecordHeader) error {
	return b.AppendDelta(int32(b.next), ts, key, value, headers)
}

// AppendDelta is like Append, with an explicit offset delta. It returns ErrOffsetDelta unless the
// deltas increase. Compaction uses it to leave gaps.
func (b *Builder) AppendDelta(delta int32, ts int64, key, value []byte, headers []RecordHeader) error {
	tail := 1
	if len(headers) > 0 {
		tail = headersSize(headers)
	}
	p, err := b.append(delta, ts, key, value, tail)
	if err != nil {
		return err
	}
	if len(headers) == 0 {
		b.buf[p] = 0
	} else {
		putHeaders(b.buf, p, headers)
	}
	return nil
}

// AppendRecord is like AppendDelta, for a record from an Iterator. It copies the encoded headers,
// and zeroes the attributes, which Kafka does not use.
func (b *Builder) AppendRecord(r *Record, delta int32) error {
	count := uint64(r.NumHeaders) << 1
	p, err := b.append(delta, r.Timestamp, r.Key, r.Value, varintLen(count)+len(r.RawHeaders))
	if err != nil {
		return err
	}
	p = putVarint(b.buf, p, count)
	copy(b.buf[p:], r.RawHeaders)
	return nil
}

// append adds a record except for its last tail bytes (the header count and headers). It reserves
// those bytes and returns their index.
func (b *Builder) append(delta int32, ts int64, key, value []byte, tail int) (p int, err error) {
	if delta < 0 || uint32(delta) < b.next {
		return 0, ErrOffsetDelta
	}
	firstTS, maxTS := b.base, max(b.max, ts)
	if b.n == 0 {
		maxTS = ts
		if !b.fixed {
			firstTS = ts
		}
	}
	tsDelta := zigzag(ts - firstTS)
	// A null has length -1, which is 1 in zigzag encoding.
	keyLen, valueLen := uint64(len(key))<<1, uint64(len(value))<<1
	if key == nil {
		keyLen = 1
	}
	if value == nil {
		valueLen = 1
	}
	body := 1 + varintLen(tsDelta) + varintLen(uint64(delta)<<1) +
		varintLen(keyLen) + len(key) + varintLen(valueLen) + len(value) + tail
	p = len(b.buf)
	if p == 0 {
		p = HeaderSize
	}
	end := p + varintLen(uint64(body)<<1) + body
	if uint(end) > maxBatchBytes {
		return 0, &TooLargeError{Size: end, Limit: maxBatchBytes}
	}
	if end > cap(b.buf) {
		b.grow(end)
	}
	b.buf = b.buf[:end]
	buf := b.buf
	p = putVarint(buf, p, uint64(body)<<1)
	buf[p] = 0 // attributes
	p = putVarint(buf, p+1, tsDelta)
	p = putVarint(buf, p, uint64(delta)<<1)
	p = putVarint(buf, p, keyLen)
	p += copy(buf[p:], key)
	p = putVarint(buf, p, valueLen)
	p += copy(buf[p:], value)
	b.base, b.max, b.next = firstTS, maxTS, uint32(delta)+1
	b.n++
	return p, nil
}

// grow ensures that cap(b.buf) is at least n.
func (b *Builder) grow(n int) {
	b.buf = slices.Grow(b.buf, n-len(b.buf))
}

func putHeaders(buf []byte, p int, headers []RecordHeader) {
	p = putVarint(buf, p, uint64(len(headers))<<1)
	for i := range headers {
		h := &headers[i]
		p = putVarint(buf, p, uint64(len(h.Key))<<1)
		p += copy(buf[p:], h.Key)
		if h.Value == nil {
			p = putVarint(buf, p, 1)
			continue
		}
		p = putVarint(buf, p, uint64(len(h.Value))<<1)
		p += copy(buf[p:], h.Value)
	}
}

// FinishOptions configures the compression and header fields of a batch.
type FinishOptions struct {
	// Codec compresses the records; default None. If compression does not reduce their size, they
	// are stored uncompressed.
	Codec Codec
	// Level is the codec's compression level (gzip 1 to 9, lz4 1 to 9, zstd 1 to 22; snappy has
	// none). Zero selects the codec's default.
	Level int
	// Compressor reuses codec state across batches. If it is nil, Finish creates one, which is
	// slow.
	Compressor *Compressor
	// Dst, which may be nil, receives a compressed batch if it is large enough. An uncompressed
	// batch stays in the Builder's buffer.
	Dst []byte

	// BaseOffset is the offset of delta 0. Producers send 0.
	BaseOffset base.Offset
	// LeaderEpoch is the partition leader epoch. The log sets it on append.
	LeaderEpoch base.LeaderEpoch
	// ProducerID is the idempotent producer's ID. Use -1, not 0, for none.
	ProducerID int64
	// ProducerEpoch is the producer's epoch. It is ignored without a ProducerID.
	ProducerEpoch int16
	// BaseSequence is the sequence number of the first record. It is ignored without a ProducerID.
	BaseSequence int32
	// Transactional marks the batch as part of a transaction (KIP-98).
	Transactional bool
	// Control marks the batch as a control batch, which holds a transaction marker (KIP-98).
	Control bool
	// LogAppendTime gives all records the largest of their timestamps, as the time of their append.
	LogAppendTime bool
}

// Finish compresses the records if requested, fills in the header, computes the CRC, and returns
// the batch, which the caller owns. The Builder is then empty, and reuses its buffer unless the
// result occupies it.
//
// It returns ErrEmpty if there are no records, or a *CodecError for an unknown codec. In both cases
// the Builder is unchanged.
func (b *Builder) Finish(o FinishOptions) ([]byte, error) {
	if b.n == 0 {
		return nil, ErrEmpty
	}
	h := Header{
		BaseOffset:      o.BaseOffset,
		LeaderEpoch:     o.LeaderEpoch,
		LastOffsetDelta: b.LastOffsetDelta(),
		MaxTimestamp:    b.max,
		ProducerID:      o.ProducerID,
		ProducerEpoch:   o.ProducerEpoch,
		BaseSequence:    o.BaseSequence,
	}
	if !h.HasProducerID() {
		h.ProducerID, h.ProducerEpoch, h.BaseSequence = NoProducerID, NoProducerEpoch, NoSequence
	}
	if o.Transactional {
		h.Attributes |= transactionalBit
	}
	if o.Control {
		h.Attributes |= controlBit
	}
	if o.LogAppendTime {
		h.Attributes |= logAppendTimeBit
	}
	return b.finish(h, o.Codec, o.Level, o.Compressor, o.Dst)
}

// Refill returns a copy of an empty batch from BuildEmpty that has the Builder's records, which must lie within its offsets.
// It is compressed if it would otherwise exceed size bytes. The Builder is then empty.
func (b *Builder) Refill(empty []byte, size int) ([]byte, error) {
	h, err := ParseHeader(empty)
	if err != nil || b.n == 0 {
		return empty, err
	}
	codec := None
	if b.Size() > size {
		codec = Gzip // which every Kafka client reads
	}
	h.MaxTimestamp = b.max
	return b.finish(h, codec, 0, nil, nil)
}

// finish fills in the fields of h that derive from the records, and seals the batch with it.
func (b *Builder) finish(h Header, codec Codec, level int, c *Compressor, dst []byte) ([]byte, error) {
	if !codec.Valid() {
		return nil, &CodecError{Codec: codec}
	}
	h.BaseTimestamp = b.base
	h.NumRecords = b.n
	out := b.buf
	if codec != None {
		if c == nil {
			c = new(Compressor)
		}
		if cap(dst) < HeaderSize {
			dst = make([]byte, HeaderSize, HeaderSize+len(out)/2+64)
		}
		packed, err := c.compress(dst[:HeaderSize], out[HeaderSize:], codec, level)
		if err != nil {
			return nil, err
		}
		if len(packed) < len(out) {
			h.Attributes |= Attributes(codec)
			h.seal(packed)
			b.Reset(b.buf)
			return packed, nil
		}
	}
	h.seal(out)
	b.Reset(nil)
	return out, nil
}
