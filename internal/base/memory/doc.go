// Package memory sizes a Log's buffers and caches from one number, and returns their memory when they are idle.
//
// Each component declares the size that it has by default, and passes it to [Budget.Scale]. Nothing is accounted across
// components: their limits add up to more than the budget, because no workload fills all of them at once. A
// scaled limit rejects no record that the default accepts, except that a Kafka request may be limited to 24 MiB.
//
// [ReturnIdle] empties the caches that are not in use.
package memory
