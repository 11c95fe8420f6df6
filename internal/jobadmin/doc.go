// Package jobadmin lists the jobs of a queue, and acts on single ones.
//
// A job is in its share partition until it is finished or has been moved to the dead letter topic. There it is a record
// of another share group, which remembers the letters that have been redriven; see queueconfig.RedriveGroup. Discarding
// a dead letter cancels it in that group.
//
// The package keeps no state and runs no goroutines.
package jobadmin
