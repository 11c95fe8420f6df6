// Package leatwatermill implements a Watermill Pub/Sub backed by a leat Log. Use its [Publisher]
// and [Subscriber] with Watermill's routers, processors and other components.
//
//	pub, err := leatwatermill.NewPublisher(log, leatwatermill.PublisherConfig{})
//	sub, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Group: "billing"})
//	router.AddHandler("invoices", "orders", sub, "invoices", pub, invoice)
//
// # Groups
//
// Subscriptions with the same Group share the partitions of their topic, so each message goes to
// one handler. A partition delivers its next message only after the previous one is acked, so a
// topic's concurrency equals its number of partitions with messages. A nacked message is
// redelivered and blocks its partition until it is acked. Use Watermill's Retry and PoisonQueue
// middleware for messages that can never succeed.
//
// Partitions are rebalanced when subscriptions start and stop. Revoking a partition waits up to
// [SubscriberConfig].GracePeriod for the running handler, and commits its ack before another
// subscription takes over. A message is therefore handled twice only after a crash or if its
// handler exceeds the grace period. With [Publisher.Transactional], the handler's output is stored
// exactly once even then.
//
// Without a Group, each subscription receives every message, starting with the oldest.
//
// # Messages
//
// A message's UUID and metadata are stored as record headers, in the default format of Watermill's
// Kafka Pub/Sub. Programs that use that Pub/Sub through the Log's Kafka listener interoperate with
// this package. [RecordOf] returns a message's underlying record.
//
// # Commits
//
// Acks are committed every 5 s. A crash redelivers messages with uncommitted acks. To commit more
// often, put [leat.WithAutoCommit] in [SubscriberConfig].Options.
//
// If messages were deleted before a subscriber got them, it logs an error and stops at that point of the partition. To
// skip them, add [leat.WithResetPolicy].
//
// # Tracing
//
// To trace messages, call your propagator's Inject with propagation.MapCarrier(msg.Metadata) before
// you publish msg. In the handler, call leatotel's Tracer.Process with the record from [RecordOf].
package leatwatermill
