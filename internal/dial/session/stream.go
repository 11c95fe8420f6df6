package session

import (
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/dial/protocol"
)

// kind is the kind of a frame.
type kind uint8

const (
	// These are messages, which are counted and acknowledged.
	kindCall kind = iota + 1
	kindCancel
	kindReply
	// kindPing only acknowledges. kindGoodbye also ends the session, so its count is final.
	kindPing
	kindGoodbye
)

const (
	headerBytes = 1 + 8 + 8
	// writeBytes is the size from which a write takes no further message.
	writeBytes = 256 << 10
	// copyBytesMax is the size up to which a part of a message is copied, to share a write with its neighbors.
	copyBytesMax = 4 << 10
	// ackBytes is how much a side receives before it acknowledges that without waiting for a frame of its own.
	ackBytes = 64 << 10
)

// frame is a received frame.
type frame struct {
	kind           kind
	received, call uint64
	body           []byte
}

func parseFrame(b []byte) (frame, error) {
	d := binfmt.NewDecoder(b).Wrapping(protocol.ErrMalformed)
	f := frame{kind(d.Uint8()), d.Uint64(), d.Uint64(), d.Rest()}
	return f, d.Finish()
}

// message is a frame to send.
type message struct {
	kind kind
	call uint64
	body net.Buffers
	// A server's messages have the call whose memory they hold, and their time.
	of     *Request
	queued time.Time
}

// Size returns the bytes of an encoded message.
func Size(body net.Buffers) (n int) {
	for _, b := range body {
		n += len(b)
	}
	return n
}

// stream is one side's state of the two streams. Each user limits the messages that it sends.
type stream struct {
	wake chan struct{} // for the writer; capacity 1, never closed

	// mu also guards the fields of the type that embeds the stream.
	mu      sync.Mutex
	unacked []message
	// These count messages, and ascend in this order: acknowledged by the peer, taken by the current connection's writer,
	// taken by any writer.
	acked, written, offered uint64
	received                uint64
	owed                    int // the bytes received since the last frame was sent
}

// queueLocked adds a message, which the next write takes. It returns the number of earlier messages.
func (s *stream) queueLocked(m message) uint64 {
	s.unacked = append(s.unacked, m)
	return s.acked + uint64(len(s.unacked)) - 1
}

// acknowledgeLocked drops the messages that the peer has received.
func (s *stream) acknowledgeLocked(received uint64) error {
	if received < s.acked || received > s.offered {
		return fmt.Errorf("%w: %d messages are acknowledged, but the range is %d to %d", protocol.ErrMalformed, received, s.acked, s.offered)
	}
	done := s.unacked[:received-s.acked]
	for i := range done {
		if r := done[i].of; r != nil {
			r.deliveredLocked()
		}
	}
	clear(done)
	s.unacked, s.acked, s.written = s.unacked[len(done):], received, max(s.written, received)
	return nil
}

// resumeLocked prepares for a new connection, to a peer that has received a number of messages.
func (s *stream) resumeLocked(received uint64) error {
	err := s.acknowledgeLocked(received)
	s.written = s.acked
	return err
}

// countLocked counts a received message.
func (s *stream) countLocked(f *frame) {
	s.received++
	s.owed += len(f.body)
	if s.owed >= ackBytes {
		base.Signal(s.wake)
	}
}

// write sends messages and pings until one of the channels is closed. It calls flushed before each wait.
func (s *stream) write(send func(net.Buffers) error, flushed func(), stop, alsoStop <-chan struct{}) error {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for last := kind(0); ; {
		if err := s.flush(send, last); err != nil {
			return err
		}
		flushed()
		select {
		case <-s.wake:
			last = 0
		case <-ping.C:
			last = kindPing
		case <-stop:
			return nil
		case <-alsoStop:
			return nil
		}
	}
}

// flush sends the waiting messages, followed by a frame of the kind last unless that is 0.
func (s *stream) flush(send func(net.Buffers) error, last kind) error {
	for {
		frames, more := s.take(last)
		if len(frames) == 0 {
			return nil
		}
		if err := send(frames); err != nil || !more {
			return err
		}
	}
}

// take returns the frames of one write.
func (s *stream) take(last kind) (frames net.Buffers, more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, n, copied := s.unacked[s.written-s.acked:], 0, 4+headerBytes
	for size := 0; n < len(waiting) && size < writeBytes; n++ {
		bytes := 4 + headerBytes + Size(waiting[n].body)
		size, copied = size+bytes, copied+min(bytes, copyBytesMax)
	}
	if n == 0 && last == 0 {
		if s.owed < ackBytes {
			return nil, false
		}
		last = kindPing
	}
	b := make([]byte, 0, copied)
	add := func(m *message) {
		b = append(binary.BigEndian.AppendUint32(b, uint32(headerBytes+Size(m.body))), byte(m.kind))
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, s.received), m.call)
		for _, part := range m.body {
			if len(part) <= copyBytesMax {
				b = append(b, part...)
			} else {
				frames, b = append(frames, b, part), b[len(b):]
			}
		}
	}
	for i := range n {
		add(&waiting[i])
	}
	more = n < len(waiting)
	if !more && last != 0 {
		add(&message{kind: last})
	}
	s.written, s.owed = s.written+uint64(n), 0
	s.offered = max(s.offered, s.written)
	return slices.DeleteFunc(append(frames, b), func(b []byte) bool { return len(b) == 0 }), more
}
