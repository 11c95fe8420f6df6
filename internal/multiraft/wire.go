package multiraft

import (
	"encoding/binary"
	"fmt"

	"github.com/klauspost/compress/s2"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base/binfmt"
)

const (
	// maxMessageEntries limits the entries in one messages frame, because a decoded entry takes ten
	// times the memory of its smallest encoding.
	maxMessageEntries = 1 << 16
	// maxFrameMessages limits the messages in one frame.
	maxFrameMessages = 1 << 14

	minMessageBytes = 12 // 11 integers and the entry count
	minEntryBytes   = 8  // 7 integers and the command length

	flagReject = 1
)

// The body of a messages frame:
//
//	| number of messages uvarint | messages ... |
//
// A message, with all integers as uvarints:
//
//	| type | to | from | shard | term | log term | log index | commit | flags |
//	| hint | hint high | number of entries | entries ... |
//
// An entry is the output of appendEntryHead, the command length and the command. The sender's
// address and the version of dragonboat's types are sent in the handshake instead.

// appendMessageHead appends a message's fields up to and including the entry count.
func appendMessageHead(b []byte, m *pb.Message, entries int) []byte {
	var flags uint64
	if m.Reject {
		flags |= flagReject
	}
	for _, v := range [...]uint64{
		uint64(m.Type), m.To, m.From, m.ShardID, m.Term, m.LogTerm, m.LogIndex, m.Commit,
		flags, m.Hint, m.HintHigh, uint64(entries),
	} {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

// appendEntryHead appends an entry's fields except the command, as uvarints:
//
//	| term | index | type | key | client id | series id | responded to |
func appendEntryHead(b []byte, e *pb.Entry) []byte {
	for _, v := range [...]uint64{
		e.Term, e.Index, uint64(e.Type), e.Key, e.ClientID, e.SeriesID, e.RespondedTo,
	} {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func decodeEntryHead(d *binfmt.Decoder, e *pb.Entry) {
	e.Term = d.Uvarint()
	e.Index = d.Uvarint()
	t := d.Uvarint()
	if t > uint64(pb.MetadataEntry) {
		d.Fail("unknown entry type")
	}
	e.Type = pb.EntryType(t)
	e.Key = d.Uvarint()
	e.ClientID = d.Uvarint()
	e.SeriesID = d.Uvarint()
	e.RespondedTo = d.Uvarint()
}

// isWireMessage reports whether messages of type t are sent between nodes. The other types are
// local to a node (Raft snapshots are sent as chunks), and dragonboat panics on receiving some of
// them.
func isWireMessage(t pb.MessageType) bool {
	switch t {
	case pb.NoOP, pb.Ping, pb.Pong, pb.Propose,
		pb.Replicate, pb.ReplicateResp, pb.RequestVote, pb.RequestVoteResp,
		pb.Heartbeat, pb.HeartbeatResp, pb.ReadIndex, pb.ReadIndexResp,
		pb.Quiesce, pb.SnapshotReceived, pb.LeaderTransfer, pb.TimeoutNow, pb.RateLimit,
		pb.RequestPreVote, pb.RequestPreVoteResp:
		return true
	}
	return false
}

// decodeMessages decodes the body of a messages frame. The entries' commands alias body.
func decodeMessages(body []byte) ([]pb.Message, error) {
	d := newDecoder(body)
	messages := make([]pb.Message, 0, d.Count(minMessageBytes, maxFrameMessages))
	entriesLeft := maxMessageEntries
	for range cap(messages) {
		var m pb.Message
		t := d.Uvarint()
		if t > uint64(pb.LogQuery) || !isWireMessage(pb.MessageType(t)) {
			d.Fail(fmt.Sprintf("message type %d is not valid between nodes", t))
		}
		m.Type = pb.MessageType(t)
		m.To = d.Uvarint()
		m.From = d.Uvarint()
		m.ShardID = d.Uvarint()
		m.Term = d.Uvarint()
		m.LogTerm = d.Uvarint()
		m.LogIndex = d.Uvarint()
		m.Commit = d.Uvarint()
		m.Reject = d.Uvarint()&flagReject != 0
		m.Hint = d.Uvarint()
		m.HintHigh = d.Uvarint()
		if m.To == 0 {
			d.Fail("message has no recipient")
		}
		if n := d.Count(minEntryBytes, entriesLeft); n > 0 {
			entriesLeft -= n
			m.Entries = make([]pb.Entry, n)
			for i := range m.Entries {
				decodeEntryHead(&d, &m.Entries[i])
				if cmd := d.Bytes(); len(cmd) > 0 {
					m.Entries[i].Cmd = cmd
				}
				if i > 0 && m.Type == pb.Replicate && m.Entries[i].Index != m.Entries[i-1].Index+1 {
					d.Fail("entries out of order")
				}
			}
		}
		if d.Failed() {
			return nil, d.Err()
		}
		messages = append(messages, m)
	}
	if err := d.Finish(); err != nil {
		return nil, err
	}
	return messages, nil
}

const (
	// packEntryBytes is the average entry size below which a catch-up compresses a frame. Raft's and the
	// command's fields would add more than a tenth to such entries.
	packEntryBytes = 512
	// maxPackedBytes limits the decompressed body of a framePacked.
	maxPackedBytes = MinMaxFrameBytes
)

// unpack decompresses the body of a framePacked.
func unpack(body []byte) ([]byte, error) {
	n, err := s2.DecodedLen(body)
	if err == nil && n > maxPackedBytes {
		err = s2.ErrTooLarge
	}
	if err == nil {
		body, err = s2.Decode(nil, body)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadFrame, err)
	}
	return body, nil
}

// messageFrames splits messages into frame bodies of at most limit bytes. A body is a list of
// parts; large commands become parts of their own to avoid copying. It is not safe for concurrent
// use.
type messageFrames struct {
	limit int

	head  []byte   // backs all parts other than commands
	cuts  []cut    // positions in head at which commands are inserted
	parts [][]byte // parts of the last emitted frame
	size  int      // bytes in the current frame
	count int      // messages in the current frame
	items int      // entries in the current frame
}

// cut is a command to insert at offset at of head.
type cut struct {
	at  int
	cmd []byte
}

const (
	// inlineCommandBytes is the largest command that is copied instead of becoming a separate part.
	inlineCommandBytes = 1024
	// countBytes is reserved at the start of a body for the message count, a fixed-length uvarint.
	countBytes = 3
	// messageHeadMax and entryHeadMax are the maximum encoded sizes.
	messageHeadMax = 12 * binary.MaxVarintLen64
	entryHeadMax   = 8 * binary.MaxVarintLen64
)

// each splits messages into frames and calls emit with the parts of each frame, which are valid
// until emit returns. A Replicate message may be split between entries into several consecutive
// messages.
func (f *messageFrames) each(messages []pb.Message, emit func(parts [][]byte) error) error {
	f.reset()
	for i := range messages {
		m := messages[i]
		if m.Type == pb.Replicate {
			m.Entries = readable(m.Entries)
		}
		if !isWireMessage(m.Type) || m.Snapshot.Index != 0 {
			return fmt.Errorf("replication: %s message cannot be sent in a messages frame", m.Type)
		}
		for first := true; first || len(m.Entries) > 0; first = false {
			if f.count == maxFrameMessages || (f.count > 0 && f.size+messageHeadMax > f.limit) {
				if err := f.flush(emit); err != nil {
					return err
				}
			}
			n := f.fit(&m)
			if n == 0 && len(m.Entries) > 0 || n < len(m.Entries) && m.Type != pb.Replicate {
				if f.count > 0 { // retry with an empty frame
					if err := f.flush(emit); err != nil {
						return err
					}
					n = f.fit(&m)
				}
				if n == 0 || n < len(m.Entries) && m.Type != pb.Replicate {
					return &TooLargeError{What: "Raft message", Size: m.SizeUpperLimit(), Limit: f.limit}
				}
			}
			f.add(&m, n)
			if n > 0 {
				last := &m.Entries[n-1]
				m.LogIndex, m.LogTerm = last.Index, last.Term
				m.Entries = m.Entries[n:]
			}
		}
	}
	if f.count == 0 {
		return nil
	}
	return f.flush(emit)
}

func (f *messageFrames) reset() {
	f.head = append(f.head[:0], make([]byte, countBytes)...)
	clear(f.cuts)
	f.cuts = f.cuts[:0]
	f.size, f.count, f.items = countBytes, 0, 0
}

// fit returns how many of a message's entries fit into the frame.
func (f *messageFrames) fit(m *pb.Message) int {
	size := f.size + messageHeadMax
	for i := range m.Entries {
		size += entryHeadMax + len(m.Entries[i].Cmd)
		if size > f.limit || f.items+i == maxMessageEntries {
			return i
		}
	}
	return len(m.Entries)
}

// add adds a message with its first n entries to the frame.
func (f *messageFrames) add(m *pb.Message, n int) {
	begin := len(f.head)
	f.head = appendMessageHead(f.head, m, n)
	for i := range m.Entries[:n] {
		e := &m.Entries[i]
		f.head = appendEntryHead(f.head, e)
		f.head = binary.AppendUvarint(f.head, uint64(len(e.Cmd)))
		if len(e.Cmd) <= inlineCommandBytes {
			f.head = append(f.head, e.Cmd...)
		} else {
			f.cuts = append(f.cuts, cut{len(f.head), e.Cmd})
			f.size += len(e.Cmd)
		}
	}
	f.size += len(f.head) - begin
	f.count++
	f.items += n
}

func (f *messageFrames) flush(emit func(parts [][]byte) error) error {
	n := uint(f.count) // at most 1<<14
	f.head[0] = byte(n&0x7f | 0x80)
	f.head[1] = byte(n>>7&0x7f | 0x80)
	f.head[2] = byte(n >> 14)
	from := 0
	f.parts = f.parts[:0]
	for _, c := range f.cuts {
		f.parts = append(f.parts, f.head[from:c.at], c.cmd)
		from = c.at
	}
	f.parts = append(f.parts, f.head[from:])
	err := emit(f.parts)
	clear(f.parts)
	f.reset()
	return err
}

// newDecoder returns a decoder whose errors wrap ErrBadFrame.
func newDecoder(b []byte) binfmt.Decoder { return binfmt.NewDecoder(b).Wrapping(ErrBadFrame) }
