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
//	name        balance         partitions moved on a change
//	range       per topic       many
//	roundrobin  across topics   many
//	uniform     across topics   minimal
//
// They serve KIP-848 groups; in a classic group a member computes the assignment. Every assignor
// gives each partition of a subscribed topic to exactly one subscriber.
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
