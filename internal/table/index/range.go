package index

import "strings"

// Range selects entries of an index, and their order. Its methods return modified copies.
type Range struct {
	index *Index
	span
	after string // the entry of a cursor, or ""
	err   error
}

// span is the entries in [from, to).
type span struct {
	from, to string
	reverse  bool
}

func (s span) isEmpty() bool { return s.from >= s.to }

func (s span) has(entry string) bool { return s.from <= entry && entry < s.to }

// compare orders two entries as the span yields them.
func (s span) compare(a, b string) int {
	if s.reverse {
		a, b = b, a
	}
	return strings.Compare(a, b)
}

// split returns the part of the span up to and including an entry, and the part that follows it.
func (s span) split(entry string) (through, rest span) {
	through, rest = s, s
	if s.reverse {
		through.from, rest.to = max(s.from, entry), min(s.to, entry)
	} else {
		next := entry + "\x00"
		through.to, rest.from = min(s.to, next), max(s.from, next)
	}
	return through, rest
}

// withPrefix returns the span of the entries that start with prefix.
func withPrefix(prefix string) span {
	end := len(prefix) - 1
	for prefix[end] == 0xff { // no index has that number, so this ends at the first byte
		end--
	}
	return span{from: prefix, to: prefix[:end] + string([]byte{prefix[end] + 1})}
}

// start returns the start of the entries whose values begin with the given bytes.
func (x *Index) start(value []byte) string { return string(appendEscaped([]byte{x.number}, value)) }

// invalid returns the span of the rows that cannot be indexed.
func (x *Index) invalid() span { return withPrefix(x.start(nil) + noValue) }

// Prefix selects the values that start with prefix. If err is not nil, a query of the range returns it.
func (x *Index) Prefix(prefix []byte, err error) Range {
	r := Range{index: x, span: withPrefix(x.start(prefix)), err: err}
	r.from = max(r.from, x.invalid().to)
	return r
}

// Equal is like Prefix for one value.
func (x *Index) Equal(value []byte, err error) Range {
	return Range{index: x, span: withPrefix(x.start(value) + valueEnd), err: err}
}

// From removes the values below the given one.
func (r Range) From(value []byte, err error) Range {
	r.from = max(r.from, r.index.start(value)+valueEnd)
	return r.Fail(err)
}

// To removes the given value and those above it.
func (r Range) To(value []byte, err error) Range {
	r.to = min(r.to, r.index.start(value)+valueEnd)
	return r.Fail(err)
}

// Reverse selects descending order.
func (r Range) Reverse() Range {
	r.reverse = true
	return r
}

// After removes the entries up to and including that of an Index.Cursor, or none if the cursor is "". Whatever the cursor is,
// the range can only shrink.
func (r Range) After(cursor string) Range {
	r.after = ""
	if cursor == "" {
		return r
	}
	entry, err := r.index.cursors.Parse(cursor, valueEnd)
	r.after = r.index.start(nil) + entry
	return r.Fail(err)
}

// Cursor returns the argument of Range.After that continues after a match. It lacks the index's number,
// which depends on the order in which a program declares its indexes.
func (x *Index) Cursor(m Match) string {
	return x.cursors.Format(m.entry[1:])
}

// Fail makes a query of the range return err, unless that is nil or the range is already invalid.
func (r Range) Fail(err error) Range {
	if r.err == nil {
		r.err = err
	}
	return r
}

// selected returns the entries that a query of the range yields.
func (r Range) selected() (span, error) {
	s := r.span
	if r.after != "" {
		_, s = s.split(r.after)
	}
	if r.index.err != nil {
		return s, r.index.err
	}
	return s, r.err
}
