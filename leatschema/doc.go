// Package leatschema converts Avro, Protobuf and JSON Schema payloads to JSON, with the schemas of a registry
// that has Confluent's REST API. A [Registry] implements console.SchemaRegistry. It only reads from the registry.
//
// # JSON
//
// Avro records keep the order of their fields, and a union is its value, without the name of the branch. Dates,
// times and timestamps are RFC 3339 text, decimals are numbers, UUIDs are text, and other bytes are base64. A logical
// type that is unknown, or is on a field or on the wrong type, is ignored. Bytes at the top level have no length,
// as Confluent's serializers write them, even if they are a decimal.
//
// Protobuf follows its standard JSON mapping, in which 64-bit integers are strings. Fields have their names in the
// schema, and those without presence appear even with their default value. An Any whose type the schema does not
// import has its bytes in "value". A schema may import google/protobuf/*, confluent/meta.proto,
// confluent/type/*, and google/type/* without a reference. Custom options are ignored, and their imports may be missing.
//
// A JSON Schema payload is returned as it is, and is not validated against its schema.
//
// # Marked values
//
// A value that cannot be shown as its schema says does not hide the others. It becomes {"@raw": value, "@reason": text},
// with the underlying number, bytes or fields. This applies to a date or time out of range, a decimal with an invalid
// precision or scale or above 64 KiB, an invalid Avro boolean, int or enum index, a string that is not UTF-8, a malformed
// nested Protobuf message, and a well-known type that has no JSON form.
// A map key that is not UTF-8 is "@raw:" and its base64.
//
// Protobuf fields that are not in the schema, or do not fit their declaration, are listed in their message's "@unknown",
// as in {"field": 7, "varint": "1"}. The other wire types are "fixed32", "fixed64", "bytes" and "group".
//
// Decode fails if a payload lacks the structure of its schema, as when it is truncated or has bytes left over.
//
// # Schemas
//
// An Avro type may be used before its definition, and be defined more than once. If its definitions differ, its name
// means the latest one, and the value is marked as a guess.
//
// A reference may be soft-deleted. A Protobuf schema is compiled from its text. The registry's descriptor is used if
// the text does not compile, and for the indexes of messages that are nested beside a map. Without a valid descriptor,
// those indexes follow the order of the text, and a record is marked as a guess if its index could also mean a sibling.
//
// # Limits
//
// An Avro or Protobuf payload may have 1 MiB and 100 levels, and its JSON about 8 MiB. A schema and its up to 100
// references may have 4 MiB, and an Avro namespace 4 KiB. The cache holds up to 1,024 schemas, or 8 MiB of their text.
//
// A failed lookup is not repeated for 15 s. If the registry is unreachable or rejects the credentials, or after 100
// failed lookups within that time, no schema is looked up for 15 s. Cached schemas remain usable.
package leatschema
