package index

import (
	"bytes"
	"encoding/binary"
	"iter"
	"strings"
)

// An entry is a string, and entries sort by index, then by value, and then by key:
//
//	index number (1 byte) | value, with 00 written as 00 ff | 00 01 | row key
//
// A row that cannot be indexed has one entry instead, which sorts before those with a value:
//
//	index number (1 byte) | 00 00 | row key
const (
	valueEnd = "\x00\x01"
	noValue  = "\x00\x00"
)

func appendEscaped(b, value []byte) []byte {
	for {
		before, after, found := bytes.Cut(value, []byte{0})
		b = append(b, before...)
		if !found {
			return b
		}
		b, value = append(b, 0, 0xff), after
	}
}

// keyOfEntry returns the key of an entry's row.
func keyOfEntry(entry string) string {
	if key, invalid := strings.CutPrefix(entry[1:], noValue); invalid {
		return key
	}
	_, key, _ := strings.Cut(entry[1:], valueEnd)
	return key
}

// A packed row is one string with the entries of a row in all indexes of its table. The indexes hold substrings of it, so that
// a row costs one allocation. It ends with the row's key, as its last entry does:
//
//	length of the key (uvarint) | length of an entry (uvarint) | entry | length of an entry | entry ...

// packer builds a packed row.
type packer struct {
	key        []byte
	row, entry []byte
	entries    int
}

func (p *packer) begin(key []byte) {
	p.key, p.entries = key, 0
	p.row = binary.AppendUvarint(p.row[:0], uint64(len(key)))
}

func (p *packer) addValue(index byte, value []byte) {
	p.entry = append(appendEscaped(append(p.entry[:0], index), value), valueEnd...)
	p.addEntry()
}

func (p *packer) addInvalid(index byte) {
	p.entry = append(append(p.entry[:0], index), noValue...)
	p.addEntry()
}

func (p *packer) addEntry() {
	p.row = binary.AppendUvarint(p.row, uint64(len(p.entry)+len(p.key)))
	p.row = append(append(p.row, p.entry...), p.key...)
	p.entries++
}

// finish returns the packed row, or "" if it has no entries.
func (p *packer) finish() string {
	if p.entries == 0 {
		return ""
	}
	return string(p.row)
}

func keyOfPacked(row string) string {
	length, _ := cutUvarint(row)
	return row[len(row)-length:]
}

// entriesOf yields the entries of a packed row, which may be "". A function that returns a value twice causes equal entries.
func entriesOf(row string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if row == "" {
			return
		}
		for _, rest := cutUvarint(row); rest != ""; {
			var length int
			length, rest = cutUvarint(rest)
			if !yield(rest[:length]) {
				return
			}
			rest = rest[length:]
		}
	}
}

func cutUvarint(s string) (n int, rest string) {
	for i := 0; ; i++ {
		n |= int(s[i]&0x7f) << (7 * i)
		if s[i] < 0x80 {
			return n, s[i+1:]
		}
	}
}
