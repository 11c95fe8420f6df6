package produce

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// UpdateBytesMax limits the total size of the records in an Update.
const UpdateBytesMax = 4 << 20

// Updates holds the state that all transactions of a Log share.
type Updates struct {
	Host    Host
	Clock   base.Clock
	Metrics *Metrics

	compressors sync.Pool // of *recordbatch.Compressor, which is expensive to create
}

// Update buffers the records of a transaction, which are stored atomically. It is not safe for
// concurrent use.
type Update struct {
	*Updates
	// View returns a snapshot of the tables, which must be closed.
	View func() (engine.Rows, error)
	// BeforeReads, if not nil, is called before the first row is read.
	BeforeReads func() error
	// Behind is the transaction that commits just before this one, or nil. Its writes are visible
	// to this transaction, which therefore need not wait for that commit. Behind must not be
	// modified until this transaction has been added to its Batches.
	Behind *Update
	// InTurn is set if the transaction need not wait for others' turns; see package turn.
	InTurn bool

	topics  map[string]*target
	parts   map[engine.Partition]*part
	records []placed
	skip    int    // number of records that StoreUntil has stored
	bytes   int    // lower bound on the size of the records
	memory  []byte // arena for the records' bytes; data added before it grew remains in its old arrays
	rows    touchedRows
	puts    putIndex
	resume  map[scanStart][]byte // see rowsWithWrites
	reads   reads
	nested  map[nestedRow]string // see NoteNested
	stored  *Batches             // the batches that hold the records
	asOf    uint64               // engine.Rows.AsOf before the commit, or 0 if there was no view
}

// part is an Update's state for one partition.
type part struct {
	topic   *Topic
	state   *State
	number  int32
	to      engine.Partition
	records int
	bytes   int   // upper bound on the size of the records, in any batch
	exact   int   // size of the records in a batch of their own
	firstMs int64 // timestamp of the first record
}

// placed is a record that has been assigned to a partition.
type placed struct {
	Record
	ms    int64
	size  int // upper bound
	exact int // in a batch of only its part's records
	part  *part
	nth   int // index among the records of its part, and after Batches.Add in its batch
	// row is the index of the row that the record writes, or -1. before is that row's previous
	// touchedRow.newest.
	row, before int32
	expires     bool // the record is the tombstone of an expired row
}

// New returns an empty Update.
func (s *Updates) New() *Update {
	return &Update{Updates: s, topics: make(map[string]*target), parts: make(map[engine.Partition]*part)}
}

// Len returns the number of records.
func (u *Update) Len() int { return len(u.records) }

// Add adds a copy of a record. It may auto-create the topic.
func (u *Update) Add(ctx context.Context, r *Record) error { return u.AddTo(ctx, r, -1) }

// target returns the current state of a topic, which it may auto-create.
func (u *Update) target(ctx context.Context, name string) (*target, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	t := u.topics[name]
	if t.gone() {
		topic, err := u.Host.Topic(ctx, name)
		if err != nil {
			delete(u.topics, name)
			return nil, err
		}
		t = newTarget(topic)
		u.topics[name] = t
	}
	return t, t.refresh()
}

// AddTo is like Add, for a given partition. If number is -1, the key selects the partition.
func (u *Update) AddTo(ctx context.Context, r *Record, number int32) error {
	t, err := u.target(ctx, r.Topic)
	if err != nil {
		return err
	}
	size := recordbatch.RecordSizeMax(r.Key, r.Value, r.Headers)
	ms, err := t.state.admit(r, size+recordbatch.HeaderSize, u.Clock.Now())
	if err != nil {
		return err
	}
	if number < 0 {
		number = recordbatch.KeyPartition(r.Key, int32(len(t.accs)))
	}
	if number < 0 {
		number = t.nextSticky(size)
	}
	if int(number) >= len(t.state.Parts) {
		return engine.NoPartition(r.Topic, len(t.state.Parts), number)
	}
	p := u.parts[t.state.Parts[number]]
	if p == nil {
		p = &part{topic: t.topic, state: t.state, number: number, to: t.state.Parts[number], firstMs: ms}
	}
	// The check is exact, so that the records accepted so far can always commit.
	exact := recordbatch.RecordSize(p.records, ms-p.firstMs, r.Key, r.Value, r.Headers)
	if bytes := recordbatch.HeaderSize + p.exact + exact; bytes > p.state.MaxMessageBytes {
		if p.records == 0 {
			return p.state.tooLarge(r, bytes)
		}
		return p.tooLarge(bytes)
	}
	if bytes := u.bytes + size - recordSizeSlack; bytes > UpdateBytesMax {
		return &TxTooLargeError{Bytes: bytes, Limit: UpdateBytesMax}
	}
	u.parts[p.to] = p
	u.records = append(u.records, placed{Record: u.copy(r), ms: ms, size: size, exact: exact, part: p, nth: p.records, row: -1})
	if t.state.Table {
		u.noteNewest()
	}
	p.records++
	p.bytes += size
	p.exact += exact
	u.bytes += size - recordSizeSlack
	return nil
}

func (p *part) tooLarge(bytes int) error {
	return &TxTooLargeError{Topic: p.topic.Name, Partition: p.number, Bytes: bytes, Limit: p.state.MaxMessageBytes}
}

// copy returns a deep copy of a record.
func (u *Update) copy(r *Record) Record {
	out := Record{Topic: r.Topic, Key: u.copyBytes(r.Key), Value: u.copyBytes(r.Value), Headers: slices.Clone(r.Headers)}
	for i := range out.Headers {
		out.Headers[i].Value = u.copyBytes(out.Headers[i].Value)
	}
	return out
}

