// Package eventloop is what coordinators are built on: state that is made of the records in a
// partition of an internal topic, such as __consumer_offsets, and nothing else.
//
// # Nouns
//
// A [Ledger] serves the partitions of one topic that this node leads. Each is a [Book]: what
// Options.Open made of its records. A request is decided on by one goroutine for each book, so
// requests of a book are serial. What a [Round] of them decides is one commit, and nobody is
// answered before it is durable.
//
// # Guarantees
//
// If a commit fails, what was decided with it is forgotten with the book, which is opened anew for
// the next request: what the log holds is what was true. Requests that had written nothing are
// handed in again meanwhile, so that they do not fail for others.
//
// A book in which nothing is, and nothing is to be done, has no goroutine.
//
// # Bytes
//
// [Encoder] and [Decoder] are the primitive types of Kafka's formats, for records that its tools
// can read.
//
// # Concurrency
//
// All functions and the methods of Ledger may be called concurrently. Unload and Close wait for the
// goroutines.
package eventloop
