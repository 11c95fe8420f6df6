package txbuf

import (
	"context"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/produce"
)

// BytesMax limits the total size of the records in a Buffer. RecordsMax limits their number, because each takes about 200
// bytes of memory however small it is.
const BytesMax, RecordsMax = 4 << 20, 100_000

// The initial capacities of a Buffer, which suffice for a typical Update.
const arenaBytesMin, recordsMin = 1 << 10, 4

// Factory holds the state that all transactions of a Log share.
type Factory struct {
	Host    produce.Host
	Clock   base.Clock
	Guard   *clockguard.Guard
	Metrics *produce.Metrics

	compressors bufpool.Objects[recordbatch.Compressor] // they are expensive to create
}

// Buffer holds the records of a transaction, which are stored atomically. It is not safe for
// concurrent use.
type Buffer struct {
	*Factory
	// View returns a snapshot of the tables, which must be closed.
	View func() (engine.Rows, error)
	// BeforeReads, if not nil, is called before the first row is read.
	BeforeReads func() error
	// Behind is the transaction that commits just before this one, or nil. Its writes are visible
	// to this transaction, which therefore need not wait for that commit. Behind must not be
	// modified until this transaction has been added to its Batches.
	Behind *Buffer
	// InTurn is set if the transaction need not wait for others' turns; see package turn.
	InTurn bool

	topics  map[string]*produce.Target
	parts   map[engine.Partition]*part
	records []placed
	skip    int    // number of records that StoreUntil has stored
	bytes   int    // lower bound on the size of the records
	memory  []byte // arena for the records' bytes; data added before it grew remains in its old arrays
	rows    touchedRows
	puts    putIndex
	resume  map[scanStart][]byte // see rowsWithWrites
	derived map[any]any          // see Derived
	reads   reads
	nested  map[nestedRow]string // see NoteNested
	stored  *Batches             // the batches that hold the records
	asOf    uint64               // engine.Rows.AsOf before the commit, or 0 if there was no view
}

// part is a Buffer's state for one partition.
type part struct {
	topic   *produce.Topic
	state   *produce.State
	number  int32
	to      engine.Partition
	records int
	bytes   int   // upper bound on the size of the records, in any batch
	exact   int   // size of the records in a batch of their own
	firstMs int64 // timestamp of the first record
}

