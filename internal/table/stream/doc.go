// Package stream keeps event streams in the rows of a table. Package streamkey has the stored form.
//
// Let D be the version of a stream's latest deletion, or 0. The stream has a row for each version from D+1 to its last, and for no
// higher one. A missing row in between is a gap, which only a salvage or a mirror that has skipped records can leave.
//
// A deletion stores D in the marker, which hides the history. It then deletes the older rows in ascending order, in as many
// transactions as that takes, and ends with its announcement (delete.go). Nothing is appended until the row D-1 is gone, so no
// tombstone follows a later event.
//
// Events never change, and disappear only after the marker has changed. So a transaction that has seen a stream depends on just two
// rows: the marker, and the missing row after the last event (tx.go). No range enters its read set. Its commit can therefore be
// merged with others, and Process can keep several appends to a stream in one commit.
//
// Reads go in pages, each with the marker (read.go), and hold no snapshot while the program handles an event. Follow then gets
// new events from the watchers of the table, or in a dialed Log reads again at each signal of the server (follow.go).
//
// The package has no state and no goroutines.
package stream
