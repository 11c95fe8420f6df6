// Package keyshape describes the keys that leat's built-in codecs write, and converts such keys to and from text.
// It does no I/O. Values that are numbers, times or tuples have the same shapes and texts.
//
// A table stores its shape in the topic property leat.key.shape, so the syntax never changes:
//
//	string, json                          keys that are not converted
//	int8 to int64, uint8 to uint64        IntCodec
//	float32, float64, time                FloatCodec and TimeCodec
//	(User string, At time, ID [16]byte)   TupleCodec; a field can also be a number
//
// The full shape of JSON keys also has their type, as in json {User string, Day number}. Release 0.7.0 would reject that
// shape after a rollback, so the type is stored apart, in leat.key.json.type.
//
// The text of a key is its fields, separated by commas:
//
//	ann,2026-01-31T12:00:00Z,-7
//
// A string is quoted as in Go if it would be ambiguous or unprintable. A time is RFC 3339, and a byte array is
// hexadecimal. A key that does not have the shape, such as one that is older than the shape, is 0x and its bytes in hexadecimal.
//
// The root package's codecs define the bytes of a key. A test there compares them with this package.
package keyshape
