package raftmeta

// A Result is the outcome of a command. Every node computes the same Result.
type Result struct {
	Code    Code
	Message string // the reason for a rejection

	// Index is the Raft index of the command. An Image at this index or later reflects the change.
	Index RaftIndex
	// Epoch is the broker epoch assigned by RegisterBroker.
	Epoch RaftIndex
	// FirstProducerID is the start of the block of ProducerIDBlock IDs allocated by
	// AllocateProducerIDs.
	FirstProducerID int64
	// FirstPartition and FirstShard are the first of the consecutive IDs of the partitions and
	// shards that were created, or 0 if there are none.
	FirstPartition PartitionID
	FirstShard     ShardID
}

// ProducerIDBlock is the number of producer IDs that AllocateProducerIDs allocates, and that a
// standalone Log reserves, at a time.
const ProducerIDBlock = 1000

// Err returns an *Error if the command was rejected, and nil otherwise.
func (r Result) Err() error {
	if r.Code == OK {
		return nil
	}
	return &Error{Code: r.Code, Message: r.Message}
}

const resultVersion = 1

// Encode encodes the result. See the package documentation for the format.
func (r Result) Encode() []byte {
	var e encoder
	e.byte(resultVersion)
	e.byte(byte(r.Code))
	e.string(r.Message)
	e.uvarint(uint64(r.Index))
	e.uvarint(uint64(r.Epoch))
	e.varint(r.FirstProducerID)
	e.uvarint(uint64(r.FirstPartition))
	e.uvarint(uint64(r.FirstShard))
	return e
}

// DecodeResult decodes the output of Encode. For any other input, it returns an *Error with code
// Malformed or Unsupported.
func DecodeResult(b []byte) (Result, error) {
	d := newDecoder(b)
	if v := d.byte(); !d.Failed() && v != resultVersion {
		return Result{}, reject(Unsupported, "unsupported result version %d", v)
	}
	r := Result{
		Code:            Code(d.byte()),
		Message:         d.string(),
		Index:           takeNumber[RaftIndex](d),
		Epoch:           takeNumber[RaftIndex](d),
		FirstProducerID: d.varint(),
		FirstPartition:  takeNumber[PartitionID](d),
		FirstShard:      takeNumber[ShardID](d),
	}
	if err := d.finish(); err != nil {
		return Result{}, reject(Malformed, "result: %v", err)
	}
	return r, nil
}
