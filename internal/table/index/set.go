package index

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// perTableMax bounds the indexes of a table. The number of an index must fit in a byte, and stay below 0xff.
const perTableMax = 64

// ErrTooLarge is exported by the root package as ErrIndexTooLarge.
var ErrTooLarge = errors.New("leat: index is too large")

// Options configures a Set.
type Options struct {
	Calls  *calls.Gate
	Logger *slog.Logger
	// LimitBytes bounds the memory of all indexes.
	LimitBytes int64
	// Failure returns the error of a Log whose storage has failed, or nil.
	Failure func() error
	// Fetched counts a read of the log that has returned data.
	Fetched func(bytes int)
}

// Set holds the indexes of a Log. It is safe for concurrent use, and needs no closing.
type Set struct {
	opts Options

	mu        sync.Mutex // acquired before follower.mu
	followers []*follower
}

// NewSet returns a Set without indexes.
func NewSet(o Options) *Set { return &Set{opts: o} }

// Decoder decodes the records of a table. It must be comparable: the indexes with equal decoders share each decoded record.
type Decoder interface {
	Decode(r engine.Record) (row any, err error)
}

// Func passes each encoded value of a decoded row to add, which does not retain it. It must be pure.
type Func func(row any, add func(value []byte)) error

// Index is one index of a table. It is safe for concurrent use.
type Index struct {
	name     string
	cursors  table.Cursors
	number   byte // its position in follower.indexes
	decoder  Decoder
	values   Func
	follower *follower
	err      error // why the declaration is invalid
}

// Declare adds an index to a table, and reads nothing. shape describes the encoding of its values and keys. If the
// declaration is invalid, or invalid is not nil, every use of the index returns that error.
func (s *Set) Declare(t *table.Table, name, shape string, d Decoder, values Func, invalid error) *Index {
	f := s.followerOf(t)
	f.mu.Lock()
	defer f.mu.Unlock()
	x := &Index{name: name, cursors: table.NewCursors(t.Topic.Name, name, shape), decoder: d, values: values, follower: f, err: invalid}
	switch {
	case invalid != nil:
	case name == "" || slices.ContainsFunc(f.indexes, func(other *Index) bool { return other.name == name }):
		x.err = &engine.ConfigError{Property: "name", Value: strconv.Quote(name), Rule: "must name an index that the table does not have yet: declare each index once"}
	case len(f.indexes) == perTableMax:
		x.err = &engine.ConfigError{Property: "name", Value: strconv.Quote(name), Rule: fmt.Sprintf("exceeds the limit of %d indexes of one table", perTableMax)}
	}
	if x.err != nil {
		x.err = engine.WithTopic(t.Topic.Name, x.err)
		return x
	}
	x.number = byte(len(f.indexes))
	f.indexes = append(slices.Clip(f.indexes), x)
	f.state = nil // the log must be read again, for the new index
	return x
}

func (s *Set) followerOf(t *table.Table) *follower {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.followers, func(f *follower) bool { return f.table == t }); i >= 0 {
		return s.followers[i]
	}
	f := &follower{set: s, table: t, reading: make(chan struct{}, 1)}
	s.followers = append(s.followers, f)
	return f
}

// Metrics describes all indexes of a Log.
type Metrics struct{ Entries, Bytes int64 }

// Metrics returns the current metrics. It also frees the indexes of deleted tables.
func (s *Set) Metrics() (m Metrics) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.followers = slices.DeleteFunc(s.followers, func(f *follower) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		deleted := f.table.Topic.Err() != nil
		if deleted {
			f.state = nil
		}
		if f.state != nil {
			m.Bytes += f.state.bytes
			for i := range f.state.entries {
				m.Entries += int64(f.state.entries[i].len)
			}
		}
		return deleted
	})
	return m
}

// Alerts names the indexes that have found a row which cannot be indexed, as of their table's last query.
func (s *Set) Alerts() (alerts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.followers {
		f.mu.RLock()
		if f.state != nil && f.table.Topic.Err() == nil {
			for _, x := range f.state.indexes {
				for range f.state.entries[x.number].within(x.invalid()) {
					alerts = append(alerts, fmt.Sprintf("index %q of table %q had rows that it could not decode at its last query, which returned a DecodeError; "+
						"correct the codec or the index's function, or replace those rows", x.name, f.table.Topic.Name))
					break
				}
			}
		}
		f.mu.RUnlock()
	}
	return alerts
}

// Sync builds the index, or brings it up to date.
func (x *Index) Sync(ctx context.Context) error {
	if x.err != nil {
		return x.err
	}
	f := x.follower
	if err := f.set.opts.Calls.Begin(ctx); err != nil {
		return err
	}
	defer f.set.opts.Calls.End()
	parts, err := f.table.Partitions()
	if err != nil {
		return err
	}
	newest, err := fanout.Map(parts, func(p *catalog.Partition) (base.Offset, error) {
		end, err := p.End(ctx, false)
		return end - 1, err
	})
	if err != nil {
		return err
	}
	return f.whenRead(ctx, x, newest, func(*state) {})
}
