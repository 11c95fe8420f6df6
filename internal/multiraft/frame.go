package multiraft

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"slices"
)

// preamble is sent by both sides before the first frame, to detect other protocols that connect to
// the port by mistake.
const preamble = "LEAT"

// frameType identifies the contents of a frame's body.
type frameType uint8

const (
	frameHello    frameType = 1  // the dialer's first frame
	frameWelcome  frameType = 2  // the acceptor's response
	frameMessages frameType = 3  // Raft messages
	frameChunk    frameType = 4  // a chunk of a Raft snapshot
	frameCall     frameType = 5  // a request
	frameReply    frameType = 6  // a response
	frameShard    frameType = 7  // header that precedes a shard's partition data
	framePiece    frameType = 8  // a piece of partition data
	frameOffer    frameType = 9  // asks what the receiver has of a shard
	frameHeld     frameType = 10 // the response
	framePause    frameType = 11 // the transfer continues on another connection
	framePacked   frameType = 12 // the body of a frameMessages, as an S2 block
)

const (
	// frameHeaderBytes is the size of a frame header: body length u32, CRC-32C of the body u32,
	// type u8.
	frameHeaderBytes = 9
	// maxHelloBytes limits the size of handshake frames.
	maxHelloBytes = 1024
	// frameStepBytes is the most that is allocated for a body before any of it arrives. To make the
	// receiver allocate more, a peer must actually send the data.
	frameStepBytes = 1 << 20
	// frameGrowth is the size of a larger buffer, as a multiple of the data that the peer has sent.
	frameGrowth = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// writeFrame writes a frame whose body is the concatenation of parts. It does not retain parts;
// bufs is reusable scratch space.
func writeFrame(w io.Writer, t frameType, bufs *net.Buffers, parts ...[]byte) error {
	var size int
	var crc uint32
	for _, p := range parts {
		size += len(p)
		crc = crc32.Update(crc, castagnoli, p)
	}
	var h [frameHeaderBytes]byte
	binary.BigEndian.PutUint32(h[:], uint32(size))
	binary.BigEndian.PutUint32(h[4:], crc)
	h[8] = byte(t)
	*bufs = append((*bufs)[:0], h[:])
	*bufs = append(*bufs, parts...)
	out := *bufs // WriteTo advances its receiver
	var err error
	if link, ok := w.(*progressConn); ok {
		_, err = link.writeBuffers(&out)
	} else {
		_, err = out.WriteTo(w)
	}
	clear((*bufs)[:cap(*bufs)])
	return err
}

// readFrameHeader reads a frame header. It returns io.EOF if the connection closed between frames.
func readFrameHeader(r io.Reader) (frameHeader, error) {
	var b [frameHeaderBytes]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return frameHeader{}, err
	}
	return frameHeader{
		size: int64(binary.BigEndian.Uint32(b[:])),
		crc:  binary.BigEndian.Uint32(b[4:]),
		t:    frameType(b[8]),
	}, nil
}

type frameHeader struct {
	size int64
	crc  uint32
	t    frameType
}

// check rejects a frame of the wrong type or with a body larger than limit.
func (h frameHeader) check(want frameType, limit int) error {
	return h.checkAny(limit, want)
}

// checkAny is like check but accepts any of several types.
func (h frameHeader) checkAny(limit int, want ...frameType) error {
	if !slices.Contains(want, h.t) {
		return fmt.Errorf("%w: got type %d, want %v", ErrBadFrame, h.t, want)
	}
	if h.size > int64(limit) {
		return fmt.Errorf("%w: body of %d bytes exceeds the limit of %d", ErrBadFrame, h.size, limit)
	}
	return nil
}

// readBody reads the body of a checked header into a new buffer that grows as data arrives.
func (h frameHeader) readBody(r io.Reader) ([]byte, error) {
	return h.readBodyTo(r, make([]byte, min(h.size, frameStepBytes)))
}

// readBodyTo reads the body into the given buffer, or into a larger one if it does not fit.
func (h frameHeader) readBodyTo(r io.Reader, room []byte) ([]byte, error) {
	body := room[:min(h.size, int64(len(room)))]
	for filled := 0; ; {
		n, err := io.ReadFull(r, body[filled:])
		if err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		filled += n
		if int64(filled) == h.size {
			break
		}
		grown := make([]byte, min(h.size, frameGrowth*int64(filled)))
		copy(grown, body)
		body = grown
	}
	if crc := crc32.Checksum(body, castagnoli); crc != h.crc {
		return nil, fmt.Errorf("%w: checksum %08x does not match the header's %08x", ErrBadFrame, crc, h.crc)
	}
	return body, nil
}

// readFrame reads a frame of the given type.
func readFrame(r io.Reader, want frameType, limit int) ([]byte, error) {
	h, err := readFrameHeader(r)
	if err != nil {
		return nil, err
	}
	if err := h.check(want, limit); err != nil {
		return nil, err
	}
	return h.readBody(r)
}
