// Package protocol defines the calls of a dialed Log: their operations, messages and errors, and their encoding.
//
//	request: operation code (1 byte) | Q
//	reply:   error | R
//
// A value is encoded by its type:
//
//	bool                one byte, 0 or 1
//	integer             varint; uvarint if it is unsigned
//	string, byte array  uvarint length | bytes
//	slice, map          uvarint 0 for nil, else length + 1 | elements, or keys and values in order
//	pointer, error      bool | the value, if true
//	struct              its fields in order, or those that layouts.go lists
//
// Nothing is optional or skipped, so a peer never ignores a condition that it does not know. Any change needs a new
// [Version]; the golden files fail otherwise. Decoded byte slices alias the input.
package protocol
