package raftmeta

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

const (
	snapshotMagic   = "leatmeta"
	snapshotVersion = 1

	// snapshotRecordBytesMax is the maximum size of a record, such as a topic with all its
	// partitions.
	snapshotRecordBytesMax = 64 << 20

	// pieceBytes is the initial allocation for a record, whose declared length is not trusted.
	pieceBytes = 64 << 10
)

// The snapshot record kinds, in the order in which they appear.
const (
	recordCluster = 1
	recordBroker  = 2
	recordShard   = 3
	recordTopic   = 4
	recordConfigs = 6 // since MetadataV2
	recordDeleted = 7 // since MetadataV3, if there are any
	recordEnd     = 5
)

// recordOrder maps each record kind to its position in a snapshot.
var recordOrder = [...]int{recordCluster: 1, recordBroker: 2, recordShard: 3, recordTopic: 4, recordConfigs: 5, recordDeleted: 6, recordEnd: 7}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrBadSnapshot is returned by Restore if the input is not a complete, valid snapshot of a version
// that this build supports.
var ErrBadSnapshot = errors.New("raftmeta: invalid metadata snapshot")

// ErrClosed is returned by a closed Watcher.
var ErrClosed = errors.New("raftmeta: watcher closed")

// Snapshot writes the latest image to w. It does not block Apply.
func (m *Machine) Snapshot(w io.Writer) error { return m.Image().Snapshot(w) }

// Snapshot writes the image to w. Equal images produce identical bytes. See the package
// documentation for the format.
func (img *Image) Snapshot(w io.Writer) error {
	s := &snapshotWriter{w: bufio.NewWriter(w)}
	s.write([]byte(snapshotMagic))
	s.write([]byte{snapshotVersion})
	var e encoder
	e.uvarint(uint64(img.index))
	e.string(img.clusterID)
	img.settings.encode(&e)
	e.uvarint(uint64(img.nextShard))
	e.uvarint(uint64(img.nextPartition))
	e.varint(img.nextProducerID)
	if img.settings.GrowTo > 0 { // since MetadataV3
		e.uvarint(uint64(img.settings.GrowTo))
	}
	s.record(recordCluster, e)
	for _, b := range img.brokers.all() {
		e = e[:0]
		b.encode(&e)
		s.record(recordBroker, e)
	}
	for _, sh := range img.shards.all() {
		e = e[:0]
		sh.encode(&e)
		s.record(recordShard, e)
	}
	for _, t := range img.topics.all() {
		e = e[:0]
		t.encode(&e)
		s.record(recordTopic, e)
	}
	for _, c := range img.configured.all() {
		e = e[:0]
		c.encode(&e)
		s.record(recordConfigs, e)
	}
	if len(img.deleted) > 0 {
		e = e[:0]
		list(&e, img.deleted, func(e *encoder, id TopicID) { e.id(id) })
		s.record(recordDeleted, e)
	}
	s.record(recordEnd, nil)
	s.write(binary.BigEndian.AppendUint32(nil, s.crc))
	if s.err == nil {
		s.err = s.w.Flush()
	}
	if s.err != nil {
		return fmt.Errorf("raftmeta: writing a Raft snapshot: %w", s.err)
	}
	return nil
}

type snapshotWriter struct {
	w   *bufio.Writer
	crc uint32 // of all bytes written
	err error
}

func (s *snapshotWriter) write(b []byte) {
	if s.err == nil {
		s.crc = crc32.Update(s.crc, castagnoli, b)
		_, s.err = s.w.Write(b)
	}
}

func (s *snapshotWriter) record(kind byte, payload []byte) {
	head := binary.AppendUvarint([]byte{kind}, uint64(len(payload)))
	if len(payload) > snapshotRecordBytesMax && s.err == nil {
		s.err = fmt.Errorf("record of %d bytes is too large", len(payload))
	}
	s.write(head)
	s.write(payload)
}

// Restore replaces the current image with a snapshot read from r. It does not read past the end of
// the snapshot, except for buffering.
//
// The error is ErrBadSnapshot or the reader's error. After an error, the image is unchanged.
func (m *Machine) Restore(r io.Reader) error {
	if err := m.Err(); err != nil {
		return err
	}
	img, err := ReadImage(r)
	if err != nil {
		return err
	}
	m.publish(img)
	return nil
}

