package main

import "github.com/leatlog/leat"

// verifier compares consumed records with their source files.
type verifier struct {
	files map[string]*fileProgress
	total int
	found Consumed
}

// fileProgress tracks which lines of a file have been consumed.
type fileProgress struct {
	lines [][]byte
	seen  []bool // indexed by line
	next  int    // next expected line
}

func newVerifier(files []sourceFile) *verifier {
	l := &verifier{files: make(map[string]*fileProgress)}
	for _, f := range files {
		l.files[f.name] = &fileProgress{lines: f.lines, seen: make([]bool, len(f.lines))}
		l.total += len(f.lines)
	}
	return l
}

// add checks and counts a consumed record.
func (l *verifier) add(r *leat.Record) {
	a := l.files[string(r.Key)]
	n := lineNumber(r)
	switch {
	case a == nil || n < 0 || n >= len(a.lines) || string(r.Value) != string(a.lines[n]):
		l.found.Misordered++ // matches no source line
	case a.seen[n]:
		l.found.Duplicated++
	default:
		if n != a.next {
			l.found.Misordered++
		}
		a.seen[n] = true
		a.next = n + 1
		l.found.Records++
	}
}

// complete reports whether every line has arrived.
func (l *verifier) complete() bool { return l.found.Records == l.total }

// result returns the counts. Lines that have not arrived count as lost.
func (l *verifier) result() Consumed {
	c := l.found
	c.Lost = l.total - c.Records
	return c
}
