package txn

import (
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// keyTransaction is the only version of TransactionLogKey.
const keyTransaction = 0

// Tagged fields of TransactionLogValue.
const (
	tagPrevious = 0
	tagNext     = 1
	tagVersion  = 2
	tagLast     = 10000 // leat-specific; Kafka skips it and does not persist the last epoch
)

// record sets a transactional id's state, or deletes the id if value is nil.
type record struct {
	id    string
	value *value
}

// kv encodes the record.
func (r *record) kv() KV {
	var k eventloop.Encoder
	k.Int16(keyTransaction)
	k.Text(r.id)
	if r.value == nil {
		return KV{Key: k}
	}
	v, e := r.value, eventloop.Encoder{}
	e.Int16(1)
	e.Int64(v.producer.ID)
	e.Int16(v.producer.Epoch)
	e.Int32(int32(v.timeout.Milliseconds()))
	e.Int8(int8(v.state))
	putPartitions(&e, v)
	e.Int64(v.updated)
	e.Int64(v.started)
	tags := 0
	for _, set := range []bool{v.previous != none, v.next != none, v.version != 0, v.last != none} {
		if set {
			tags++
		}
	}
	e.Uvarint(tags)
	if v.previous != none {
		e.Tag64(tagPrevious, v.previous)
	}
	if v.next != none {
		e.Tag64(tagNext, v.next)
	}
	if v.version != 0 {
		e.Tag16(tagVersion, v.version)
	}
	if v.last != none {
		e.Tag16(tagLast, v.last)
	}
	return KV{Key: k, Value: e}
}

// putPartitions encodes the partitions by topic. Kafka writes null for an empty transaction.
func putPartitions(e *eventloop.Encoder, v *value) {
	if v.state == StateEmpty {
		e.Uvarint(0)
		return
	}
	topics := 0
	for i, p := range v.partitions {
		if i == 0 || p.Topic != v.partitions[i-1].Topic {
			topics++
		}
	}
	e.Uvarint(topics + 1)
	for rest := v.partitions; len(rest) > 0; {
		n := slices.IndexFunc(rest, func(p base.TopicPartition) bool { return p.Topic != rest[0].Topic })
		if n < 0 {
			n = len(rest)
		}
		e.Compact(rest[0].Topic)
		e.Uvarint(n + 1)
		for _, p := range rest[:n] {
			e.Int32(p.Partition)
		}
		e.Uvarint(0)
		rest = rest[n:]
	}
}

// decodeRecord decodes a record of __transaction_state. It returns nil and no error for an unknown
// key version, and a *CorruptError if decoding fails. It does not retain key or val.
func decodeRecord(key, val []byte) (*record, error) {
	corrupt := func(what string, err error) error {
		return &CorruptError{Key: slices.Clone(key[:min(len(key), 64)]), Detail: fmt.Sprintf("%s: %v", what, err)}
	}
	k := eventloop.NewDecoder(key)
	version := k.Int16()
	if k.Err() == nil && version != keyTransaction {
		return nil, nil
	}
	r := &record{id: k.Text()}
	if err := k.End(); err != nil {
		return nil, corrupt("key", err)
	}
	if val == nil {
		return r, nil
	}
	d := eventloop.NewDecoder(val)
	r.value = getValue(d)
	if err := d.End(); err != nil {
		return nil, corrupt("value", err)
	}
	return r, nil
}

// getValue decodes a TransactionLogValue. Version 1 uses compact types and tagged fields.
func getValue(d *eventloop.Decoder) *value {
	version := d.Int16()
	if d.Err() == nil && (version < 0 || version > 1) {
		d.Fail("unknown version %d of TransactionLogValue", version)
	}
	v := &value{previous: none, next: none, last: none}
	v.producer = Producer{ID: d.Int64(), Epoch: d.Int16()}
	v.timeout = time.Duration(d.Int32()) * time.Millisecond
	v.state = State(d.Int8())
	if version == 0 {
		v.partitions = getPartitions(d)
	} else {
		v.partitions = getCompactPartitions(d)
	}
	v.updated, v.started = d.Int64(), d.Int64()
	if version > 0 {
		d.Tags(func(tag int, field *eventloop.Decoder) {
			switch tag {
			case tagPrevious:
				v.previous = field.Int64()
			case tagNext:
				v.next = field.Int64()
			case tagVersion:
				v.version = field.Int16()
			case tagLast:
				v.last = field.Int16()
			}
		})
	}
	switch {
	case d.Err() != nil:
	case v.state < StateEmpty || v.state > StateCompleteAbort:
		d.Fail("invalid state %d", v.state)
	case v.producer.ID < 0 || v.producer.Epoch < 0:
		d.Fail("invalid producer id %d or epoch %d", v.producer.ID, v.producer.Epoch)
	case v.timeout < 0:
		d.Fail("invalid timeout %v", v.timeout)
	}
	return v
}

func getPartitions(d *eventloop.Decoder) (list []base.TopicPartition) {
	if d.Null(0xff, 0xff, 0xff, 0xff) {
		return nil
	}
	for range d.Count32(6) {
		topic := d.Text()
		for range d.Count32(4) {
			list = append(list, base.TopicPartition{Topic: topic, Partition: d.Int32()})
		}
	}
	return join(list, nil)
}

func getCompactPartitions(d *eventloop.Decoder) (list []base.TopicPartition) {
	if d.Null(0) {
		return nil
	}
	for range d.Count(3) {
		topic := d.Compact()
		for range d.Count(4) {
			list = append(list, base.TopicPartition{Topic: topic, Partition: d.Int32()})
		}
		d.Tags(nil)
	}
	return join(list, nil)
}
