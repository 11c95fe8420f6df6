package aggregate

import (
	"bytes"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table"
	rowexpiry "github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/tx/process"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// ErrDeleteRow is the result of a fold that deletes its row.
var ErrDeleteRow = errors.New("leat: delete the row")

// Functions are the program's functions and codecs. E is a decoded record. All of them may panic.
type Functions[E, K, V any] struct {
	// Decode may be called concurrently. Its error names the record, which is left out if Skip accepts that error.
	Decode      func(*engine.Record) (E, error)
	Skip        func(error) bool
	Rows        func(E) []K
	Fold        func(K, *V, E) error
	Expires     func(K) time.Time // may be nil
	EncodeKey   func(K) ([]byte, error)
	EncodeValue func(V) ([]byte, error)
	DecodeValue func([]byte) (V, error)
}

// Folder is a *Functions without its types.
type Folder interface {
	newBatch(*expiry) batch
	// foldAlone returns a checksum of the rows that a record would give by itself, or 0 if the functions fail for it.
	foldAlone(*engine.Record) uint32
	// rowType returns a checksum of the zero row.
	rowType() uint32
}

// batch has the rows that the next commit changes. After an error it must be discarded.
type batch interface {
	// decodeAhead decodes the records that add is about to get, on two cores.
	decodeAhead([]engine.Record)
	// add folds a record into the rows that have been read, and keeps it for the others. It returns false if it is left out.
	add(*engine.Record) (counted bool, _ error)
	size() (rows, unread, waitingBytes int)
	// unreadKeys returns the keys of the rows that load needs, in the same order.
	unreadKeys() [][]byte
	load([]engine.Record) error
	// records returns the changed rows. All must have been loaded.
	records(topic string) ([]engine.Record, aggregatestate.Written, error)
	// blameLast returns an error as that of the last record.
	blameLast(error) error
}

type typedBatch[E, K, V any] struct {
	*Functions[E, K, V]
	expiry       *expiry
	rows         map[string]*row[K, V]
	loaded       []*row[K, V] // in runs that are sorted by key
	unread       []*row[K, V]
	waiting      []waitingFold[E, K, V]
	waitingBytes int
	last         origin
	decoded      []decoded[E] // by decodeAhead; add takes them from next on
	next         int
}

// decoded is a record in its decoded form. It is zero if decoding has failed.
type decoded[E any] struct {
	from  origin
	value E
}

// origin identifies a record.
type origin struct {
	topic     string
	partition int32
	offset    base.Offset
}

type row[K, V any] struct {
	encoded  []byte
	key      K
	value    V
	deadline int64
	state    rowState
	stored   bool   // the table has the row
	last     origin // the latest record for the row
}

type rowState int8

const (
	rowUnread rowState = iota
	rowLive
	rowDeleted // by the fold
	rowExpired
)

type waitingFold[E, K, V any] struct {
	row    *row[K, V]
	record *E
	origin
}

func (f *Functions[E, K, V]) newBatch(x *expiry) batch {
	return &typedBatch[E, K, V]{Functions: f, expiry: x, rows: make(map[string]*row[K, V])}
}

func originOf(r *engine.Record) origin { return origin{r.Topic, r.Partition, r.Offset} }

func (o origin) fail(err error) error {
	return &recordError{o.partition, o.offset, &process.ProcessError{Topic: o.topic, Partition: o.partition, Offset: o.offset, Err: err}}
}

// blamePanic makes a panic the error of a record. It must be deferred.
func blamePanic(o *origin, err *error) {
	if v := recover(); v != nil {
		*err = o.fail(&goroutine.PanicError{Callback: "OpenAggregate", Value: v, Stack: debug.Stack()})
	}
}

func (b *typedBatch[E, K, V]) decodeAhead(run []engine.Record) {
	b.decoded, b.next = append(b.decoded[:0], make([]decoded[E], len(run))...), 0
	fanout.Each(2, func(half int) {
		defer func() { _ = recover() }() // add meets any failure again, and reports it
		for i := half * len(run) / 2; i < (half+1)*len(run)/2; i++ {
			if e, err := b.Decode(&run[i]); err == nil {
				b.decoded[i] = decoded[E]{originOf(&run[i]), e}
			}
		}
	})
}

func (b *typedBatch[E, K, V]) decode(r *engine.Record) (E, error) {
	if b.next++; b.next <= len(b.decoded) && b.decoded[b.next-1].from == originOf(r) {
		return b.decoded[b.next-1].value, nil
	}
	return b.Decode(r)
}

func (b *typedBatch[E, K, V]) add(r *engine.Record) (counted bool, err error) {
	b.last = originOf(r)
	defer blamePanic(&b.last, &err)
	e, err := b.decode(r)
	if err != nil && b.Skip(err) {
		return false, nil
	} else if err != nil {
		return false, &recordError{r.Partition, r.Offset, fmt.Errorf("%w; to leave out such records, use AggregateConfig.Skip", err)}
	}
	var kept *E
	for _, key := range b.Rows(e) {
		row, err := b.rowOf(key)
		if err != nil {
			return false, b.last.fail(fmt.Errorf("encoding a key: %w", err))
		}
		if row.last == b.last { // a key that is returned twice counts once
			continue
		}
		row.last = b.last
		if row.state != rowUnread {
			if err := b.fold(row, &e); err != nil {
				return false, b.last.fail(err)
			}
			continue
		}
		if kept == nil {
			kept, b.waitingBytes = new(e), b.waitingBytes+len(r.Key)+len(r.Value)+256
		}
		b.waiting = append(b.waiting, waitingFold[E, K, V]{row, kept, b.last})
	}
	return true, nil
}

func (b *typedBatch[E, K, V]) rowOf(key K) (*row[K, V], error) {
	encoded, err := b.EncodeKey(key)
	if r := b.rows[string(encoded)]; r != nil || err != nil {
		return r, err
	}
	r := &row[K, V]{encoded: append([]byte{}, encoded...), key: key, deadline: rowexpiry.Never}
	if b.Expires != nil {
		if t := b.Expires(key); !t.IsZero() {
			r.deadline = base.UnixMillis(t)
		}
	}
	b.rows[string(encoded)] = r
	if b.expiry.hasPassed(r.deadline) {
		r.state = rowExpired
	} else {
		b.unread = append(b.unread, r)
	}
	return r, nil
}

func (b *typedBatch[E, K, V]) fold(r *row[K, V], e *E) error {
	if r.state == rowExpired {
		return nil
	}
	err := b.Fold(r.key, &r.value, *e)
	r.state = rowLive
	if err != nil && errors.Is(err, ErrDeleteRow) {
		r.state, r.value, err = rowDeleted, *new(V), nil
	}
	return err
}

func (b *typedBatch[E, K, V]) size() (rows, unread, waitingBytes int) {
	return len(b.rows), len(b.unread), b.waitingBytes
}

func (b *typedBatch[E, K, V]) unreadKeys() [][]byte {
	slices.SortFunc(b.unread, func(x, y *row[K, V]) int { return bytes.Compare(x.encoded, y.encoded) }) // neighbors share blocks
	keys := make([][]byte, len(b.unread))
	for i, r := range b.unread {
		keys[i] = r.encoded
	}
	return keys
}

func (b *typedBatch[E, K, V]) load(found []engine.Record) (err error) {
	var current origin
	defer blamePanic(&current, &err)
	for i, r := range b.unread {
		current, r.stored = r.last, found[i].Topic != ""
		counts, err := b.expiry.stillCounts(r.deadline, r.stored)
		if err != nil {
			return err
		}
		if r.state = rowLive; !counts {
			r.state = rowExpired
		} else if r.stored {
			r.value, err = b.DecodeValue(found[i].Value)
		}
		if err != nil {
			return fmt.Errorf("decoding the row at offset %d: %w; raise Version if its type has changed", found[i].Offset, err)
		}
	}
	for _, w := range b.waiting {
		current = w.origin
		if err := b.fold(w.row, w.record); err != nil {
			return current.fail(err)
		}
	}
	clear(b.waiting)
	b.loaded = append(b.loaded, b.unread...)
	b.unread, b.waiting, b.waitingBytes = b.unread[:0], b.waiting[:0], 0
	return nil
}

func (b *typedBatch[E, K, V]) records(topic string) (out []engine.Record, w aggregatestate.Written, err error) {
	var current origin
	defer blamePanic(&current, &err)
	out = make([]engine.Record, 0, len(b.loaded))
	for _, r := range b.loaded {
		current = r.last
		record := engine.Record{Topic: topic, Key: r.encoded}
		if r.state == rowDeleted && r.stored {
			out = append(out, record)
		}
		if r.state != rowLive {
			continue
		}
		value, err := b.EncodeValue(r.value)
		if err != nil {
			return nil, w, current.fail(fmt.Errorf("encoding a row: %w", err))
		}
		record.Value = append([]byte{}, value...)
		if r.deadline != rowexpiry.Never {
			record.Headers, record.Timestamp = []recordbatch.RecordHeader{table.ExpiresAt(r.deadline)}, b.expiry.timestamp(r.deadline)
		}
		out, w.Rows, w.Until = append(out, record), w.Rows+1, max(w.Until, r.deadline)
	}
	return out, w, nil
}

func (b *typedBatch[E, K, V]) blameLast(err error) error { return b.last.fail(err) }
