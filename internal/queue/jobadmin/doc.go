// Package jobadmin lists the jobs of a queue, and acts on single ones or on a selection.
//
// A job is in its share partition until it is finished or has been moved to the dead letter topic. There it is a record
// of another share group, which remembers the letters that have been redriven; see queueadmin.RedriveGroup. Discarding
// a dead letter cancels it in that group.
//
// The package keeps no state: the position of a listing or a selection is in its page token.
//
// A selection visits the partitions in order, and the dead letter topic last. Each step is atomic and durable. The totals lack
// a step whose response was lost, if 64 other actions change its partition before the step is repeated.
//
// In a queue that has never had a worker, CancelJobs and RunJobs fail with ErrUnknownGroup, unless they select the state
// dead. To cancel jobs before any has run, pause the queue, start a worker, and then call CancelJobs.
package jobadmin
