package multiraft

import (
	"encoding/binary"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// A command is the payload of an entry in a data shard's Raft log. All integers are big-endian:
//
//	append:           | kind 1 u8 | version u8 | partition u64 | leader epoch i32 |
//	                  | now i64, milliseconds | the record batch ... |
//	create partition: | kind 2 u8 | version u8 | partition u64 |
//	drop partition:   | kind 3 u8 | version u8 | partition u64 |
//	trim:             | kind 4 u8 | version u8 | partition u64 | new log start offset i64 |
//	barrier:          | kind 5 u8 | version u8 |
//	fence:            | kind 6 u8 | version u8 | leader epoch i32 |
//	transactional     | kind 7 u8 | version u8 | partition u64 | leader epoch i32 |
//	 append:          | now i64, milliseconds | offset of the producer's last marker i64 |
//	                  | flags u8: 1, each transaction has a new epoch | the record batch ... |
//	create table:     | kind 8 u8 | version u8 | partition u64 |
//	append of an      | kind 9 u8 | version u8 | partition u64 | leader epoch i32 |
//	 update that read | now i64, milliseconds | offset of the producer's last marker i64 |
//	 rows:            | flags u8, as for kind 7, and 2: the conditions include the last record |
//	                  | producer id i64 | producer epoch i16 |
//	                  | length of the conditions u32 | the conditions, as storetype.UpdateConditions |
//	                  | the record batch, if any; producer id and epoch are used only without one |
//	share step:      | kind 10 u8 | version u8 | partition u64 | leader epoch i32 |
//	                  | one part from store.EncodeStep ... |
//	one-phase commit: | kind 11 u8 | version u8 | leader epoch i32 | now i64, milliseconds |
//	                  | a storetype.ShardCommit, which ends with its batches ... |
//
// The batches of appends and commits are stored with their partitions, not in the Raft log. splitAppend
// and splitCommit locate them by this layout, also in logs written by earlier releases, so it can never change.
//
// Nodes without transaction support stop at kinds 7 to 9; see Config.Transacts. Nodes without share
// groups stop at kind 10, nodes without conditions on the last record at flag 2, and nodes without one-phase
// commits at kind 11. Timestamps, limits and authorization are handled before a command is proposed. docs/internals/cluster.md explains
// how to add a command.

type commandKind uint8

const (
	kindAppend          commandKind = 1
	kindCreatePartition commandKind = 2
	kindDropPartition   commandKind = 3
	kindTrim            commandKind = 4
	kindBarrier         commandKind = 5
	kindFence           commandKind = 6
	kindTransaction     commandKind = 7
	kindCreateTable     commandKind = 8
	kindUpdate          commandKind = 9
	kindShare           commandKind = 10
	kindCommit          commandKind = 11
)

const (
	commandVersion = 1

	appendHeaderBytes      = 2 + 8 + 4 + 8
	transactionHeaderBytes = appendHeaderBytes + 8 + 1
	updateHeaderBytes      = transactionHeaderBytes + 8 + 2 + 4 // excluding the conditions
	commitHeaderBytes      = 2 + 4 + 8

	flagNewEpoch = 1 << 0
	// flagLastRecord stops earlier versions, which would reject the conditions as malformed and diverge.
	flagLastRecord = 1 << 1
)

// command is a decoded command.
type command struct {
	kind      commandKind
	partition base.PartitionID
	epoch     base.LeaderEpoch
	nowMillis int64
	offset    base.Offset
	ended     base.Offset // ended and newEpoch are set for transactional appends
	newEpoch  bool
	batch     []byte // aliases the decoded buffer

	// Set for kindUpdate:
	producer      int64
	producerEpoch int16
	lastRecord    bool
	conditions    []byte // aliases the decoded buffer

	step []byte // set for kindShare; aliases the decoded buffer

	// A kindCommit is encoded from commit, and decoded to encodedCommit, which aliases the buffer.
	commit        *storetype.ShardCommit
	encodedCommit []byte
}

// appendTo appends the encoded command to b.
func (c *command) appendTo(b []byte) []byte {
	b = append(b, byte(c.kind), commandVersion)
	switch c.kind {
	case kindBarrier:
		return b
	case kindFence:
		return binary.BigEndian.AppendUint32(b, uint32(c.epoch))
	case kindCommit:
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(c.epoch)), uint64(c.nowMillis))
		if c.commit != nil {
			return c.commit.AppendTo(b)
		}
		return append(b, c.encodedCommit...)
	}
	b = binary.BigEndian.AppendUint64(b, uint64(c.partition))
	switch c.kind {
	case kindAppend, kindTransaction, kindUpdate:
		b = binary.BigEndian.AppendUint32(b, uint32(c.epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(c.nowMillis))
		if c.kind != kindAppend {
			flags := byte(0)
			if c.newEpoch {
				flags = flagNewEpoch
			}
			if c.lastRecord {
				flags |= flagLastRecord
			}
			b = append(binary.BigEndian.AppendUint64(b, uint64(c.ended)), flags)
		}
		if c.kind == kindUpdate {
			b = binary.BigEndian.AppendUint64(b, uint64(c.producer))
			b = binary.BigEndian.AppendUint16(b, uint16(c.producerEpoch))
			b = binary.BigEndian.AppendUint32(b, uint32(len(c.conditions)))
			b = append(b, c.conditions...)
		}
		b = append(b, c.batch...)
	case kindTrim:
		b = binary.BigEndian.AppendUint64(b, uint64(c.offset))
	case kindShare:
		b = append(binary.BigEndian.AppendUint32(b, uint32(c.epoch)), c.step...)
	}
	return b
}

