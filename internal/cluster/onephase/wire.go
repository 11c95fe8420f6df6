package onephase

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
)

// request is one attempt to have a commit decided:
//
//	uvarint shard | 1 byte: 1 if resent, else 0 | string: the JSON of extras, or empty | the commit ...
type request struct {
	shard base.ShardID
	// resent is set if a copy of the commit may already be in the log.
	resent bool
	extras
	commit *storetype.ShardCommit
}

// extras is what the leader needs besides the commit. The field names of the types of packages queue and
// coordinator are part of the protocol. Group names need not be UTF-8.
type extras struct {
	Acks    []wireAcks   `json:"acks,omitempty"`
	Offsets *wireOffsets `json:"offsets,omitempty"`
	// AheadMax has storetype.Append.AheadMax for the batches with LogAppendTime.
	AheadMax map[base.PartitionID]int64 `json:"ahead_max,omitempty"`
}

type wireAcks struct {
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
	Group     []byte         `json:"group"`
	Member    queue.Member   `json:"member"`
	List      []queue.Ack    `json:"list"`
}

type wireOffsets struct {
	Group      []byte                     `json:"group"`
	Member     []byte                     `json:"member"`
	InstanceID []byte                     `json:"instance_id,omitempty"`
	Epoch      int32                      `json:"epoch"`
	List       []coordinator.OffsetCommit `json:"list"`
	Sequence   uint64                     `json:"sequence,omitempty"`
}

func (r *request) encode() (b []byte, err error) {
	var more []byte
	if len(r.Acks) > 0 || r.Offsets != nil || len(r.AheadMax) > 0 {
		more, err = json.Marshal(r.extras)
		if err != nil {
			return nil, err
		}
	}
	size := 128 + len(more)
	for _, p := range r.commit.Parts {
		size += 32 + len(p.Batch)
	}
	b = append(binary.AppendUvarint(make([]byte, 0, size), uint64(r.shard)), 0)
	if r.resent {
		b[len(b)-1] = 1
	}
	return r.commit.AppendTo(binfmt.AppendBytes(b, more)), nil
}

var (
	errRequest = errors.New("malformed request for a one-phase commit")
	errReply   = errors.New("malformed response to a one-phase commit")
)

// decodeRequest returns a request whose commit aliases b.
func decodeRequest(b []byte) (r *request, err error) {
	d := binfmt.NewDecoder(b)
	r = &request{shard: base.ShardID(d.Uvarint()), resent: d.UvarintUpTo(1) == 1}
	if more := d.Bytes(); d.Failed() || len(more) > 0 && json.Unmarshal(more, &r.extras) != nil {
		return nil, errRequest
	}
	r.commit, err = store.DecodeShardCommit(d.Rest())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errRequest, err)
	}
	return r, nil
}

// progress is how far a request has come. Its values are part of the protocol.
type progress uint8

const (
	notProposed progress = 0 // this request has not reached the log, and never will
	undecided   progress = 1 // it may have reached the log
	decided     progress = 2 // the response has the commit's receipt
)

// reply is the result of a request:
//
//	1 byte: progress | string: the receipt, or empty | the JSON of wireError, if there is an error ...
type reply struct {
	progress progress
	receipt  store.Receipt
	// err is why the commit was not proposed, is undecided, or was aborted by this request.
	err error
}

// wireError is an error from another node. It keeps its identity if isRejection is true for it.
type wireError struct {
	rpc.Error
	Changed  bool                       `json:"changed,omitempty"`
	Declined bool                       `json:"declined,omitempty"`
	DiskFull *storetype.DiskFullError   `json:"disk_full,omitempty"`
	Invalid  *engine.InvalidRecordError `json:"invalid,omitempty"`
}

// isRejection reports whether a leader's error is about the update. Any other is about the leader, and
// another attempt may avoid it.
func isRejection(err error) bool {
	for _, known := range []error{storetype.ErrRowChanged, ErrDeclined, storetype.ErrDiskFull, storetype.ErrCorrupt, engine.ErrInvalidRecord,
		queue.ErrNotAcquired, queue.ErrHeld, queue.ErrInvalidAck, sharetype.ErrNoState} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}

func (r *reply) encode() []byte {
	var receipt []byte
	if r.progress == decided {
		receipt = r.receipt.AppendTo(nil)
	}
	b := binfmt.AppendBytes([]byte{byte(r.progress)}, receipt)
	if r.err == nil {
		return b
	}
	w := wireError{Error: *rpc.EncodeError(r.err), Changed: errors.Is(r.err, storetype.ErrRowChanged), Declined: errors.Is(r.err, ErrDeclined)}
	w.DiskFull, _ = errors.AsType[*storetype.DiskFullError](r.err)
	w.Invalid, _ = errors.AsType[*engine.InvalidRecordError](r.err)
	text, _ := json.Marshal(w) // cannot fail for strings and integers
	return append(b, text...)
}

func decodeReply(b []byte) (r reply, err error) {
	d := binfmt.NewDecoder(b)
	r.progress = progress(d.UvarintUpTo(uint64(decided)))
	receipt := d.Bytes()
	if r.progress == decided {
		r.receipt, err = store.DecodeReceipt(receipt)
	}
	var w wireError
	switch text := d.Rest(); {
	case d.Failed() || err != nil:
		return reply{}, errReply
	case len(text) == 0 && r.progress == decided:
	case json.Unmarshal(text, &w) != nil:
		return reply{}, errReply
	case w.Changed:
		r.err = storetype.ErrRowChanged
	case w.Declined:
		r.err = ErrDeclined
	case w.DiskFull != nil:
		r.err = w.DiskFull
	case w.Invalid != nil:
		r.err = w.Invalid
	default:
		r.err = w.Decode()
	}
	return r, nil
}
