package integrity

import (
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
)

// Pebble's MANIFEST and WALs are sequences of records. A record is split into chunks, which do not cross the
// borders of blocks. Integers are little-endian.
//
//	types 1 to 4, MANIFEST: checksum 4 | length 2 | type 1 | payload
//	types 5 to 8, WAL:      checksum 4 | length 2 | type 1 | file number 4 | payload
//	types 9 to 12, WAL:     checksum 4 | length 2 | type 1 | file number 4 | synced bytes 8 | payload
//
// The four types of each kind are a whole record and its first, middle and last chunk. A closed WAL ends with a
// header that has the next file number.
const (
	blockBytes                                   = 32 << 10
	plainHeader, numberedHeader, syncCountHeader = 7, 11, 19
)

type chunk struct {
	bytes       int // with the header; 0 if the header is invalid
	intact      bool
	first, last bool // of its record
	trailer     bool
	synced      uint64
	payload     []byte
}

// parseChunk parses the start of b, which is the rest of a block of file.
func parseChunk(b []byte, file fileID) (c chunk) {
	if len(b) < plainHeader || b[6] < 1 || b[6] > 12 {
		return c
	}
	header, position := [...]int{plainHeader, numberedHeader, syncCountHeader}[(b[6]-1)/4], (b[6]-1)%4
	end := header + int(binary.LittleEndian.Uint16(b[4:]))
	if end > len(b) || (header == plainHeader) != (file.kind == kindManifest) {
		return c
	}
	if header > plainHeader {
		if n := binary.LittleEndian.Uint32(b[plainHeader:]); n != uint32(file.number) {
			return chunk{trailer: n == uint32(file.number+1) && end == numberedHeader}
		}
	}
	if header == syncCountHeader {
		c.synced = binary.LittleEndian.Uint64(b[numberedHeader:])
	}
	c.bytes, c.payload, c.first, c.last = end, b[header:end], position <= 1, position == 0 || position == 3
	c.intact = binary.LittleEndian.Uint32(b) == bits.RotateLeft32(crc32c(b[6:end]), 17)+0xa282ead8
	return c
}

// scan describes the readable prefix of a MANIFEST or WAL.
type scan struct {
	bytes  int64 // up to the first invalid chunk
	closed bool  // a WAL's trailer ends the prefix
	// corrupt means that later chunks prove that the first invalid one was durable, and so is no torn write.
	corrupt bool
}

// scanRecords reads a MANIFEST or WAL. It calls record, if not nil, with each record of the readable prefix.
func scanRecords(r io.Reader, file fileID, record func([]byte)) (s scan, err error) {
	var (
		buf, whole = make([]byte, blockBytes), []byte(nil)
		ended      bool   // an invalid chunk has ended the prefix
		synced     uint64 // of the latest chunk after the prefix
		counts     int    // distinct values of synced
	)
	for start := int64(0); ; start += blockBytes {
		n, err := io.ReadFull(r, buf)
		if errors.Is(err, io.EOF) {
			return s, nil
		} else if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return s, err
		}
		for at := 0; at < n; {
			c := parseChunk(buf[at:n], file)
			switch {
			case !ended && c.trailer:
				return scan{bytes: start + int64(at+numberedHeader), closed: true}, nil
			case !ended && c.intact:
				s.bytes = start + int64(at+c.bytes)
				if record != nil {
					whole = append(whole, c.payload...)
					if c.last {
						record(whole)
						whole = whole[:0]
					}
				}
			case !ended && isPadding(buf[at:n], blockBytes-at, file):
				s.bytes = start + int64(n)
			case !c.intact:
				ended = true
			case file.kind == kindManifest:
				s.corrupt = c.first // each record is fsynced before the next is written
			default:
				// Pebble's count of synced bytes omits full blocks, so it can be far too low. But it grows only
				// at the end of an fsync, and the second fsync that ends after a write began after the write.
				if counts == 0 || c.synced > synced {
					synced, counts = c.synced, counts+1
				}
				s.corrupt = c.synced > uint64(s.bytes) || counts > 2
			}
			if s.corrupt {
				return s, nil
			}
			at += c.bytes
			if c.bytes == 0 {
				break // searching the block for a header could find one in a user's record
			}
		}
	}
}

// isPadding reports whether Pebble skips b, which starts left bytes before the end of a block.
func isPadding(b []byte, left int, file fileID) bool {
	if left < plainHeader {
		return true
	}
	for _, x := range b {
		if x != 0 {
			return false
		}
	}
	return file.kind == kindWAL && left < syncCountHeader
}

// numbers are the file numbers in a MANIFEST.
type numbers struct {
	firstWAL uint64 // earlier WALs are flushed
	nextFile uint64 // no file from here on existed at the last record
}

// apply reads the numbers of a MANIFEST record. They follow the optional name of the comparer.
func (n *numbers) apply(record []byte) {
	const tagComparer, tagFirstWAL, tagNextFile = 1, 2, 3
	for len(record) > 1 {
		tag := record[0]
		v, size := binary.Uvarint(record[1:])
		if size <= 0 {
			return
		}
		switch record = record[1+size:]; {
		case tag == tagComparer && v <= uint64(len(record)):
			record = record[v:]
		case tag == tagFirstWAL:
			n.firstWAL = v
		case tag == tagNextFile:
			n.nextFile = v
		default:
			return
		}
	}
}
