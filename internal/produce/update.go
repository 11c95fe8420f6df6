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

// UpdateBytesMax bounds what the records of an Update take.
const UpdateBytesMax = 4 << 20

// Updates is what the updates of a Log have in common.
type Updates struct {
	Host    Host
	Clock   base.Clock
	Metrics *Metrics

	compressors sync.Pool // of *recordbatch.Compressor, which are slow to make
}

// Update collects records that are stored all or not at all. It is used by one goroutine at a time.
type Update struct {
	*Updates
	// View returns what tables have now, whose Close must be called.
	View func() (engine.Rows, error)
	// BeforeReads is called before the first row is read, if it is not nil.
	BeforeReads func() error
	// Behind is an update that is stored before this one, or nil. What it does to rows is seen here, so
	// that nobody has to wait for its commit. It must stay as it is until this one's Batches are made.
	Behind *Update

	topics  map[string]*target
	parts   map[engine.Partition]*part
	records []placed
	bytes   int    // that the records take at least
	memory  []byte // the bytes of the records, but for what did not fit when it was smaller
	rows    touchedRows
	reads   reads
	nested  map[nestedRow]string // see NoteNested
	stored  *Batches             // that have its records
	asOf    uint64               // engine.Rows.AsOf of before it is stored, or 0 if there were none
}

// part is what an Update has for one partition.
type part struct {
	topic   *Topic
	state   *State
	number  int32
	to      engine.Partition
	records int
	bytes   int // that the records take at most
}

// placed is a record that is on its way to a partition.
type placed struct {
	Record
	ms   int64
	size int // at most
	part *part
	nth  int // of those in its part
	// row is what it changes, or -1, and before the newest record of that until then.
	row, before int32
}

// New returns an Update without records.
func (s *Updates) New() *Update {
	return &Update{Updates: s, topics: make(map[string]*target), parts: make(map[engine.Partition]*part)}
}

// Len returns the number of records.
func (u *Update) Len() int { return len(u.records) }

// Add takes a copy of a record, for which it may have to make the topic.
func (u *Update) Add(ctx context.Context, r *Record) error { return u.AddTo(ctx, r, -1) }

// AddTo is Add for a given partition of the record's topic; -1 chooses it by the key.
func (u *Update) AddTo(ctx context.Context, r *Record, number int32) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	t := u.topics[r.Topic]
	if t.gone() {
		topic, err := u.Host.Topic(ctx, r.Topic)
		if err != nil {
			delete(u.topics, r.Topic)
			return err
		}
		t = newTarget(topic)
		u.topics[r.Topic] = t
	}
	if err := t.follow(); err != nil {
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
		p = &part{topic: t.topic, state: t.state, number: number, to: t.state.Parts[number]}
	}
	// What is certain is told now, the rest when the batch is made.
	if bytes := p.bytes + size - (p.records+1)*recordSizeSlack + recordbatch.HeaderSize; p.records > 0 && bytes > p.state.MaxMessageBytes {
		return p.tooLarge(bytes)
	}
	if bytes := u.bytes + size - recordSizeSlack; bytes > UpdateBytesMax {
		return &TxTooLargeError{Bytes: bytes, Limit: UpdateBytesMax}
	}
	u.parts[p.to] = p
	u.records = append(u.records, placed{Record: u.copy(r), ms: ms, size: size, part: p, nth: p.records, row: -1})
	if t.state.Table {
		u.noteNewest()
	}
	p.records++
	p.bytes += size
	u.bytes += size - recordSizeSlack
	return nil
}

func (p *part) tooLarge(bytes int) error {
	return &TxTooLargeError{Topic: p.topic.Name, Partition: p.number, Bytes: bytes, Limit: p.state.MaxMessageBytes}
}

