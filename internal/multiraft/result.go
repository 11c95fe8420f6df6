package multiraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// A command's result passes from the state machine to the proposer on the same node, and is never
// stored. Its Value is an offset. Its Data is empty on success, and otherwise starts with one of
// these codes.
const (
	resultDuplicate        = 1
	resultSequence         = 2
	resultUnknownPartition = 3
	resultPartitionExists  = 4
	resultInvalidRecord    = 5
	resultOutOfRange       = 6
	resultFenced           = 7
	resultTransaction      = 8
	resultRowChanged       = 9
	resultNoRows           = 10
	resultTooLarge         = 11
	resultStale            = 12
)

// errFenced is the result of an append or a step with a fenced leader epoch.
var errFenced = errors.New("leader epoch fenced by a newer leader")

// Codes for the Rule of a storetype.SequenceError.
const (
	ruleOutOfOrder   = 1
	ruleInvalidEpoch = 2
)

// transactionRules lists the possible Rules of a storetype.TransactionError.
var transactionRules = [...]error{storetype.ErrInvalidTransactionState, storetype.ErrTransactionEnded, storetype.ErrCoordinatorFenced}

func encodeTransactionError(e *storetype.TransactionError) []byte {
	b := []byte{resultTransaction, byte(slices.Index(transactionRules[:], e.Rule))}
	b = binary.BigEndian.AppendUint64(b, uint64(e.Partition))
	b = binary.BigEndian.AppendUint64(b, uint64(e.ProducerID))
	b = binary.BigEndian.AppendUint16(b, uint16(e.Epoch))
	b = binary.BigEndian.AppendUint64(b, uint64(e.First))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Ended))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Expected))
	return binary.BigEndian.AppendUint32(b, uint32(e.CoordinatorEpoch))
}

func decodeTransactionError(d *binfmt.Decoder) error {
	rule := int(d.Uint8())
	e := &storetype.TransactionError{
		Partition:        base.PartitionID(d.Uint64()),
		ProducerID:       int64(d.Uint64()),
		Epoch:            int16(d.Uint16()),
		First:            base.Offset(d.Uint64()),
		Ended:            base.Offset(d.Uint64()),
		Expected:         base.Offset(d.Uint64()),
		CoordinatorEpoch: int32(d.Uint32()),
	}
	if err := d.Finish(); err != nil {
		return err
	}
	if rule >= len(transactionRules) {
		return fmt.Errorf("replication: transaction rejected by unknown rule %d", rule)
	}
	e.Rule = transactionRules[rule]
	return e
}

