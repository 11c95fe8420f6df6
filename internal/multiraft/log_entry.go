package multiraft

import (
	"encoding/binary"
	"fmt"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// For each entry the Raft log stores a head: a version (1), the fields that appendEntryHead encodes
// except the index, which is in the key, and the command. The head omits the batches of
// an append or a commit, which are stored with their partitions.
const (
	logHeadVersion = 1
	logHeadMax     = 1 + 6*binary.MaxVarintLen64
)

// payloadOf returns an entry without its head: the batches with which its command ends.
func payloadOf(kind shardKind, e *pb.Entry) (out store.LogEntry, err error) {
	out.Index = base.RaftIndex(e.Index)
	// dragonboat prefixes a proposal with an encoding byte; 0 means verbatim. Entries of other
	// types are dragonboat's own.
	if kind != partitionShard || e.Type != pb.EncodedEntry || len(e.Cmd) == 0 {
		return out, nil
	}
	if e.Cmd[0] != 0 {
		return out, fmt.Errorf("%w: entry %d has encoding %#x", ErrUnknownCommand, e.Index, e.Cmd[0])
	}
	out.Parts = splitCommit(e.Cmd[1:])
	if out.Parts == nil {
		out.Partition, out.Payload = splitAppend(e.Cmd[1:])
		return out, nil
	}
	head := len(e.Cmd)
	for _, p := range out.Parts {
		head -= p.Size
	}
	out.Payload = e.Cmd[head:]
	return out, nil
}

func appendLogHead(b []byte, e *pb.Entry, n int) []byte {
	b = append(b, logHeadVersion)
	for _, v := range [...]uint64{e.Term, uint64(e.Type), e.Key, e.ClientID, e.SeriesID, e.RespondedTo} {
		b = binary.AppendUvarint(b, v)
	}
	return append(b, e.Cmd[:n]...)
}

// decodeLogHead reconstructs an entry from the log. The result does not alias le.
func decodeLogHead(le store.LogEntry) (pb.Entry, error) {
	d := newDecoder(le.Head)
	e := pb.Entry{Index: uint64(le.Index)}
	if v := d.Uint8(); !d.Failed() && v != logHeadVersion {
		return e, fmt.Errorf("%w: entry %d has version %d", ErrUnknownCommand, le.Index, v)
	}
	e.Term = d.Uvarint()
	e.Type = pb.EntryType(d.Uvarint())
	e.Key = d.Uvarint()
	e.ClientID = d.Uvarint()
	e.SeriesID = d.Uvarint()
	e.RespondedTo = d.Uvarint()
	if d.Failed() {
		return e, fmt.Errorf("entry %d: %w", le.Index, d.Err())
	}
	if le.Unreadable {
		e.Cmd = unreadableCommand
	} else if n := d.Len() + len(le.Payload); n > 0 {
		e.Cmd = make([]byte, 0, n)
		e.Cmd = append(append(e.Cmd, d.Rest()...), le.Payload...)
	}
	return e, nil
}

// unreadableCommand replaces the command of an already applied entry whose batch is corrupt on the
// local disk or not needed. dragonboat skips the entry at startup, and outgoing messages stop before it; see
// readable. Another node would fail if it had to store an entry with this encoding.
var unreadableCommand = []byte{0xff}

// readable returns the entries before the first unreadable command.
func readable(entries []pb.Entry) []pb.Entry {
	for i := range entries {
		if e := &entries[i]; e.Type == pb.EncodedEntry && len(e.Cmd) == 1 && e.Cmd[0] == unreadableCommand[0] {
			return entries[:i]
		}
	}
	return entries
}

// raftStateVersion is the first byte of a stored Raft state:
//
//	| version u8 | term uvarint | vote uvarint | commit uvarint |
const raftStateVersion = 1

func encodeRaftState(s pb.State) []byte {
	b := []byte{raftStateVersion}
	for _, v := range [...]uint64{s.Term, s.Vote, s.Commit} {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func decodeRaftState(b []byte) (pb.State, error) {
	d := newDecoder(b)
	if v := d.Uint8(); !d.Failed() && v != raftStateVersion {
		return pb.State{}, fmt.Errorf("stored Raft state has format version %d, written by a newer version", v)
	}
	s := pb.State{Term: d.Uvarint(), Vote: d.Uvarint(), Commit: d.Uvarint()}
	return s, d.Finish()
}
