package txbuf

import (
	"hash/maphash"
	"iter"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// mergeBytesMax limits a Merge. Beyond it, the cost of a commit is that of its bytes.
	mergeBytesMax = 256 << 10
	// The limits of a transaction in a Merge. With gather.MembersMax transactions, the rows stay below rowsReadMax.
	mergeableBytesMax, mergeableRowsMax = mergeBytesMax / 16, 32
)

// Mergeable reports whether the transaction is small, and has read only single rows.
func (u *Buffer) Mergeable() bool {
	return u.ReadsOnlyRows() && !u.reads.changed && u.commitBytes() <= mergeableBytesMax && len(u.rows.list) <= mergeableRowsMax
}

// commitBytes estimates what the transaction adds to a commit, which also carries the keys that were read.
func (u *Buffer) commitBytes() int { return u.bytes + len(u.rows.keys) }

// Partitions yields the partitions that a Mergeable transaction reads or writes. It may repeat some.
func (u *Buffer) Partitions() iter.Seq[engine.Partition] {
	return func(yield func(engine.Partition) bool) {
		for p := range u.parts {
			if !yield(p) {
				return
			}
		}
		for i := range u.rows.list {
			if r := &u.rows.list[i]; r.newest == 0 && !yield(r.in) {
				return
			}
		}
	}
}

// Merge combines transactions that ran concurrently into one commit. They are serialized in the order of Add. The commit
// validates all reads before it applies any write, which is correct only if no transaction has read a row that an
// earlier one writes.
type Merge struct {
	factory *Factory
	buffers []*Buffer
	parts   map[engine.Partition]*part // with the bytes of all buffers
	bytes   int
	seed    maphash.Seed
	written map[uint64]bool // the hashes of rows; a collision only keeps a transaction out
}

// Merge returns an empty Merge with capacity for n transactions.
func (s *Factory) Merge(n int) *Merge {
	return &Merge{factory: s, buffers: make([]*Buffer, 0, n), parts: make(map[engine.Partition]*part),
		seed: maphash.MakeSeed(), written: make(map[uint64]bool, n)}
}

// Add adds a Mergeable transaction, and reports whether it could, as it can the first. u must not be modified until the commit has ended.
func (m *Merge) Add(u *Buffer) bool {
	if !m.fits(u) {
		return false
	}
	for i := range u.rows.list {
		if r := &u.rows.list[i]; r.newest > 0 {
			m.written[m.hash(r)] = true
		}
	}
	for to, p := range u.parts {
		if sum := m.parts[to]; sum != nil {
			sum.bytes += p.bytes
		} else {
			m.parts[to] = new(*p)
		}
	}
	m.buffers, m.bytes = append(m.buffers, u), m.bytes+u.commitBytes()
	return true
}

func (m *Merge) fits(u *Buffer) bool {
	for i := range u.rows.list {
		if r := &u.rows.list[i]; r.read != unread && m.written[m.hash(r)] {
			return false
		}
	}
	for to, p := range u.parts {
		sum := m.parts[to]
		if sum != nil && (sum.state != p.state || recordbatch.HeaderSize+sum.bytes+p.bytes > p.state.MaxMessageBytes) {
			return false // the state differs if the topic's configuration has changed
		}
	}
	return m.bytes+u.commitBytes() <= mergeBytesMax
}

func (m *Merge) hash(r *touchedRow) uint64 { return maphash.Bytes(m.seed, r.key) + uint64(r.in.ID()) }

// Batches returns the commit of the transactions. After an error, each can still be committed alone.
func (m *Merge) Batches() (*Batches, error) {
	b := m.factory.Batches()
	b.since = b.Clock.Now()
	for _, p := range m.parts {
		b.begin(p)
	}
	for _, u := range m.buffers {
		if err := b.Add(u); err != nil {
			return nil, err
		}
	}
	return b, nil
}