// encodeResult encodes the result of a command. ok is false if err is a failure rather than a
// rejection of the command.
func encodeResult(at base.Offset, duplicate bool, err error) (r statemachine.Result, ok bool) {
	r.Value = uint64(at)
	if err == nil { // before the targets of errors.As are allocated
		if duplicate {
			r.Data = []byte{resultDuplicate}
		}
		return r, true
	}
	var sequence *storetype.SequenceError
	var transaction *storetype.TransactionError
	var outside *storetype.OffsetOutOfRangeError
	switch {
	case errors.As(err, &sequence):
		rule := byte(ruleOutOfOrder)
		if errors.Is(sequence.Rule, storetype.ErrInvalidProducerEpoch) {
			rule = ruleInvalidEpoch
		}
		b := []byte{resultSequence, rule}
		b = binary.BigEndian.AppendUint64(b, uint64(sequence.Partition))
		b = binary.BigEndian.AppendUint64(b, uint64(sequence.ProducerID))
		b = binary.BigEndian.AppendUint16(b, uint16(sequence.Epoch))
		b = binary.BigEndian.AppendUint32(b, uint32(sequence.Sequence))
		b = binary.BigEndian.AppendUint16(b, uint16(sequence.ExpectedEpoch))
		r.Data = binary.BigEndian.AppendUint32(b, uint32(sequence.ExpectedNext))
	case errors.As(err, &transaction):
		r.Data = encodeTransactionError(transaction)
	case errors.As(err, &outside):
		b := []byte{resultOutOfRange}
		b = binary.BigEndian.AppendUint64(b, uint64(outside.Partition))
		b = binary.BigEndian.AppendUint64(b, uint64(outside.Offset))
		b = binary.BigEndian.AppendUint64(b, uint64(outside.LogStart))
		r.Data = binary.BigEndian.AppendUint64(b, uint64(outside.HighWatermark))
	case errors.Is(err, errFenced):
		r.Data = []byte{resultFenced}
	case errors.Is(err, store.ErrUnknownPartition):
		r.Data = []byte{resultUnknownPartition}
	case errors.Is(err, store.ErrPartitionExists):
		r.Data = []byte{resultPartitionExists}
	case errors.Is(err, storetype.ErrRowChanged):
		r.Data = []byte{resultRowChanged}
	case errors.Is(err, queue.ErrStale):
		r.Data = []byte{resultStale}
	case errors.Is(err, storetype.ErrNoRows):
		r.Data = []byte{resultNoRows}
	case errors.Is(err, recordbatch.ErrTooLarge):
		r.Data = append([]byte{resultTooLarge}, err.Error()...)
	case errors.Is(err, recordbatch.ErrInvalidRecord), errors.Is(err, ErrBadFrame):
		r.Data = append([]byte{resultInvalidRecord}, err.Error()...)
	default:
		return r, false
	}
	return r, true
}

// decodeResult is the inverse of encodeResult.
func decodeResult(r statemachine.Result) (at base.Offset, duplicate bool, err error) {
	at = base.Offset(r.Value)
	if len(r.Data) == 0 {
		return at, false, nil
	}
	d := newDecoder(r.Data)
	switch code := d.Uint8(); code {
	case resultDuplicate:
		return at, true, nil
	case resultSequence:
		rule := storetype.ErrOutOfOrderSequence
		if d.Uint8() == ruleInvalidEpoch {
			rule = storetype.ErrInvalidProducerEpoch
		}
		e := &storetype.SequenceError{
			Partition:     base.PartitionID(d.Uint64()),
			ProducerID:    int64(d.Uint64()),
			Epoch:         int16(d.Uint16()),
			Sequence:      int32(d.Uint32()),
			ExpectedEpoch: int16(d.Uint16()),
			ExpectedNext:  int32(d.Uint32()),
			Rule:          rule,
		}
		if err := d.Finish(); err != nil {
			return 0, false, err
		}
		return 0, false, e
	case resultTransaction:
		return 0, false, decodeTransactionError(&d)
	case resultOutOfRange:
		e := &storetype.OffsetOutOfRangeError{
			Partition:     base.PartitionID(d.Uint64()),
			Offset:        base.Offset(d.Uint64()),
			LogStart:      base.Offset(d.Uint64()),
			HighWatermark: base.Offset(d.Uint64()),
		}
		if err := d.Finish(); err != nil {
			return 0, false, err
		}
		return 0, false, e
	case resultFenced:
		return 0, false, errFenced
	case resultUnknownPartition:
		return 0, false, store.ErrUnknownPartition
	case resultPartitionExists:
		return 0, false, store.ErrPartitionExists
	case resultRowChanged:
		return 0, false, storetype.ErrRowChanged
	case resultStale:
		return 0, false, queue.ErrStale
	case resultNoRows:
		return 0, false, storetype.ErrNoRows
	case resultTooLarge:
		return 0, false, fmt.Errorf("%w%s", recordbatch.ErrTooLarge, strings.TrimPrefix(string(d.Rest()), recordbatch.ErrTooLarge.Error()))
	case resultInvalidRecord:
		return 0, false, fmt.Errorf("%w: %s", recordbatch.ErrInvalidRecord, d.Rest())
	default:
		return 0, false, fmt.Errorf("replication: unknown result code %d", code)
	}
}
