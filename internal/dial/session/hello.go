package session

import (
	"bytes"
	"encoding/binary"

	"github.com/leatlog/leat/internal/dial/protocol"
)

// hello opens or resumes a session.
type hello struct {
	// Identity is that of the client's last server, or empty.
	Identity string
	// Session is the client's last session. It ends, unless Resume is set.
	Session  string
	Resume   bool
	Received uint64
	// HasChoice means that the client knows other addresses, and Insists that none of them has a fit node.
	HasChoice, Insists bool
}

// welcome accepts a hello.
type welcome struct {
	Identity     string
	Session      string
	Received     uint64
	RequestBytes int
}

// handshakeBytesMax limits the frames before a session starts, and their decoded form.
const handshakeBytesMax = 64 << 10

// handshakeFrame returns a frame of two-byte numbers, followed by encoded values.
func handshakeFrame(numbers []uint16, pointers ...any) []byte {
	b := make([]byte, 4)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint16(b, n)
	}
	b = append(b, bytes.Join(protocol.Encode(pointers...), nil)...)
	binary.BigEndian.PutUint32(b, uint32(len(b)-4))
	return b
}
