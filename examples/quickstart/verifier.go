package main

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/leatlog/leat"
)

// verifier compares consumed records with their source files. It is safe for concurrent use.
type verifier struct {
	mu    sync.Mutex
	files map[string]*fileProgress
	seen  map[int32][]bool      // indexed by partition and offset
	marks map[int]chan struct{} // closed when consumed reaches the key

	consumed   int // distinct records
	duplicated int // records delivered more than once
	misordered int // records that are not the next line of their file
	words      map[string]int
}

// fileProgress tracks how much of a file has been consumed.
type fileProgress struct {
	source *sourceFile
	next   int         // index of the next expected line
	last   leat.Offset // offset of the previous record
}

func newVerifier(files []sourceFile) *verifier {
	l := &verifier{
		files: make(map[string]*fileProgress),
		seen:  make(map[int32][]bool),
		marks: make(map[int]chan struct{}),
		words: make(map[string]int),
	}
	for i := range files {
		l.files[files[i].name] = &fileProgress{source: &files[i], last: -1}
	}
	return l
}

// add checks and counts a consumed record. Its words are counted only on the first delivery.
func (l *verifier) add(r *leat.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := l.seen[r.Partition]
	if at := int(r.Offset); at >= len(seen) {
		seen = append(seen, make([]bool, at+1-len(seen))...)
		l.seen[r.Partition] = seen
	}
	if seen[r.Offset] {
		l.duplicated++
		return
	}
	seen[r.Offset] = true
	l.consumed++
	if mark := l.marks[l.consumed]; mark != nil {
		close(mark)
	}

	a := l.files[string(r.Key)]
	if a == nil {
		l.misordered++ // unknown file
		return
	}
	if r.Offset <= a.last || a.next >= len(a.source.lines) || !bytes.Equal(a.source.lines[a.next], r.Value) {
		l.misordered++
	}
	a.next++
	a.last = r.Offset
	for word := range bytes.FieldsFuncSeq(r.Value, outsideWord) {
		l.words[string(word)]++
	}
}

// outsideWord reports whether c separates words.
func outsideWord(c rune) bool { return c != '_' && !unicode.IsLetter(c) && !unicode.IsDigit(c) }

// reached returns a channel that is closed once n distinct records have arrived. It must be called
// before the first record arrives, at most once for each n > 0.
func (l *verifier) reached(n int) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marks[n] = make(chan struct{})
	return l.marks[n]
}

// count returns the number of distinct records consumed.
func (l *verifier) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.consumed
}

// commonest returns the n most frequent words.
func (l *verifier) commonest(n int) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	words := slices.SortedFunc(maps.Keys(l.words), func(a, b string) int {
		if d := l.words[b] - l.words[a]; d != 0 {
			return d
		}
		return strings.Compare(a, b)
	})
	return words[:min(n, len(words))]
}
