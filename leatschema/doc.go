// Package leatschema converts Avro, Protobuf and JSON Schema payloads to JSON, with the schemas of a registry
// that has Confluent's REST API. A [Registry] implements console.SchemaRegistry. It only reads from the registry.
//
// # JSON
//
// Avro records keep the order of their fields, and a union is its value, without the name of the branch. Dates,
// times and timestamps are RFC 3339 text, decimals are numbers, UUIDs are text, and other bytes are base64.
//
// Protobuf follows its standard JSON mapping, in which 64-bit integers are strings. Fields have their names in the
// schema, and those without presence appear even with their default value. An Any whose type the schema does not
// import has its bytes in "value". A schema may import google/protobuf/*, confluent/meta.proto,
// confluent/type/*, and the dates, times, decimals, money and coordinates of google/type without a reference.
//
// A JSON Schema payload is returned as it is, and is not validated against its schema.
//
// # Limits
//
// An Avro or Protobuf payload may have 1 MiB and 100 levels, and its JSON about 8 MiB. A schema and its up to 100
// references may have 4 MiB. The cache holds up to 1,024 schemas, or 8 MiB of their text.
//
// A failed lookup is not repeated for 15 s. If the registry is unreachable or rejects the credentials, or after 100
// failed lookups within that time, no schema is looked up for 15 s. Cached schemas remain usable.
package leatschema