// placed is a record that has been assigned to a partition.
type placed struct {
	engine.Record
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

// New returns an empty Buffer.
func (s *Factory) New() *Buffer {
	return &Buffer{Factory: s, topics: make(map[string]*produce.Target), parts: make(map[engine.Partition]*part)}
}

// Len returns the number of records.
func (u *Buffer) Len() int { return len(u.records) }

// Add adds a copy of a record. It may auto-create the topic.
func (u *Buffer) Add(ctx context.Context, r *engine.Record) error { return u.AddTo(ctx, r, -1) }

// target returns the current state of a topic, which it may auto-create.
func (u *Buffer) target(ctx context.Context, name string) (*produce.Target, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	t := u.topics[name]
	if t.Gone() {
		topic, err := u.Host.Topic(ctx, name)
		if err != nil {
			delete(u.topics, name)
			return nil, err
		}
		t = produce.NewTarget(topic)
		u.topics[name] = t
	}
	return t, t.Refresh()
}

// AddTo is like Add, for a given partition. If number is -1, the key selects the partition.
func (u *Buffer) AddTo(ctx context.Context, r *engine.Record, number int32) error {
	t, err := u.target(ctx, r.Topic)
	if err != nil {
		return err
	}
	if err := t.State.CheckWritable(r.Topic); err != nil {
		return err
	}
	return u.add(t, r, number)
}

// AddOwn is Add for a topic that only leat writes to. It never adds to a later topic with the same name.
func (u *Buffer) AddOwn(topic *produce.Topic, rs []engine.Record) error {
	t := produce.NewTarget(topic)
	err := t.Refresh()
	u.records = slices.Grow(u.records, len(rs))
	for i := 0; i < len(rs) && err == nil; i++ {
		err = u.add(t, &rs[i], -1)
	}
	return err
}

func (u *Buffer) add(t *produce.Target, r *engine.Record, number int32) error {
	size := recordbatch.RecordSizeMax(r.Key, r.Value, r.Headers)
	ms, err := t.State.Admit(r, size+recordbatch.HeaderSize, t.State.Now(u.Guard, u.Clock.Now()))
	if err != nil {
		return err
	}
	if number < 0 {
		number = recordbatch.KeyPartition(r.Key, int32(len(t.State.Parts)))
	}
	if number < 0 {
		number = t.NextSticky(size)
	}
	if int(number) >= len(t.State.Parts) {
		return engine.NoPartition(r.Topic, len(t.State.Parts), number)
	}
	p := u.parts[t.State.Parts[number]]
	if p == nil {
		p = &part{topic: t.Topic, state: t.State, number: number, to: t.State.Parts[number], firstMs: ms}
	}
	// The check is exact, so that the records accepted so far can always commit.
	exact := recordbatch.RecordSize(p.records, ms-p.firstMs, r.Key, r.Value, r.Headers)
	if bytes := recordbatch.HeaderSize + p.exact + exact; bytes > p.state.MaxMessageBytes {
		if p.records == 0 {
			return p.state.TooLarge(r, bytes)
		}
		return p.tooLarge(bytes)
	}
	if bytes := u.bytes + size - produce.RecordSizeSlack; bytes > BytesMax {
		return &produce.TxTooLargeError{Bytes: bytes, Limit: BytesMax}
	}
	if len(u.records) == RecordsMax {
		return &produce.TxTooLargeError{Bytes: u.bytes, Limit: BytesMax, Records: RecordsMax + 1}
	}
	u.parts[p.to] = p
	if n := len(u.records); n == cap(u.records) { // append grows a large slice in many small steps
		u.records = slices.Grow(u.records, max(n, recordsMin))
	}
	u.records = append(u.records, placed{Record: u.copy(r), ms: ms, size: size, exact: exact, part: p, nth: p.records, row: -1})
	if t.State.Table {
		u.noteNewest()
	}
	p.records++
	p.bytes += size
	p.exact += exact
	u.bytes += size - produce.RecordSizeSlack
	return nil
}

func (p *part) tooLarge(bytes int) error {
	return &produce.TxTooLargeError{Topic: p.topic.Name, Partition: p.number, Bytes: bytes, Limit: p.state.MaxMessageBytes}
}

// copy returns a deep copy of a record.
func (u *Buffer) copy(r *engine.Record) engine.Record {
	out := engine.Record{Topic: r.Topic, Key: u.copyBytes(r.Key), Value: u.copyBytes(r.Value), Headers: slices.Clone(r.Headers)}
	for i := range out.Headers {
		out.Headers[i].Value = u.copyBytes(out.Headers[i].Value)
	}
	return out
}

func (u *Buffer) copyBytes(b []byte) []byte {
	if len(b) == 0 {
		return b // preserve the difference between nil and empty
	}
	if len(b) > cap(u.memory)-len(u.memory) { // append would copy what stays in the old array anyway
		u.memory = make([]byte, 0, max(len(b), 2*cap(u.memory), arenaBytesMin))
	}
	from := len(u.memory)
	u.memory = append(u.memory, b...)
	return u.memory[from:len(u.memory):len(u.memory)]
}

// Undo drops the records from index n on.
func (u *Buffer) Undo(n int) {
	if n < u.puts.records {
		u.puts, u.resume = putIndex{}, nil
	}
	if n < len(u.records) {
		u.derived = nil
	}
	for i := len(u.records) - 1; i >= n; i-- {
		r := &u.records[i]
		if r.row >= 0 {
			u.rows.list[r.row].newest = r.before
		}
		u.bytes -= r.size - produce.RecordSizeSlack
		r.part.bytes -= r.size
		r.part.exact -= r.exact
		r.part.records--
		if r.part.records == 0 {
			delete(u.parts, r.part.to)
		}
	}
	clear(u.records[n:])
	u.records = u.records[:n]
}

// Reset clears the records and the read set. EndReads must have been called.
func (u *Buffer) Reset() {
	clear(u.records)
	clear(u.parts)
	u.records, u.bytes, u.memory = u.records[:0], 0, u.memory[:0]
	u.rows.reset()
	u.puts, u.resume, u.derived = putIndex{}, nil, nil
	clear(u.nested)
	u.Behind, u.stored, u.asOf, u.skip = nil, nil, 0, 0
}

// Expire adds the tombstone of an expired row, like AddTo.
func (u *Buffer) Expire(ctx context.Context, topic string, number int32, key []byte) error {
	t, err := u.target(ctx, topic)
	if err != nil {
		return err
	}
	if err := u.add(t, &engine.Record{Topic: topic, Key: key}, number); err != nil {
		return err
	}
	u.records[len(u.records)-1].expires = true
	return nil
}

// Written returns the partitions that the transaction has written to.
func (u *Buffer) Written() (all []base.PartitionID) {
	for p := range u.parts {
		all = append(all, p.ID())
	}
	return all
}
