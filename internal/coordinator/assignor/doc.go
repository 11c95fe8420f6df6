// Package assignor assigns partitions to the members of a consumer group. Every assignor is a pure
// function: the result does not depend on the clock, randomness or map order, so two coordinators
// compute the same assignment for the same group.
//
// # Concepts
//
// A [Member] is a consumer with its subscribed topics and owned partitions. [Partitions] is a set
// of partitions by topic, with each list sorted. An [Assignment] maps every member to its
// Partitions, which may be empty.
//
// # Assignors
//
//	name                where it runs            balance             partitions moved on a change
//	range               client and server side   per topic           many
//	roundrobin          client and server side   across topics       many
//	sticky              client side              across topics       minimal
//	cooperative-sticky  client side, KIP-429     across topics       minimal, in two steps
//	uniform             server side, KIP-848     across topics       minimal
//
// Every assignor gives each partition of a subscribed topic to exactly one subscriber. The
// exception is cooperative-sticky, which leaves a partition unassigned for one rebalance if its
// owner must revoke it first.
//
// If all members have the same subscription, the balancing assignors give them partition counts
// that differ by at most one. Otherwise the result cannot be improved: there is no chain of
// partition transfers from any member to a member with at least two fewer partitions.
//
// # Ownership and concurrency
//
// Inputs are neither retained nor modified, and results belong to the caller. The functions may run
// concurrently on the same input.
package assignor
