package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// A shard's snapshot is sent as a stream of frames:
//
//	"leatshrd"  8 bytes
//	version     1 byte   3 if the shard has had a share group, else 2 if it has had a transaction or a
//	                     table, else 1
//	frame ...
//
//	frame:   kind 1 byte | body length, 4 bytes | CRC-32C of kind, length and body, 4 bytes | body
//
//	kind  body
//	1     head: uvarint shard, uvarint applied index. The first frame.
//	2     partition: uvarint id, string state record, string producer snapshot, which
//	      may be empty
//	3     batches of that partition in offset order, each: uvarint base offset,
//	      string index entry, string data. From metadata version 9, data may be a layout.RemoteRef
//	4     shard setting: string name, string value; see also removalsSetting
//	5     end: uvarint partition count, uvarint batch count. The last frame.
//	6     aborted transactions of that partition, after its batches and in marker order,
//	      each: uvarint offset of the marker, string record. Not in version 1
//	7     rows of that partition, after its batches and in key order, starting with
//	      the RowsState, each: string key without kind and partition, string value. Not in version 1
//	12    all keys of share groups in that partition, in key order, each as in kind 7. Only in
//	      version 3, and not in a segment
//
// A ShardSender also writes the following kinds, which only a ShardReceiver accepts. A segment is a
// stream with either one partition, and its batches or committed rows, or one frame of kind 11.
//
//	8     segment head: like kind 1, which it replaces, followed by uvarint View.sender
//	9     resumed partition: like kind 2, which it replaces, followed by uvarint end offset of the
//	      receiver's prefix. Batches and aborted transactions below that offset are omitted, and so
//	      are the committed rows that the receiver holds
//	10    end of a segment's rows: uvarint last stable offset, string next key or nothing
//	11    uvarint id of a partition whose segments are to be deleted
//
// Integers are big-endian, and a string is a uvarint length followed by the bytes. Partitions are
// in id order. Records, producer snapshots and index entries are in their stored form.
const (
	streamMagic               = "leatshrd"
	streamVersion             = 1
	streamVersionTransactions = 2
	streamVersionShares       = 3

	frameHead      byte = 1
	framePartition byte = 2
	frameBatches   byte = 3
	frameSetting   byte = 4
	frameEnd       byte = 5
	frameAborted   byte = 6
	frameRows      byte = 7
	frameSegment   byte = 8
	frameResume    byte = 9
	framePass      byte = 10
	frameForget    byte = 11
	frameShares    byte = 12

	frameHeaderLen = 1 + 4 + 4
	// frameTarget is the size at which a frame is flushed.
	frameTarget = 256 << 10
	// maxFrameBytes limits a frame's declared length. Memory is allocated only as the body arrives.
	maxFrameBytes = math.MaxInt32
)

// frameWriter writes a stream.
type frameWriter struct {
	w        io.Writer
	progress func(bytes int64)
	stop     <-chan struct{}
	written  int64
}

func (f *frameWriter) write(b []byte) error {
	select {
	case <-f.stop:
		return ErrStopped
	default:
	}
	n, err := f.w.Write(b)
	f.written += int64(n)
	if err == nil && f.progress != nil {
		f.progress(f.written)
	}
	return err
}

func (f *frameWriter) begin(version byte) error {
	return f.write(append([]byte(streamMagic), version))
}

// frame writes a frame whose body is b[frameHeaderLen:].
func (f *frameWriter) frame(kind byte, b []byte) error {
	if len(b)-frameHeaderLen > maxFrameBytes {
		return fmt.Errorf("%d bytes do not fit in a frame", len(b))
	}
	b[0] = kind
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-frameHeaderLen))
	binary.BigEndian.PutUint32(b[5:], frameSum(b[:5], b[frameHeaderLen:]))
	return f.write(b)
}

func frameSum(head, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, body)
}

// newFrame resets b to an empty frame header, to which the caller appends the body.
func newFrame(b []byte) []byte { return append(b[:0], make([]byte, frameHeaderLen)...) }

// frameReader reads a stream.
type frameReader struct {
	r        io.Reader
	progress func(bytes int64)
	stop     <-chan struct{}
	read     int64
	body     bytes.Buffer
	last     byte // highest frame kind in the stream's version
	resumes  bool // the kinds from frameSegment to frameForget are accepted too
	shares   bool // frameShares is accepted too
}

func (f *frameReader) full(b []byte) error {
	select {
	case <-f.stop:
		return ErrStopped
	default:
	}
	n, err := io.ReadFull(f.r, b)
	f.read += int64(n)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF // a complete stream ends with an end frame
	}
	return err
}

