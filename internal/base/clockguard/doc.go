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
package clockguard
