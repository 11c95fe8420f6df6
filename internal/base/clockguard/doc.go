// Package clockguard decides when data is old enough to delete, although the wall clock may be wrong.
//
// A Guard compares the wall clock with monotonic time. A difference of more than [Tolerance] is a jump. A jump while
// the Log runs is a step. A jump ahead while the Log is closed, or while Linux is suspended, is downtime.
// [Reading.Due] applies two rules:
//
//  1. The confirmed time is the lowest time that the readings of the last hour imply. A jump ahead therefore makes
//     nothing due for [Grace], and a jump back applies at once. See window.go.
//  2. A step ends a stretch of timestamps, and does not change their age. If the clock steps ahead by a year, a record
//     that was an hour old is still an hour old, whichever of the two times was right. Downtime adds to the age,
//     unless a step suggests that it was an error of the clock. See history.go.
//
// One case cannot be told from downtime: a clock that moves ahead while the Log is closed, to a time that the Guard has
// no reason to doubt. Rule 1 then leaves an hour to set the clock back.
//
// In a cluster, both rules apply to the median of the nodes' clocks; see agreement.go and poll.go. A dialed Log uses
// the readings of its server; see follow.go. The state is stored with the data; see stored.go and legacy.go.
//
// A clock with neither an Elapsed method nor monotonic readings has no detectable jumps, and is trusted.
package clockguard
