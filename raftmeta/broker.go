package raftmeta

import (
	"bytes"
	"fmt"
)

// A Broker is a node of the cluster. It is immutable.
type Broker struct {
	ID NodeID
	// Incarnation identifies the process that registered last, and Directory its data directory.
	Incarnation Incarnation
	Directory   Directory
	// Epoch is the Raft index of that registration (Kafka's broker epoch). Commands that carry an
	// older epoch are rejected.
	Epoch RaftIndex

	// RaftAddr and ClientAddr are the host:port addresses for peers and for Kafka clients. They are
	// unique among brokers. RaftAddr is fixed for the life of a directory: if the node moves, it
	// remains the node's name in Raft.
	RaftAddr   string
	ClientAddr string
	Rack       string // broker.rack; a node without a rack counts as its own rack

	// Software is the human-readable version of the node's build. MinVersion and MaxVersion are the
	// range of metadata versions that it supports.
	Software   string
	MinVersion MetadataVersion
	MaxVersion MetadataVersion

	// Fenced is true from registration until the first UnfenceBroker, and after a FenceBroker. A
	// fenced node is presumed dead and leads no shards.
	Fenced bool
	// Draining is true while the node's replicas are being moved off it. It gets no new replicas.
	Draining bool
	// Replaced is true if the node was down for so long that its replicas are rebuilt on other
	// nodes. It is cleared once the node has returned and stayed up.
	Replaced bool
	// Removed is true once the node has been removed. Removal is permanent, and the ID is never
	// reused.
	Removed bool
}

// BrokerState is the lifecycle state of a broker.
type BrokerState uint8

// The broker states. A draining broker may also be fenced.
const (
	BrokerActive BrokerState = iota
	BrokerFenced
	BrokerDraining
	BrokerRemoved
)

// String returns the state in lower case.
func (s BrokerState) String() string {
	switch s {
	case BrokerActive:
		return "active"
	case BrokerFenced:
		return "fenced"
	case BrokerDraining:
		return "draining"
	case BrokerRemoved:
		return "removed"
	}
	return fmt.Sprintf("BrokerState(%d)", uint8(s))
}

// State returns the broker's state. If several apply, it returns the one declared last.
func (b *Broker) State() BrokerState {
	switch {
	case b.Removed:
		return BrokerRemoved
	case b.Draining:
		return BrokerDraining
	case b.Fenced:
		return BrokerFenced
	}
	return BrokerActive
}

// Eligible reports whether the broker is active and can therefore be assigned replicas.
func (b *Broker) Eligible() bool { return b.State() == BrokerActive }

// Live reports whether the broker is neither fenced nor removed.
func (b *Broker) Live() bool { return !b.Fenced && !b.Removed }

// rack returns the broker's failure domain. A node without a rack is its own domain.
func (b *Broker) rack() string {
	if b.Rack == "" {
		return fmt.Sprintf("\x00%d", b.ID)
	}
	return b.Rack
}

const (
	brokerFenced = 1 << iota
	brokerDraining
	brokerRemoved
	brokerReplaced
)

func (b *Broker) encode(e *encoder) {
	e.uvarint(uint64(b.ID))
	e.id(b.Incarnation)
	e.id(b.Directory)
	e.uvarint(uint64(b.Epoch))
	e.string(b.RaftAddr)
	e.string(b.ClientAddr)
	e.string(b.Rack)
	e.string(b.Software)
	e.uvarint(uint64(b.MinVersion))
	e.uvarint(uint64(b.MaxVersion))
	var flags byte
	if b.Fenced {
		flags |= brokerFenced
	}
	if b.Draining {
		flags |= brokerDraining
	}
	if b.Removed {
		flags |= brokerRemoved
	}
	if b.Replaced {
		flags |= brokerReplaced
	}
	e.byte(flags)
}

func decodeBroker(d *decoder) *Broker {
	b := &Broker{
		ID:          takeNumber[NodeID](d),
		Incarnation: d.id(),
		Directory:   d.id(),
		Epoch:       takeNumber[RaftIndex](d),
		RaftAddr:    d.string(),
		ClientAddr:  d.string(),
		Rack:        d.string(),
		Software:    d.string(),
		MinVersion:  takeNumber[MetadataVersion](d),
		MaxVersion:  takeNumber[MetadataVersion](d),
	}
	flags := d.byte()
	if flags&^(brokerFenced|brokerDraining|brokerRemoved|brokerReplaced) != 0 {
		d.fail("invalid broker flags %#x", flags)
	}
	b.Fenced, b.Draining, b.Removed, b.Replaced = flags&brokerFenced != 0, flags&brokerDraining != 0, flags&brokerRemoved != 0, flags&brokerReplaced != 0
	return b
}

func sameEncoding[T interface{ encode(*encoder) }](a, b T) bool {
	var x, y encoder
	a.encode(&x)
	b.encode(&y)
	return bytes.Equal(x, y)
}