// ReadImage reads an image that was written by Snapshot. It returns the same errors as
// [Machine.Restore].
func ReadImage(r io.Reader) (*Image, error) {
	s := &snapshotReader{r: bufio.NewReader(r)}
	img, err := s.image()
	switch {
	case err == nil:
		return img, nil
	case errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: unexpected end of input", ErrBadSnapshot)
	case errors.Is(err, errMalformed):
		return nil, fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
	return nil, fmt.Errorf("raftmeta: reading a Raft snapshot: %w", err)
}

type snapshotReader struct {
	r   *bufio.Reader
	crc uint32 // of all bytes read
}

func (s *snapshotReader) image() (*Image, error) {
	head, err := s.read(len(snapshotMagic) + 1)
	if err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(head, []byte(snapshotMagic)) {
		return nil, fmt.Errorf("%w: bad magic number", errMalformed)
	}
	if v := head[len(snapshotMagic)]; v != snapshotVersion {
		return nil, fmt.Errorf("%w: unsupported version %d, expected %d", errMalformed, v, snapshotVersion)
	}
	img := emptyImage()
	for last := byte(0); last != recordEnd; {
		kind, payload, err := s.record()
		if err != nil {
			return nil, err
		}
		// The cluster record appears exactly once, first. The other kinds follow in order.
		if int(kind) >= len(recordOrder) || recordOrder[kind] < recordOrder[last] || (last == 0) != (kind == recordCluster) {
			return nil, fmt.Errorf("%w: unexpected record of kind %d after kind %d", errMalformed, kind, last)
		}
		last = kind
		d := newDecoder(payload)
		s.put(img, kind, d)
		if err := d.finish(); err != nil {
			return nil, err
		}
	}
	want := s.crc
	sum, err := s.read(4)
	if err != nil {
		return nil, err
	}
	if got := binary.BigEndian.Uint32(sum); got != want {
		return nil, fmt.Errorf("%w: checksum mismatch: computed %08x, stored %08x", errMalformed, want, got)
	}
	if v := img.settings.MetadataVersion; v < MetadataVersionMin || v > MetadataVersionMax {
		return nil, fmt.Errorf("%w: unsupported metadata version %d; this build supports %d to %d", errMalformed, v, MetadataVersionMin, MetadataVersionMax)
	}
	return img, nil
}

// put decodes a record into the image.
func (s *snapshotReader) put(img *Image, kind byte, d *decoder) {
	switch kind {
	case recordCluster:
		img.index = takeNumber[RaftIndex](d)
		img.clusterID = d.string()
		img.settings = decodeSettings(d)
		img.nextShard = takeNumber[ShardID](d)
		img.nextPartition = takeNumber[PartitionID](d)
		img.nextProducerID = d.varint()
		if d.Len() > 0 {
			img.settings.GrowTo = int(d.int32())
		}
	case recordBroker:
		if b := decodeBroker(d); !d.Failed() {
			if img.Broker(b.ID) != nil {
				d.fail("duplicate node %d", b.ID)
			}
			img.putBroker(b)
		}
	case recordShard:
		if sh := decodeShard(d); !d.Failed() {
			if img.Shard(sh.ID) != nil {
				d.fail("duplicate shard %d", sh.ID)
			}
			img.putShard(sh)
		}
	case recordTopic:
		if t := decodeTopic(d); !d.Failed() {
			if img.Topic(t.Name) != nil || img.TopicByID(t.ID) != nil {
				d.fail("duplicate topic %q", t.Name)
			}
			for _, p := range t.Partitions {
				if _, taken := img.PartitionIn(p.Shard, p.ID); taken || img.Shard(p.Shard) == nil {
					d.fail("invalid partition %d of topic %q in shard %d", p.ID, t.Name, p.Shard)
					return
				}
			}
			img.putTopic(t)
			img.addPartitions(t, 0)
		}
	case recordConfigs:
		if c := decodeConfigured(d); !d.Failed() {
			if img.Configured(c.Resource) != nil || len(c.Configs) == 0 {
				d.fail("configs of %q are duplicated or empty", c.Name)
			}
			img.putConfigured(c)
		}
	case recordDeleted:
		img.deleted = takeList(d, 16, func(d *decoder) TopicID { return d.id() })
		if len(img.deleted) > deletedMax {
			d.fail("too many deleted topics: %d", len(img.deleted))
		}
	}
}

// record reads a record. Memory use grows with the bytes actually read, not with the declared
// length.
func (s *snapshotReader) record() (kind byte, payload []byte, err error) {
	k, err := s.read(1)
	if err != nil {
		return 0, nil, err
	}
	n, err := s.uvarint()
	if err != nil {
		return 0, nil, err
	}
	if n > snapshotRecordBytesMax {
		return 0, nil, fmt.Errorf("%w: record of %d bytes is too large", errMalformed, n)
	}
	payload, err = s.read(int(n))
	return k[0], payload, err
}

// read reads n bytes.
func (s *snapshotReader) read(n int) ([]byte, error) {
	var b []byte
	for len(b) < n {
		lo := len(b)
		b = append(b, make([]byte, min(n-lo, max(pieceBytes, lo)))...)
		if _, err := io.ReadFull(s.r, b[lo:]); err != nil {
			return nil, err
		}
		s.crc = crc32.Update(s.crc, castagnoli, b[lo:])
	}
	return b, nil
}

// uvarint reads a uvarint of up to four bytes.
func (s *snapshotReader) uvarint() (uint64, error) {
	var n uint64
	for shift := 0; shift < 28; shift += 7 {
		b, err := s.read(1)
		if err != nil {
			return 0, err
		}
		n |= uint64(b[0]&0x7f) << shift
		if b[0] < 0x80 {
			return n, nil
		}
	}
	return 0, fmt.Errorf("%w: record length exceeds four bytes", errMalformed)
}
