// Package binfmt reads and writes the fields of leat's own binary formats: stored values, Raft
// commands, metadata and the messages between nodes.
//
// Fixed-size integers are big-endian, varints are those of encoding/binary, and a byte string is a
// uvarint length followed by the bytes.
//
// A Decoder never panics and never reads beyond its input, and it checks lengths and counts against
// the remaining input, so that a caller may allocate by them. Its first failure is sticky: the caller
// reads all fields and checks once. The package starts no goroutines.
package binfmt
