package aggregate

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table"
	rowexpiry "github.com/leatlog/leat/internal/table/expiry"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/process"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// batch has the rows that the next commit changes. After an error it must be discarded. A *recordError blames the last record
// that was added, which is only certain to be the cause if it is also the first.
type batch interface {
	// decodeAhead decodes the records that add is about to get, on two cores.
	decodeAhead([]engine.Record)
	// add folds a record into the rows that have been read, and keeps it for the others. It returns false if it is left out.
	add(*engine.Record) (counted bool, _ error)
	size() (rows, unread, waitingBytes int)
	// lateRecords returns how many records have come after one of their rows expired.
	lateRecords() int64
	// unreadKeys returns the keys of the rows that load needs, in the same order.
	unreadKeys() [][]byte
	load([]engine.Record) error
	// records returns the changed rows. All must have been loaded.
	records(topic string) ([]engine.Record, aggregatestate.Written, error)
	// tooLarge returns the error for a batch whose records do not fit into a transaction.
	tooLarge() error
}

type typedBatch[E, K, V any] struct {
	*Functions[E, K, V]
	// isolate is set if a row could keep a map, a slice or a pointer of a record. Each row then gets its own copy of the record.
	// Otherwise a later fold of one row would also change the others, but only until the next commit.
	isolate      bool
	expiry       *expiry
	rows         map[string]*row[K, V]
	loaded       []*row[K, V] // in runs that are sorted by key
	unread       []*row[K, V]
	waiting      []waitingFold[E, K, V]
	waitingBytes int
	decoded      []decoded[E] // by decodeAhead; add takes them from next on
	next         int

	last     origin     // of the records that were added
	current  *row[K, V] // the row that an error names; may be nil
	late     int64
	lastLate origin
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
	isolate := canKeep(reflect.TypeFor[V](), reflect.TypeFor[E]())
	return &typedBatch[E, K, V]{Functions: f, isolate: isolate, expiry: x, rows: make(map[string]*row[K, V])}
}

func originOf(r *engine.Record) origin { return origin{r.Topic, r.Partition, r.Offset} }

// fail returns an error as that of the last record and the current row.
func (b *typedBatch[E, K, V]) fail(err error) error {
	if b.current != nil {
		err = fmt.Errorf("row %s: %w", base.QuoteShort(b.keyText(b.current)), err)
	}
	o := b.last
	return &recordError{o.partition, o.offset, &process.ProcessError{Topic: o.topic, Partition: o.partition, Offset: o.offset, Err: err}}
}

func (b *typedBatch[E, K, V]) keyText(r *row[K, V]) string {
	if b.KeyShape.Converts() {
		return b.KeyShape.Format(r.encoded)
	}
	return string(r.encoded)
}

// failOnPanic makes a panic the error of a record. It must be deferred.
func (b *typedBatch[E, K, V]) failOnPanic(err *error) {
	if v := recover(); v != nil {
		*err = b.fail(&goroutine.PanicError{Callback: "OpenAggregate", Value: v, Stack: debug.Stack()})
	}
}

func (b *typedBatch[E, K, V]) decodeAhead(run []engine.Record) {
	b.decoded, b.next = append(b.decoded[:0], make([]decoded[E], len(run))...), 0
	fanout.Each(2, func(half int) {
		defer func() { _ = recover() }() // add meets any failure again, and reports it
		for i := half * len(run) / 2; i < (half+1)*len(run)/2; i++ {
			if e, err := b.decode(&run[i]); err == nil {
				b.decoded[i] = decoded[E]{originOf(&run[i]), e}
			}
		}
	})
}

func (b *typedBatch[E, K, V]) decode(r *engine.Record) (E, error) {
	if b.isolate {
		return b.decodeCopy(r)
	}
	return b.Decode(r)
}

// decodeNext is decode for the next record of the source, which decodeAhead may have decoded.
func (b *typedBatch[E, K, V]) decodeNext(r *engine.Record) (E, error) {
	b.next++
	if b.next <= len(b.decoded) && b.decoded[b.next-1].from == originOf(r) {
		return b.decoded[b.next-1].value, nil
	}
	return b.decode(r)
}

