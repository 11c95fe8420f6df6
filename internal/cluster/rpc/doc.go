// Package rpc defines the calls that nodes make on their Raft addresses: their kinds, error codes and
// JSON encoding. The numbers and names are part of the protocol between versions, and never change.
package rpc
