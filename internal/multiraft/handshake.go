package multiraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

// The dialer opens a connection with the preamble and a hello. The acceptor responds with the
// preamble and a welcome.
//
//	hello:   | oldest version u16 | purpose u8 | Raft types' version u32 | node id u64 |
//	         | cluster id string | address string | newest version u16, if different |
//	welcome: | reason u8 | version u16 | detail string | node id u64 | cluster id string |
//
// Strings have a uvarint length prefix. A hello is sent before the peer's version is known, so
// newer builds may only append fields, which older builds skip. A welcome is encoded in the version
// that it names, but its first three fields never change.

// versions is the range of wire protocol versions that a build supports. Two nodes use the newest
// version that both support.
type versions struct{ oldest, newest uint16 }

// supportedVersions are the versions of the previous release and of this one. Every release has its own version, even
// if the frames stay the same, because the calls between nodes change too.
var supportedVersions = versions{oldest: 3, newest: 4}

// PreviousRelease is the oldest release whose nodes can run beside this build.
const PreviousRelease = "0.7.0"

// common returns the newest version in both ranges, or 0 if there is none.
func (v versions) common(other versions) uint16 {
	if newest := min(v.newest, other.newest); newest >= max(v.oldest, other.oldest) {
		return newest
	}
	return 0
}

func (v versions) String() string { return fmt.Sprintf("%d to %d", v.oldest, v.newest) }

// purpose is the kind of traffic that a connection carries.
type purpose uint8

const (
	purposeMessages purpose = 1
	purposeSnapshot purpose = 2
	purposeCalls    purpose = 3
)

const (
	// maxClusterIDBytes limits a cluster id. Kafka's ids have 22 bytes and user-chosen ids up to
	// 64; the handshake may append a recovery generation.
	maxClusterIDBytes = 96
	// maxAddressBytes limits host:port.
	maxAddressBytes = 261
	maxDetailBytes  = 512
)

// RefusalReason is the reason why a peer refused a connection.
type RefusalReason uint8

// Refusal reasons. The values are part of the wire protocol.
const (
	// RefusedVersion means that the nodes have no protocol version in common.
	RefusedVersion RefusalReason = 1
	// RefusedCluster means that the peer belongs to another cluster.
	RefusedCluster RefusalReason = 2
	// RefusedNode means that the peer has the same node id: either two nodes share an id, or a node
	// dialed itself under another address.
	RefusedNode RefusalReason = 3
	// RefusedNotReady means that the peer has not started replication yet, or has stopped it.
	RefusedNotReady RefusalReason = 4
	// RefusedFailed means that the peer's storage has failed.
	RefusedFailed RefusalReason = 5
	// RefusedUser means that the peer is on loopback without TLS, and runs as another user.
	RefusedUser RefusalReason = 6
)

func (r RefusalReason) String() string {
	switch r {
	case RefusedVersion:
		return "unsupported version"
	case RefusedCluster:
		return "another cluster"
	case RefusedNode:
		return "node id in use"
	case RefusedNotReady:
		return "not ready"
	case RefusedFailed:
		return "storage has failed"
	case RefusedUser:
		return "another user"
	}
	return fmt.Sprintf("reason %d", uint8(r))
}

// Peer is the identity that the other end of a connection claimed in the handshake. With TLS, the
// peer also presented a certificate from the cluster's CA.
type Peer struct {
	Node      base.NodeID
	ClusterID string // empty until the peer has joined a cluster
	Addr      string // Raft address
}

type hello struct {
	versions  versions
	purpose   purpose
	raftTypes uint32
	peer      Peer
}

func newHello(p purpose, self Peer) hello {
	return hello{versions: supportedVersions, purpose: p, raftTypes: raftio.TransportBinVersion, peer: self}
}

func (h *hello) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, h.versions.oldest)
	b = append(b, byte(h.purpose))
	b = binary.BigEndian.AppendUint32(b, h.raftTypes)
	b = binary.BigEndian.AppendUint64(b, uint64(h.peer.Node))
	b = binfmt.AppendBytes(b, h.peer.ClusterID)
	b = binfmt.AppendBytes(b, h.peer.Addr)
	if h.versions.newest != h.versions.oldest {
		b = binary.BigEndian.AppendUint16(b, h.versions.newest)
	}
	return b
}

// decodeHello decodes a hello, ignoring fields added by newer builds.
func decodeHello(body []byte) (hello, error) {
	d := newDecoder(body)
	var h hello
	h.versions.oldest = d.Uint16()
	h.purpose = purpose(d.Uint8())
	h.raftTypes = d.Uint32()
	h.peer.Node = base.NodeID(d.Uint64())
	h.peer.ClusterID = d.Text(maxClusterIDBytes)
	h.peer.Addr = d.Text(maxAddressBytes)
	h.versions.newest = h.versions.oldest
	if d.Len() > 0 {
		h.versions.newest = d.Uint16()
	}
	if d.Failed() {
		return hello{}, d.Err()
	}
	if h.purpose < purposeMessages || h.purpose > purposeCalls || h.peer.Node == 0 || !isAddress(h.peer.Addr) {
		return hello{}, fmt.Errorf("%w: hello lacks a valid purpose, node id or address", ErrBadFrame)
	}
	return h, nil
}

// appendWelcome appends a welcome in the given version. A nil refused accepts the peer.
func appendWelcome(b []byte, version uint16, refused *RefusedError, self Peer) []byte {
	var detail string
	if refused == nil {
		b = append(b, 0)
	} else {
		b = append(b, byte(refused.Reason))
		detail = refused.Detail
	}
	b = binary.BigEndian.AppendUint16(b, version)
	b = binfmt.AppendBytes(b, detail[:min(len(detail), maxDetailBytes)])
	b = binary.BigEndian.AppendUint64(b, uint64(self.Node))
	return binfmt.AppendBytes(b, self.ClusterID)
}

// decodeWelcome decodes a welcome from the peer at addr, and the version that the peer chose. A
// refusal is returned as a *RefusedError.
func decodeWelcome(body []byte, addr string) (Peer, uint16, error) {
	d := newDecoder(body)
	reason := RefusalReason(d.Uint8())
	version := d.Uint16()
	detail := d.Text(maxDetailBytes)
	if d.Failed() {
		return Peer{}, 0, d.Err()
	}
	if reason != 0 {
		refused := &RefusedError{Addr: addr, Reason: reason, Detail: detail}
		d.Uint64() // the peer's node id
		if id := d.Text(maxClusterIDBytes); !d.Failed() {
			refused.ClusterID = id
		}
		return Peer{}, 0, refused
	}
	if supportedVersions.common(versions{version, version}) == 0 {
		return Peer{}, 0, fmt.Errorf("%w: peer chose version %d, but this node supports %v", ErrBadFrame, version, supportedVersions)
	}
	p := Peer{Addr: addr, Node: base.NodeID(d.Uint64()), ClusterID: d.Text(maxClusterIDBytes)}
	if err := d.Finish(); err != nil {
		return Peer{}, 0, err
	}
	if p.Node == 0 {
		return Peer{}, 0, fmt.Errorf("%w: welcome lacks a node id", ErrBadFrame)
	}
	return p, version, nil
}

// readPreamble reads the preamble, so that another protocol is rejected at its first bytes.
func readPreamble(r io.Reader) error {
	var b [len(preamble)]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = fmt.Errorf("%w: truncated preamble", ErrBadFrame)
		}
		return err
	}
	if string(b[:]) != preamble {
		return fmt.Errorf("%w: connection starts with %q, which is not the peer protocol", ErrBadFrame, b[:])
	}
	return nil
}