// copy returns a record with bytes of its own.
func (u *Update) copy(r *Record) Record {
	out := Record{Topic: r.Topic, Key: u.copyBytes(r.Key), Value: u.copyBytes(r.Value), Headers: slices.Clone(r.Headers)}
	for i := range out.Headers {
		out.Headers[i].Value = u.copyBytes(out.Headers[i].Value)
	}
	return out
}

func (u *Update) copyBytes(b []byte) []byte {
	if len(b) == 0 {
		return b // nil is not the same as empty
	}
	from := len(u.memory)
	u.memory = append(u.memory, b...)
	return u.memory[from:len(u.memory):len(u.memory)]
}

// Undo drops the records from the nth on.
func (u *Update) Undo(n int) {
	for i := len(u.records) - 1; i >= n; i-- {
		r := &u.records[i]
		if r.row >= 0 {
			u.rows.list[r.row].newest = r.before
		}
		u.bytes -= r.size - recordSizeSlack
		r.part.bytes -= r.size
		if r.part.records--; r.part.records == 0 {
			delete(u.parts, r.part.to)
		}
	}
	clear(u.records[n:])
	u.records = u.records[:n]
}

// Reset makes it an update without records, that has read nothing. EndReads must have been called.
func (u *Update) Reset() {
	clear(u.records)
	clear(u.parts)
	u.records, u.bytes, u.memory = u.records[:0], 0, u.memory[:0]
	u.rows.reset()
	clear(u.nested)
	u.Behind, u.stored, u.asOf = nil, nil, 0
}

// Batches are what is stored by one commit: a batch for each partition.
type Batches struct {
	*Updates
	all   []*building // in the order in which they began
	by    map[engine.Partition]*building
	seen  engine.Seen
	since time.Time // when the first record came
}

// building is a batch that takes records.
type building struct {
	*part
	recordbatch.Builder
	at base.Offset // once it is stored
}

// Batches returns batches without records.
func (s *Updates) Batches() *Batches {
	return &Batches{Updates: s, by: make(map[engine.Partition]*building)}
}

// Bytes returns what the batches take before they are compressed.
func (b *Batches) Bytes() (n int) {
	for _, x := range b.all {
		n += x.Size()
	}
	return n
}

// Fits reports whether the records of an update fit into the batches for certain.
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

// Add takes a copy of an update's records, and notes what they depend on. If they did not Fit it may fail,
// with a *TxTooLargeError or a *RecordTooLargeError, and then the batches are of no use any more.
func (b *Batches) Add(u *Update) error {
	if len(b.all) == 0 {
		b.since = u.Clock.Now()
	}
	for i := range u.records {
		r := &u.records[i]
		x := b.by[r.part.to]
		if x == nil {
			own := *r.part
			x = &building{part: &own}
			x.Reset(make([]byte, 0, recordbatch.HeaderSize+own.bytes))
			b.all, b.by[own.to] = append(b.all, x), x
		}
		if err := x.Append(r.ms, r.Key, r.Value, r.Headers); err != nil {
			return err
		}
		if x.Size() > x.state.MaxMessageBytes {
			if x.Len() == 1 {
				return x.state.tooLarge(&r.Record, x.Size())
			}
			return x.tooLarge(x.Size())
		}
	}
	u.stored = b
	b.seen = u.see(b.seen)
	return nil
}

// Store has the batches stored by commit, which may not keep the slice, if what they depend on has not
// changed: else the error is store.ErrRowChanged.
func (b *Batches) Store(commit func([]*engine.Append, engine.Seen) error) error {
	list, err := b.seal()
	if err != nil {
		return err
	}
	if err := commit(list, b.seen); err != nil {
		if errors.Is(err, store.ErrRowChanged) {
			return err // they are made anew
		}
		for _, a := range list {
			b.Metrics.FailedRecords.Add(int64(a.Header.NumRecords))
		}
		return err
	}
	took := b.Clock.Now().Sub(b.since)
	for i, a := range list {
		b.all[i].at = a.BaseOffset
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