func (b *typedBatch[E, K, V]) add(r *engine.Record) (counted bool, err error) {
	b.last, b.current = originOf(r), nil
	defer b.failOnPanic(&err)
	e, err := b.decodeNext(r)
	if err != nil && b.Skip(err) {
		return false, nil
	} else if err != nil {
		return false, &recordError{r.Partition, r.Offset, fmt.Errorf("%w; to leave out such records, use AggregateConfig.Skip", err)}
	}
	keys := b.Rows(e)
	if b.isolate {
		keys = slices.Clone(keys) // they may be a slice of the record, which the first row gets
	}
	var kept *E
	for i, key := range keys {
		b.current = nil
		row, err := b.rowOf(key)
		if err != nil {
			return false, b.fail(fmt.Errorf("encoding the key %s: %w", base.QuoteShort(fmt.Sprint(key)), err))
		}
		if row.last == b.last { // a key that is returned twice counts once
			continue
		}
		row.last = b.last
		if b.isolate && i > 0 {
			kept = nil
			e, err = b.decode(r)
			if err != nil {
				return false, b.fail(err)
			}
		}
		if row.state != rowUnread {
			if err := b.fold(row, &e, b.last); err != nil {
				return false, err
			}
			continue
		}
		if kept == nil {
			kept = new(e)
			b.waitingBytes += len(r.Key) + len(r.Value) + 256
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

func (b *typedBatch[E, K, V]) fold(r *row[K, V], e *E, from origin) error {
	if r.state == rowExpired {
		if from != b.lastLate { // a record counts once, however many of its rows have expired
			b.late++
		}
		b.lastLate = from
		return nil
	}
	b.current, r.state = r, rowLive
	err := b.Fold(r.key, &r.value, *e)
	if err == nil {
		return nil
	}
	if !errors.Is(err, ErrDeleteRow) {
		return b.fail(err)
	}
	r.state, r.value = rowDeleted, *new(V)
	return nil
}

func (b *typedBatch[E, K, V]) size() (rows, unread, waitingBytes int) {
	return len(b.rows), len(b.unread), b.waitingBytes
}

func (b *typedBatch[E, K, V]) lateRecords() int64 { return b.late }

func (b *typedBatch[E, K, V]) unreadKeys() [][]byte {
	slices.SortFunc(b.unread, func(x, y *row[K, V]) int { return bytes.Compare(x.encoded, y.encoded) }) // neighbors share blocks
	keys := make([][]byte, len(b.unread))
	for i, r := range b.unread {
		keys[i] = r.encoded
	}
	return keys
}

func (b *typedBatch[E, K, V]) load(found []engine.Record) (err error) {
	defer b.failOnPanic(&err)
	for i, r := range b.unread {
		b.current, r.stored, r.state = r, found[i].Topic != "", rowLive
		counts, err := b.expiry.stillCounts(r.deadline, r.stored)
		if err != nil {
			return err
		}
		if !counts {
			r.state = rowExpired
		} else if r.stored {
			r.value, err = b.DecodeValue(found[i].Value)
		}
		if err != nil {
			return b.fail(fmt.Errorf("decoding the stored row: %w; raise Version if its type has changed", err))
		}
	}
	for _, w := range b.waiting {
		if err := b.fold(w.row, w.record, w.origin); err != nil {
			return err
		}
	}
	clear(b.waiting)
	b.loaded = append(b.loaded, b.unread...)
	b.unread, b.waiting, b.waitingBytes = b.unread[:0], b.waiting[:0], 0
	return nil
}

// records leaves the largest row as the current one, for tooLarge.
func (b *typedBatch[E, K, V]) records(topic string) (out []engine.Record, w aggregatestate.Written, err error) {
	defer b.failOnPanic(&err)
	out = make([]engine.Record, 0, len(b.loaded))
	var largest *row[K, V]
	largestBytes := -1
	for _, r := range b.loaded {
		b.current = r
		record := engine.Record{Topic: topic, Key: r.encoded}
		if r.state == rowDeleted && r.stored {
			out = append(out, record)
		}
		if r.state != rowLive {
			continue
		}
		value, err := b.EncodeValue(r.value)
		if err != nil {
			return nil, w, b.fail(fmt.Errorf("encoding the value: %w", err))
		}
		if len(value) > largestBytes {
			largest, largestBytes = r, len(value)
		}
		record.Value = append([]byte{}, value...)
		if r.deadline != rowexpiry.Never {
			record.Headers, record.Timestamp = []recordbatch.RecordHeader{table.ExpiresAt(r.deadline)}, b.expiry.timestamp(r.deadline)
		}
		out = append(out, record)
		w.Rows++
		w.Until = max(w.Until, r.deadline)
	}
	b.current = largest
	return out, w, nil
}

func (b *typedBatch[E, K, V]) tooLarge() error {
	return b.fail(fmt.Errorf("the row is too large: the rows that one record changes may have %d MiB together; keep less in a row, "+
		"or divide it among more keys%.0w", txbuf.BytesMax>>20, produce.ErrRecordTooLarge))
}