// splitAppend returns the partition and the batch of an encoded append. The batch aliases b, and is
// nil for any other command.
func splitAppend(b []byte) (partition base.PartitionID, batch []byte) {
	if len(b) <= appendHeaderBytes || b[1] != commandVersion {
		return 0, nil
	}
	header := appendHeaderBytes
	switch commandKind(b[0]) {
	case kindAppend:
	case kindTransaction:
		header = transactionHeaderBytes
	case kindUpdate:
		if len(b) < updateHeaderBytes {
			return 0, nil
		}
		conditions := binary.BigEndian.Uint32(b[updateHeaderBytes-4:])
		if uint64(conditions) > uint64(len(b)-updateHeaderBytes) {
			return 0, nil
		}
		header = updateHeaderBytes + int(conditions)
	default:
		return 0, nil
	}
	if len(b) <= header {
		return 0, nil
	}
	return base.PartitionID(binary.BigEndian.Uint64(b[2:])), b[header:]
}

// splitCommit returns the batches with which an encoded commit ends, or nil for any other command.
func splitCommit(b []byte) []store.PayloadPart {
	if len(b) < commitHeaderBytes || commandKind(b[0]) != kindCommit || b[1] != commandVersion {
		return nil
	}
	return store.CommitPayloads(b[commitHeaderBytes:])
}

// decodeCommand decodes a command. It returns ErrUnknownCommand for a command of a newer version.
func decodeCommand(b []byte) (command, error) {
	d := newDecoder(b)
	c := command{kind: commandKind(d.Uint8())}
	v := d.Uint8()
	if d.Failed() {
		return c, d.Err()
	}
	if v != commandVersion || c.kind < kindAppend || c.kind > kindCommit {
		return c, fmt.Errorf("%w: kind %d, version %d", ErrUnknownCommand, c.kind, v)
	}
	if c.kind < kindBarrier || c.kind >= kindTransaction && c.kind != kindCommit {
		c.partition = base.PartitionID(d.Uint64())
	}
	switch c.kind {
	case kindFence:
		c.epoch = base.LeaderEpoch(d.Uint32())
	case kindAppend, kindTransaction, kindUpdate:
		c.epoch = base.LeaderEpoch(d.Uint32())
		c.nowMillis = int64(d.Uint64())
		if c.kind != kindAppend {
			c.ended = base.Offset(d.Uint64())
			flags := d.Uint8()
			c.newEpoch, c.lastRecord = flags&flagNewEpoch != 0, flags&flagLastRecord != 0
			if !d.Failed() && (flags&^(flagNewEpoch|flagLastRecord) != 0 || c.lastRecord && c.kind != kindUpdate) {
				return c, fmt.Errorf("%w: kind %d, flags %#x", ErrUnknownCommand, c.kind, flags)
			}
		}
		if c.kind == kindUpdate {
			c.producer, c.producerEpoch = int64(d.Uint64()), int16(d.Uint16())
			c.conditions = d.Take(int(d.Uint32()))
		}
		c.batch = d.Rest()
	case kindTrim:
		c.offset = base.Offset(d.Uint64())
	case kindShare:
		c.epoch = base.LeaderEpoch(d.Uint32())
		c.step = d.Rest()
	case kindCommit:
		c.epoch, c.nowMillis, c.encodedCommit = base.LeaderEpoch(d.Uint32()), int64(d.Uint64()), d.Rest()
	}
	return c, d.Finish()
}