func (u *Update) copyBytes(b []byte) []byte {
	if len(b) == 0 {
		return b // preserve the difference between nil and empty
	}
	from := len(u.memory)
	u.memory = append(u.memory, b...)
	return u.memory[from:len(u.memory):len(u.memory)]
}

// Undo drops the records from index n on.
func (u *Update) Undo(n int) {
	if n < u.puts.records {
		u.puts, u.resume = putIndex{}, nil
	}
	for i := len(u.records) - 1; i >= n; i-- {
		r := &u.records[i]
		if r.row >= 0 {
			u.rows.list[r.row].newest = r.before
		}
		u.bytes -= r.size - recordSizeSlack
		r.part.bytes -= r.size
		r.part.exact -= r.exact
		if r.part.records--; r.part.records == 0 {
			delete(u.parts, r.part.to)
		}
	}
	clear(u.records[n:])
	u.records = u.records[:n]
}

// Reset clears the records and the read set. EndReads must have been called.
func (u *Update) Reset() {
	clear(u.records)
	clear(u.parts)
	u.records, u.bytes, u.memory = u.records[:0], 0, u.memory[:0]
	u.rows.reset()
	u.puts, u.resume = putIndex{}, nil
	clear(u.nested)
	u.Behind, u.stored, u.asOf, u.skip = nil, nil, 0, 0
}

// Batches holds the data of one commit: one batch per partition.
type Batches struct {
	*Updates
	all     []*building // in creation order
	by      map[engine.Partition]*building
	seen    engine.Seen
	changed bool      // a row in seen is known to have changed
	since   time.Time // when the first record was added
	expired int64     // number of tombstones of expired rows
}

// building is a batch under construction.
type building struct {
	*part
	recordbatch.Builder
	at         base.Offset // base offset, once stored
	appendTime int64       // in ms, once stored with log append time
}

// Batches returns an empty Batches.
func (s *Updates) Batches() *Batches {
	return &Batches{Updates: s, by: make(map[engine.Partition]*building)}
}

// Bytes returns the uncompressed size of the batches.
func (b *Batches) Bytes() (n int) {
	for _, x := range b.all {
		n += x.Size()
	}
	return n
}

// Fits reports whether the records of u are certain to fit in the batches.
func (b *Batches) Fits(u *Update) bool {
	for to, p := range u.parts {
		size := recordbatch.HeaderSize
		if x := b.by[to]; x != nil {
			size = x.Size()
		}
		if size+p.bytes > p.state.MaxMessageBytes {
			return false
		}
	}
	return true
}

// Add copies the records and the read set of u. Unless b is empty or Fits returned true, it may fail
// with a *TxTooLargeError, after which b is unusable.
func (b *Batches) Add(u *Update) error {
	if len(b.all) == 0 {
		b.since = u.Clock.Now()
	}
	for i := u.skip; i < len(u.records); i++ {
		r := &u.records[i]
		if r.expires {
			b.expired++
		}
		x := b.by[r.part.to]
		if x == nil {
			own := *r.part
			x = &building{part: &own}
			x.Reset(make([]byte, 0, recordbatch.HeaderSize+own.bytes))
			b.all, b.by[own.to] = append(b.all, x), x
		}
		r.nth = x.Len()
		if err := x.Append(r.ms, r.Key, r.Value, r.Headers); err != nil {
			return err
		}
		if x.Size() > x.state.MaxMessageBytes {
			return x.tooLarge(x.Size())
		}
	}
	u.stored = b
	b.seen, b.changed = u.appendReadSet(b.seen), b.changed || u.reads.changed
	return nil
}

// Store stores the batches by calling commit, which must not retain the slice. It returns
// store.ErrRowChanged if the read set has changed.
func (b *Batches) Store(commit func([]*engine.Append, engine.Seen) error) error {
	if b.changed { // validation would accept a row that was inserted and deleted again
		return store.ErrRowChanged
	}
	list, err := b.seal()
	if err != nil {
		return err
	}
	if err := commit(list, b.seen); err != nil {
		if errors.Is(err, store.ErrRowChanged) {
			return err // the transaction will be retried
		}
		for _, a := range list {
			b.Metrics.FailedRecords.Add(int64(a.Header.NumRecords))
		}
		return err
	}
	b.Metrics.ExpiredRows.Add(b.expired)
	took := b.Clock.Now().Sub(b.since)
	for i, a := range list {
		b.all[i].at, b.all[i].appendTime = a.BaseOffset, a.Header.MaxTimestamp
		b.Metrics.acknowledged(len(a.Batch), took)
	}
	return nil
}

// seal finishes the batches.
func (b *Batches) seal() ([]*engine.Append, error) {
	c, ok := b.compressors.Get().(*recordbatch.Compressor)
	if !ok {
		c = new(recordbatch.Compressor)
	}
	defer b.compressors.Put(c)
	list := make([]*engine.Append, len(b.all))
	for i, x := range b.all {
		codec, level := x.state.compression(recordbatch.None, 0)
		buf, err := x.Finish(recordbatch.FinishOptions{Codec: codec, Level: level, Compressor: c, ProducerID: recordbatch.NoProducerID})
		if err != nil {
			return nil, err
		}
		a, err := x.state.toAppend(buf, x.to, b.Clock)
		if err != nil {
			return nil, err
		}
		a.AcksAll = true
		list[i] = &a
	}
	return list, nil
}
