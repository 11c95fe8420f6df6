// Package wire validates Kafka protocol messages before package kmsg decodes them.
//
// A decoder that trusts its input allocates as much as an array count says and loops as often as a
// tagged field count says, so a few bytes can make it allocate gigabytes or spin. A [Layout]
// describes one API's requests or responses in all versions. Its Check method walks the bytes and
// rejects a message whose counts exceed its size or the caller's memory limit. It allocates only on
// error. [APIs] holds the layouts of all APIs that a leat node serves; the listener checks requests
// against them, and leat's clients check responses.
//
// # Notation
//
// A Layout is parsed from a line of text that lists the fields in wire order:
//
//	i8 i16 i32 i64 bool uuid   fixed-size types
//	str bytes                  length-prefixed, nullable or not
//	*T                         an array of a primitive type
//	[ fields ]                 an array of structs
//	{ fields }                 a struct
//	?{ fields }                a nullable struct
//	< N fields >               at the end of a struct: tagged field N, a struct
//	( N field )                at the end of a struct: tagged field N, not a struct
//	:3+ :1-4 :-2               after a field: the versions that have it
//
// Tagged fields that are not listed are skipped by their length.
//
// Layouts are immutable and safe for concurrent use.
package wire
