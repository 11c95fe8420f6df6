// Package openfiles lets storage survive temporary file descriptor exhaustion in the process or the
// system.
//
// A process can have a limited number of files and connections open (RLIMIT_NOFILE, ulimit -n). Go
// raises the soft limit to the hard limit at startup, so this package only divides up the [Limit]:
//
//   - [Tables] is the number of sstables that the database keeps open, unless a descriptor [IsScarce].
//   - [Reserved] is the number of descriptors that listeners leave for storage and the rest of the
//     program. [HasCapacity] reports whether a new connection respects that reserve.
//   - A [Waiter] holds spare descriptors, and retries operations if descriptors run out anyway.
//
// Once a read has waited for a descriptor for 2.5 s, Log.Ready returns ErrNotReady and leat raises an alert.
package openfiles
