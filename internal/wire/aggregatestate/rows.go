package aggregatestate

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
)

const (
	// PartitionsMax keeps a position below a quarter of a transaction.
	PartitionsMax = 10_000
	// UnpagedMax is the number of partitions above which pages are worth their rows.
	UnpagedMax     = 32
	pagePartitions = 16
)

// Row is a row of the table of positions. A nil Value deletes it.
type Row struct{ Key, Value []byte }

// head is the stored form of a Position.
type head struct {
	Position
	// Partitions hides the field of Position. It is a list, or the number of the partitions in the pages.
	Partitions json.RawMessage `json:"partitions,omitempty"`
	// Samples is only set in a Sample.
	Samples json.RawMessage `json:"samples,omitempty"`
}

// Key returns the key of a version's head.
func Key(version int) []byte { return strconv.AppendInt(nil, int64(version), 10) }

// KeyRange returns the keys [from, to) of a version's head and pages.
func KeyRange(version int) (from, to []byte) { return Key(version), append(Key(version), '/'+1) }

// Rows returns the rows that change a stored position from old to p, with the head last. The zero Position has no rows.
func (p *Position) Rows(version int, old *Position) (rows []Row) {
	for i := 0; p.page(i) != nil || old.page(i) != nil; i++ {
		if slices.Equal(p.page(i), old.page(i)) {
			continue
		}
		row := Row{Key: fmt.Appendf(Key(version), "/%d", i)}
		if p.page(i) != nil {
			row.Value = encode(p.page(i))
		}
		rows = append(rows, row)
	}
	if p.TableID == "" {
		return append(rows, Row{Key: SampleKey(version)}, Row{Key: Key(version)})
	}
	h := head{Position: *p}
	if p.Paged {
		h.Partitions = encode(len(p.Partitions))
	} else if len(p.Partitions) > 0 {
		h.Partitions = encode(p.Partitions)
	}
	return append(rows, Row{Key(version), encode(h)})
}

// page returns the partitions of a page, or nil if p has no such page.
func (p *Position) page(i int) []Progress {
	from := i * pagePartitions
	if !p.Paged || from >= len(p.Partitions) {
		return nil
	}
	return p.Partitions[from:min(from+pagePartitions, len(p.Partitions))]
}

func encode(v any) []byte {
	b, _ := json.Marshal(v) // numbers and strings always encode
	return b
}

// Stored is a position with the offset of its head.
type Stored struct {
	Position
	At base.Offset
}

// Versions has the positions of an aggregate, by version.
type Versions map[int]Stored

// Apply adds a row of the table of positions. A head and its pages may come in any order, and a later row replaces an earlier
// one. Pages are changed in place. It returns an error for a row that no aggregate has written.
func (all Versions) Apply(key, value []byte, at base.Offset) error {
	versionText, pageText, isPage := strings.Cut(string(key), "/")
	var h head
	isHead := !isPage && json.Unmarshal(value, &h) == nil && h.TableID != ""
	if isHead && h.Samples != nil {
		return nil
	}
	version, err := strconv.Atoi(versionText)
	s, ok := all[version], false
	if isHead {
		ok = s.applyHead(&h, at)
	} else if isPage {
		ok = s.applyPage(pageText, value)
	}
	if err != nil || version < 1 || !ok {
		return fmt.Errorf("row %s is not the position of an aggregate", base.QuoteShort(string(key)))
	}
	all[version] = s
	return nil
}

func (s *Stored) applyHead(h *head, at base.Offset) (ok bool) {
	pages := s.Partitions
	s.Position, s.At = h.Position, at
	if h.Partitions == nil {
		return true
	}
	if bytes.HasPrefix(h.Partitions, []byte("[")) {
		return json.Unmarshal(h.Partitions, &s.Partitions) == nil
	}
	n, err := strconv.Atoi(string(h.Partitions))
	if err != nil || n < 1 || n > PartitionsMax {
		return false
	}
	s.Paged, s.Partitions = true, pages
	s.Extend(n)
	return true
}

func (s *Stored) applyPage(number string, value []byte) (ok bool) {
	i, err := strconv.Atoi(number)
	if err != nil || i < 0 || i > PartitionsMax/pagePartitions {
		return false
	}
	var page []Progress
	if json.Unmarshal(value, &page) != nil || len(page) > pagePartitions {
		return false
	}
	s.Extend(i*pagePartitions + len(page))
	copy(s.Partitions[i*pagePartitions:], page)
	return true
}

// Extend gives p at least n partitions.
func (p *Position) Extend(n int) {
	if missing := n - len(p.Partitions); missing > 0 {
		p.Partitions = append(p.Partitions, make([]Progress, missing)...)
	}
}

// Sample describes the results of the functions for some of the records that the rows of a table include.
type Sample struct {
	TableID string    `json:"table_id"`
	Records []Sampled `json:"samples"`
}

// Sampled is a record of the source, with a checksum of the rows that it alone would give. Sum is 0 if they are unknown.
type Sampled struct {
	Partition int32       `json:"p"`
	Offset    base.Offset `json:"o"`
	Sum       uint32      `json:"s"`
}

// SampleKey returns the key of a version's Sample.
func SampleKey(version int) []byte { return strconv.AppendInt(nil, int64(version)+1e9, 10) }

// Row returns the row that stores s.
func (s *Sample) Row(version int) Row { return Row{SampleKey(version), encode(s)} }