func (f *frameReader) begin() error {
	var b [len(streamMagic) + 1]byte
	if err := f.full(b[:]); err != nil {
		return err
	}
	if string(b[:len(streamMagic)]) != streamMagic {
		return fmt.Errorf("%w: stream is not a shard snapshot", storetype.ErrCorrupt)
	}
	switch v := b[len(streamMagic)]; v {
	case streamVersion:
		f.last = frameEnd
	case streamVersionTransactions, streamVersionShares:
		f.last, f.shares = frameRows, v == streamVersionShares
	default:
		return fmt.Errorf("%w: stream has version %d, but this build supports up to %d", storetype.ErrNewerFormat, v, streamVersionShares)
	}
	return nil
}

// transacts reports whether the stream's version supports transactions.
func (f *frameReader) transacts() bool { return f.last >= frameRows }

// frame reads a frame. The body is valid until the next call.
func (f *frameReader) frame() (kind byte, body []byte, err error) {
	var h [frameHeaderLen]byte
	if err := f.full(h[:]); err != nil {
		return 0, nil, err
	}
	n := int64(binary.BigEndian.Uint32(h[1:]))
	known := h[0] >= frameHead && h[0] <= f.last || f.resumes && h[0] >= frameSegment && h[0] <= frameForget || f.shares && h[0] == frameShares
	if n > maxFrameBytes || !known {
		return 0, nil, f.corrupt("invalid frame of kind %d with %d bytes", h[0], n)
	}
	f.body.Reset()
	// The buffer grows as data arrives, regardless of the declared length.
	got, err := f.body.ReadFrom(io.LimitReader(f.r, n))
	f.read += got
	if err == nil && got < n {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return 0, nil, err
	}
	if frameSum(h[:5], f.body.Bytes()) != binary.BigEndian.Uint32(h[5:]) {
		return 0, nil, f.corrupt("frame of kind %d does not match its checksum", h[0])
	}
	if f.progress != nil {
		f.progress(f.read)
	}
	return h[0], f.body.Bytes(), nil
}

func (f *frameReader) corrupt(format string, args ...any) error {
	return fmt.Errorf("%w: at byte %d of the stream: %s", storetype.ErrCorrupt, f.read, fmt.Sprintf(format, args...))
}

// streamPartition is the frame that starts a partition.
type streamPartition struct {
	id               base.PartitionID
	state, producers []byte
	from             base.Offset // end of the receiver's prefix, or 0
}

func (p *streamPartition) kind() byte {
	if p.from > 0 {
		return frameResume
	}
	return framePartition
}

func (p *streamPartition) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(p.id))
	b = binfmt.AppendBytes(binfmt.AppendBytes(b, p.state), p.producers)
	if p.from > 0 {
		b = binary.AppendUvarint(b, uint64(p.from))
	}
	return b
}

func (p *streamPartition) decode(kind byte, body []byte) bool {
	d := binfmt.NewDecoder(body)
	p.id = base.PartitionID(d.Uvarint())
	p.state, p.producers = d.Bytes(), d.Bytes()
	if kind == frameResume {
		p.from = d.Offset()
	}
	return d.Done() && p.kind() == kind
}

// streamAborted is one aborted transaction in a frame.
type streamAborted struct {
	marker base.Offset
	record []byte
}

func (s *streamAborted) appendTo(b []byte) []byte {
	return binfmt.AppendBytes(binary.AppendUvarint(b, uint64(s.marker)), s.record)
}

func (s *streamAborted) next(d *binfmt.Decoder) bool {
	s.marker, s.record = d.Offset(), d.Bytes()
	return !d.Failed()
}

// streamRow is one key and value of a partition's rows or share groups.
type streamRow struct{ key, value []byte }

func (s *streamRow) appendTo(b []byte) []byte {
	return binfmt.AppendBytes(binfmt.AppendBytes(b, s.key), s.value)
}

func (s *streamRow) next(d *binfmt.Decoder) bool {
	s.key, s.value = d.Bytes(), d.Bytes()
	return !d.Failed()
}

// streamBatch is one batch in a frame.
type streamBatch struct {
	at          base.Offset
	entry, data []byte
}

func (s *streamBatch) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(s.at))
	return binfmt.AppendBytes(binfmt.AppendBytes(b, s.entry), s.data)
}

func (s *streamBatch) next(d *binfmt.Decoder) bool {
	s.at = d.Offset()
	s.entry, s.data = d.Bytes(), d.Bytes()
	return !d.Failed()
}
