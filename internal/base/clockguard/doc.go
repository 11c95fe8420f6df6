// Package clockguard decides when data is old enough to delete, although the wall clock may be wrong.
//
// A Guard compares the wall clock with monotonic time. A difference of more than [Tolerance] is a jump. A jump while
// the Log runs is a step. A jump ahead while the Log is closed, or while Linux is suspended, is downtime.
//
// Data is due once its corrected timestamp is older than the confirmed time, by its retention. A [Reading] has both parts.
// [Reading.Due] compares them for one timestamp, and store.Partition.ExpiredBefore for the records of a partition.
//
// # Rule 1: the confirmed time
//
// The confirmed time is the wall time minus the jumps ahead of the last hour. A jump ahead therefore makes nothing due
// for [Grace], and a jump back applies at once. While the disk is full, a step waits for only 15 minutes, and downtime
// not at all. See window.go, which calls an unconfirmed jump ahead a gap, and a recent jump back a dip.
//
// # Rule 2: the corrected timestamp
//
// A step never makes data older. If the clock steps ahead by a year, a record that was an hour old is still an hour old,
// whichever of the two times was right. After a step back, the record may even count as younger. See history.go.
//
// Downtime does make data older, except where it cancels a jump back:
//
//   - The machine boots a year ahead, which looks like downtime, and its clock then steps back by a year.
//   - The clock steps back by 20 days, and has caught up with its former time when the Log next opens. Of that downtime,
//     20 days count as the repair of the clock.
//
// One case cannot be told from downtime: a clock that moves ahead while the Log is closed, without such a sign. Rule 1 then
// leaves an hour to set the clock back.
//
// # Other processes
//
// In a cluster, both rules apply to the median of the nodes' clocks; see agreement.go and poll.go. A dialed Log uses
// the readings of its server; see follow.go. The state is stored with the data; see stored.go and legacy.go.
//
// A clock with neither an Elapsed method nor monotonic readings has no detectable jumps, and is trusted.
package clockguard
