// Package eventloop is the coordinator runtime. It runs state machines whose state is derived
// entirely from the records in a partition of an internal topic, such as __consumer_offsets.
//
// # Concepts
//
// A [Runtime] serves the partitions of one topic that this node leads. Each partition has a
// [StateMachine], which Options.Open builds from its records, and one goroutine that handles its
// requests serially. The requests of a [Cycle] share one commit, and get their responses only once
// it is durable. The group coordinator and the transaction coordinator are such state machines.
//
// [Submit] is the basic request. [SubmitPlaced] responds earlier, [SubmitDeferred] is for records
// that the log may reject, [Await] waits for a response from a later cycle, and [Runtime.Notify]
// does not wait at all.
//
// # Guarantees
//
// If a commit fails, the state machine is discarded, and the next request reloads it from the log,
// which is the source of truth. Requests that wrote nothing are resubmitted, so that they do not
// fail because of other requests.
//
// An empty, idle state machine has no goroutine.
//
// # Encoding
//
// [Encoder] and [Decoder] implement the primitive types of Kafka's formats, so that Kafka's tools
// can read the records.
//
// # Concurrency
//
// All functions and the methods of Runtime are safe for concurrent use. Unload and Close wait for
// the goroutines to exit.
package eventloop
