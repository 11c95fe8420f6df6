package damage

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat"
)

// Each topic has one partition.
const (
	events    = "events"    // has its own shard, batches of all sizes, and a log start inside a batch
	emptied   = "emptied"   // has no records left
	deleted   = "deleted"   // no longer exists
	compacted = "compacted" // has overwritten keys and tombstones
	ledger    = "ledger"    // has transactions, and the records of an idempotent producer
	accounts  = "accounts"  // is a table, with transactions
	jobs      = "jobs"      // feeds the queue

	queue = "workers"
)

var topics = []string{events, emptied, compacted, ledger, accounts, jobs}

// A model holds what clients were promised, and what the owner was told is lost.
type model struct {
	Topics map[string]*topic
	// Groups has the offsets that each group has committed, oldest first. leat.NoOffset stands for the group's deletion.
	Groups map[string][]leat.Offset
	// Unfinished has the offsets of the jobs that must run, and Finished those that must not.
	Unfinished, Finished map[leat.Offset]bool
	// Idempotent wrote the record at IdempotentLast last.
	Idempotent     kafkaProducer
	IdempotentLast leat.Offset
	// Transactional has an open transaction.
	Transactional kafkaProducer

	values     int // numbers the values of this process
	lostGroups []string
}

type topic struct {
	// Start is the log start offset. No new record may get an offset below End.
	Start, End leat.Offset
	Records    map[leat.Offset]*record

	attempted map[string]bool // the values of writes that may have succeeded
}

type record struct {
	Key string
	// Value is "" for a tombstone.
	Value string
	State transactionState

	lost bool // the owner was told that the record is lost
}

type transactionState int

const (
	committed transactionState = iota
	aborted
	open
	// ending is the state of an open transaction after an attempt to commit it.
	ending
)

func newModel() *model {
	m := &model{Topics: make(map[string]*topic), Groups: make(map[string][]leat.Offset),
		Unfinished: make(map[leat.Offset]bool), Finished: make(map[leat.Offset]bool)}
	for _, name := range topics {
		m.Topics[name] = &topic{Records: make(map[leat.Offset]*record)}
	}
	return m
}

// value returns a value of about the given size that no other record has.
func (m *model) value(writer string, size int) string {
	m.values++
	text := fmt.Sprintf("%s-%d.", writer, m.values)
	return strings.Repeat(text, 1+size/len(text))
}

// acknowledge adds a record that a Log has acknowledged.
func (m *model) acknowledge(name string, offset leat.Offset, r record) error {
	t := m.Topics[name]
	if offset < t.End {
		return violated("an offset is reused", "%s: offset %d, after %d", name, offset, t.End-1)
	}
	t.Records[offset], t.End = &r, offset+1
	if name == jobs {
		m.Unfinished[offset] = true
	}
	return nil
}

// endTransaction changes the state of the records of the open transaction.
func (m *model) endTransaction(to transactionState) {
	for _, t := range m.Topics {
		for _, r := range t.Records {
			if r.State == open || r.State == ending {
				r.State = to
			}
		}
	}
}

// accept records a loss that the owner has accepted.
func (m *model) accept(report leat.SalvageReport) error {
	for _, lost := range report.Records {
		t := m.Topics[lost.Topic]
		if t == nil { // an internal topic
			continue
		}
		var required int64
		for offset := range t.required() {
			if lost.Offset <= offset && offset < lost.Next && lost.Topic != accounts { // whose rows may restore these records
				required++
			}
		}
		if lost.Count < required || lost.Count > int64(lost.Next-lost.Offset) {
			return violated("the report miscounts the lost records", "%+v has at least %d", lost, required)
		}
		for offset, r := range t.Records {
			r.lost = r.lost || lost.Offset <= offset && offset < lost.Next
		}
	}
	m.lostGroups = append(m.lostGroups, report.Groups...)
	if len(report.Queues) > 0 {
		clear(m.Finished)
	}
	return nil
}

// required returns the offsets of the records that neither a trim, a compaction nor a reported loss may have removed.
func (t *topic) required() map[leat.Offset]bool {
	required := make(map[leat.Offset]bool)
	for offset, r := range t.Records {
		if offset >= t.Start && r.Key == "" && r.State != aborted {
			required[offset] = true
		}
	}
	for _, offset := range t.latest() {
		if t.Records[offset].Value != "" {
			required[offset] = true
		}
	}
	maps.DeleteFunc(required, func(offset leat.Offset, _ bool) bool { return t.Records[offset].lost })
	return required
}

// latest returns the offset of the last committed record of each key.
func (t *topic) latest() map[string]leat.Offset {
	latest := make(map[string]leat.Offset)
	for _, offset := range slices.Sorted(maps.Keys(t.Records)) {
		if r := t.Records[offset]; r.Key != "" && r.State == committed {
			latest[r.Key] = offset
		}
	}
	return latest
}

// A violation is a broken promise. Unlike other errors, it ends a case at once.
type violation struct{ rule, detail string }

func violated(rule, format string, args ...any) error {
	return &violation{rule, fmt.Sprintf(format, args...)}
}

func (v *violation) Error() string { return v.rule + ": " + v.detail }
