// Package streamkey is the stored form of event streams. It does no I/O.
//
// An event is a row of a table whose key shape ends with the fields Version and LeatRoute:
//
//	event key    | stream's key, as in a tuple                           | version, 8 bytes | route, 7 bytes |
//	marker key   | "deleted:", SHA-256 of the stream's key in hex, 00 01 | version 0        | route, 7 bytes |
//
// The version is stored as by IntCodec[int64]. The route gives the whole key the murmur2 hash of the stream's key. Kafka's
// default partitioner therefore puts a stream where its key would be in any topic of the same size, and nothing that places keys
// knows about streams.
//
// A stream that has been deleted has a marker: a row with an empty value, and the version of the latest deletion in
// DeletedHeader. The marker stays for ever, so it must not contain the stream's key.
//
// A deletion writes the marker, a tombstone for each event, and finally its announcement. That is a tombstone with the key of the
// deletion's own version, and with DeletedHeader. Readers need only the announcement; see IsBookkeeping.
package streamkey
