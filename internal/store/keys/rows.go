package keys

import (
	"encoding/binary"

	"github.com/leatlog/leat/internal/base"
)

// Row key types. The partition prefix of KindRows alone is the key of the row state; in all
// other keys one of these bytes comes next.
const (
	RowCommitted byte = 1 // followed by the record key: a committed row
	RowOpen      byte = 2 // followed by a producer id and the record key: a pending row of an open transaction
	RowReads     byte = 3 // followed by a producer id: the read set of an open transaction in a replicated partition
)

// AppendRow appends the key of a committed row to b.
func AppendRow(b []byte, p base.PartitionID, key []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, KindRows), uint64(p))
	return append(append(b, RowCommitted), key...)
}

// AppendOpenRow appends the key of a pending row of an open transaction to b.
func AppendOpenRow(b []byte, p base.PartitionID, producer int64, key []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, KindRows), uint64(p))
	b = binary.BigEndian.AppendUint64(append(b, RowOpen), uint64(producer))
	return append(b, key...)
}

// AppendRowReads appends the key of an open transaction's read set to b.
func AppendRowReads(b []byte, p base.PartitionID, producer int64) []byte {
	b = binary.BigEndian.AppendUint64(append(b, KindRows), uint64(p))
	return binary.BigEndian.AppendUint64(append(b, RowReads), uint64(producer))
}

// Row key lengths.
const (
	RowLen     = PartitionLen + 1 // excluding the record key
	OpenRowLen = RowLen + 8       // excluding the record key
)

// IsRow reports whether a key of KindRows is that of a committed row.
func IsRow(key []byte) bool { return key[PartitionLen] == RowCommitted }
