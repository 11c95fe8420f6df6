// Package clockguard provides the confirmed time, on which every deletion by age is based.
//
// The confirmed time advances with monotonic time. When the wall clock advances further, through a step, a sleep or
// downtime, the difference is a gap, which the confirmed time includes only after [Grace]. A step back applies at once,
// and cancels the newest gaps. The state is stored with the data.
//
// A clock that is behind produces timestamps that look old once it is corrected. A [Correction] remembers their range,
// and likewise that of a clock that was ahead.
//
// In a cluster, the confirmed time is the median of the nodes' confirmed times.
//
// A clock with neither an Elapsed method nor monotonic readings has no detectable steps, and is trusted.
//
// # Special cases
//
// While the disk is full, the grace period is only 15 minutes for an event that raises an alert: a forward step of over a
// minute or, except on Linux, a sleep of over a minute. Other events then get no grace period.
//
// On Linux, even a correction days after the boot is safe for an open, standalone Log, under three conditions. The
// correction is the clock's first forward jump since Open. At Open, the clock showed a time within an hour of the Log's
// last shutdown. The machine has not slept for an hour or more since Open.
//
// After a jump back and its correction, leat may treat all data as newly written, and keep it for another full retention
// period.
package clockguard
