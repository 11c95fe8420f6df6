package engine

import (
	"iter"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// Rows is a view of the tables. It is one consistent snapshot on a standalone Log, and consistent
// per partition in a cluster. The methods match store.RowView. It is not safe for concurrent use.
type Rows interface {
	Row(p Partition, key []byte) (r storetype.Row, ok bool, err error)
	Rows(p Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error]
	Newest(p Partition) (base.Offset, error)
	// Prefetch announces the next read, and those that may follow it. If next needs a round trip, the others share it.
	// Otherwise Prefetch does not look at them. An error is that of next.
	Prefetch(next Read, following iter.Seq[Read]) error
	// LastRecord returns a partition's last committed record. Only a result that equals expected may
	// be stale; any other includes the writes acknowledged before the view was created.
	LastRecord(p Partition, expected base.Offset) (storetype.LastRecord, error)
	AsOf() uint64
	Durable() error
	Close() error
}

// ValidatedRows is implemented by the Rows of a ReadTx that validates its reads.
type ValidatedRows interface {
	// ReadAll makes every row of the partitions count as read.
	ReadAll(parts []Partition) error
}

// Read describes a call of a method of Rows.
type Read struct {
	Kind ReadKind
	In   Partition
	Keys storetype.KeyRange
	// OnlyFirst tells Prefetch that the caller needs one row of the range.
	OnlyFirst bool
}

// ReadKind selects a method of Rows or ValidatedRows. Dialed Logs send these numbers.
type ReadKind int8

// The kinds of a Read. Only the first three can be prefetched.
const (
	ReadRow ReadKind = iota + 1 // of Keys.From
	ReadRows
	ReadNewest
	ReadLast
	ReadAll
)

// RowRead describes a call of Rows.Row.
func RowRead(p Partition, key []byte) Read {
	return Read{Kind: ReadRow, In: p, Keys: storetype.KeyRange{From: key}}
}

// NewestOffsets returns v.Newest of each partition. The following reads, which may be nil, share its round trip.
func NewestOffsets(v Rows, parts []Partition, following iter.Seq[Read]) ([]base.Offset, error) {
	newest := make([]base.Offset, 0, len(parts))
	rest := func(yield func(Read) bool) {
		for _, p := range parts[len(newest)+1:] {
			if !yield(Read{Kind: ReadNewest, In: p}) {
				return
			}
		}
		if following != nil {
			following(yield)
		}
	}
	for _, p := range parts {
		if err := v.Prefetch(Read{Kind: ReadNewest, In: p}, rest); err != nil {
			return nil, err
		}
		at, err := v.Newest(p)
		if err != nil {
			return nil, err
		}
		newest = append(newest, at)
	}
	return newest, nil
}
