// Package jsoncodec implements leat.JSONCodec. It writes the bytes that encoding/json writes, and returns an error where
// that package would drop or alter data silently. It does no I/O.
//
//   - codec.go encodes and decodes.
//   - layout.go finds the fields of a type that JSON would omit.
//   - write_back.go finds the members of a stored value that a program would erase by writing the value back.
//   - keys.go describes a type of keys, and knows the spellings that one key can have in a table.
package jsoncodec
