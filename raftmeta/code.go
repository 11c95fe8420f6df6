package raftmeta

import (
	"fmt"
	"strings"
)

// Code is the outcome of a command. It implements error, so that errors.Is(err, TopicExists) works.
// OK means success.
type Code uint8

// The result codes. Their values are part of the encoding.
const (
	OK Code = 0
	// Malformed means that the command cannot be decoded.
	Malformed Code = 1
	// Unsupported means that the cluster's metadata version does not include the command's kind or
	// version.
	Unsupported Code = 2
	// Reserved means that the command's kind is reserved for future use (users and ACLs).
	Reserved Code = 3
	// NotBootstrapped means that the cluster has no ID yet, and accepts only Bootstrap and Found.
	NotBootstrapped Code = 4
	// AlreadyBootstrapped means that a Bootstrap carries an ID other than the cluster's.
	AlreadyBootstrapped Code = 5
	// ClusterMismatch means that the broker belongs to another cluster.
	ClusterMismatch Code = 6
	// InvalidRequest means that the request is invalid in any cluster state.
	InvalidRequest Code = 7
	// Stale means that the metadata changed after the command was planned. Plan the command again.
	Stale Code = 8
	// StaleEpoch means that the command carries the broker epoch of a superseded registration.
	StaleEpoch Code = 9
	// UnknownNode means that the node has never registered.
	UnknownNode Code = 10
	// NodeRemoved means that the node was removed from the cluster. Its ID cannot be reused.
	NodeRemoved Code = 11
	// NodeIDInUse means that another live node has the same ID.
	NodeIDInUse Code = 12
	// AddressInUse means that another broker has the same address.
	AddressInUse Code = 13
	// HasReplicas means that the node to be removed still has replicas. Drain it first.
	HasReplicas Code = 14
	// UnsupportedVersion means that a broker or metadata version is incompatible with the rest of
	// the cluster.
	UnsupportedVersion Code = 15
	// TopicExists means that the topic's name or ID is already in use.
	TopicExists Code = 16
	// UnknownTopic means that the topic does not exist or was deleted.
	UnknownTopic Code = 17
	// UnknownShard means that the shard does not exist or was deleted.
	UnknownShard Code = 18
	// NotMoving means that the request refers to a move, but the shard is not moving.
	NotMoving Code = 19
	// Exhausted means that no more IDs, or no more resources with configs, can be allocated.
	Exhausted Code = 20
	// Halted means that the Machine has stopped applying commands, because this build is too old
	// for an earlier command. See [Machine.Err].
	Halted Code = 21
	// NotEnoughBrokers means that the replication factor exceeds the number of active brokers.
	NotEnoughBrokers Code = 22
	// PartialShard means that a reassignment names only some of a shard's partitions.
	PartialShard Code = 23
	// Unrecoverable means that a shard has no quorum of live voters. Its replicas cannot be changed
	// unless enough voters return.
	Unrecoverable Code = 24

	codes = 25
)

var codeNames = [codes]string{
	"ok", "malformed", "unsupported", "reserved", "not bootstrapped", "already bootstrapped",
	"cluster mismatch", "invalid request", "stale", "stale epoch", "unknown node", "node removed",
	"node id in use", "address in use", "has replicas", "unsupported version", "topic exists",
	"unknown topic", "unknown shard", "not moving", "exhausted", "halted", "not enough brokers",
	"partial shard", "unrecoverable",
}

// String returns the name of the code.
func (c Code) String() string {
	if int(c) < len(codeNames) {
		return codeNames[c]
	}
	return fmt.Sprintf("Code(%d)", uint8(c))
}

// Error returns the name of the code, prefixed with the package name.
func (c Code) Error() string { return "raftmeta: " + c.String() }

// Retriable reports whether the request may succeed if it is planned again on the latest Image.
func (c Code) Retriable() bool { return c == Stale }

// An Error describes a rejected request. Test its Code directly or with errors.Is; Message has the
// details.
type Error struct {
	Code    Code
	Message string
}

// Error returns the message, or the name of the code if the message is empty.
func (e *Error) Error() string {
	if e.Message == "" {
		return e.Code.Error()
	}
	return "raftmeta: " + e.Message
}

// Unwrap returns the code.
func (e *Error) Unwrap() error { return e.Code }

func reject(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// plural formats a count with its noun, as in "1 shard" or "2 shards".
func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// join10 joins the first ten items with commas and appends a count of the rest.
func join10[T any](items []T) string {
	var b strings.Builder
	for i, item := range items {
		if i == 10 {
			fmt.Fprintf(&b, " and %d more", len(items)-i)
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprint(&b, item)
	}
	return b.String()
}
