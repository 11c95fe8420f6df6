// Package archive keeps the backups of a Log in a bucket, and restores them. docs/internals/bucket-format.md has the
// layout of the objects.
//
// # Snapshots and the log
//
// A snapshot is the files of a checkpoint, and a manifest that lists them. The log is the store's commits, in
// numbered objects. A restore downloads a snapshot and replays the log from before its checkpoint; see db.Tap.
// A gap in the commit numbers ends the replay. A snapshot without a log restores the moment of its checkpoint.
//
// The header of each log object describes the whole bucket as its writer knows it, and the newest log object, the
// head, is the first in a listing. A snapshot counts only once a header names it, and each manifest names its
// predecessor. A lost manifest is therefore noticed, and one from a fenced writer is ignored. Within an epoch, the log
// continues across snapshots, so a restore can start from an older one instead.
//
// A writer that has closed leaves a state that stays valid until the next Open. The directory records the time of that Open,
// even if it runs without the bucket, and the next manifest carries it. An earlier release records nothing, so the time counts
// only if the store shows that nothing has written to it since it was closed or restored.
//
// Headers and a cluster's claim repeat the bucket's identity. If that object is lost, readers use the copy, and the next
// writer creates it again.
//
// A restore replaces an unreadable snapshot by an older one only if no start or gap lies between them. It cannot detect the
// loss of the log objects after the beginning of the newest snapshot, unless a later object remains. Once it has found the
// backup, it retries during an outage until its context ends. If the bucket serves other requests, it gives up on a denied
// object at once, and on a failing one after 5 minutes.
//
// An idle Log takes one last snapshot, deletes the older ones after the retention, and from then on only verifies. The
// interval counts from the previous upload, so the first write after an idle period waits for at most idleDelay. Pending
// commits that keep deleted files on a disk that needs the space are given up, which leaves a gap.
//
// # Fencing
//
// A writer owns an epoch of the log, and has one conditional create in flight. A successor creates a seal under the
// epoch's next name, and then the first object of a new epoch. Each counts only if it is the head afterwards, since a
// stalled successor could reuse a name that was collected. The seal of a writer that may still run is never
// deleted, so that writer's next create fails, however late. No clock is involved. In case a seal is gone nevertheless, a
// writer also looks for a later epoch after a pause, and before it deletes or tiers.
//
// A copy of a directory is recognized by its inode on Linux's local file systems, and elsewhere by its path. A clone of the
// whole disk therefore passes for the original, unless it has another name and has continued in a copy of the bucket. After
// a crash, a copy of the bucket that lacks only the last log object may pass for the current one.
//
// # Verification
//
// After each snapshot, and hourly, the writer checks that the objects of the newest state can be read; see package audit.
// A new snapshot replaces any of them but a segment. Until then, no write counts as restorable.
//
// A verification makes at most 157 requests, and one more for each 1,000 listed objects; a small Log needs about 20. While a
// snapshot is postponed, it also downloads each new log object and a sample of the older ones. The samples bound how soon
// damage is found. A fault of many objects is found within an hour. One archived object can take an hour for each 128
// objects, and one corrupt object an hour for each allowance or 16 objects. A Log that runs for less than an hour downloads
// no sample. Earlier snapshots are not read, nor the commits of a log that the next hourly snapshot replaces.
//
// # Collection
//
// A collection follows a successful verification. It uses the retention and the confirmed time that the bucket stores.
// The writer deletes expired manifests, and then appends a log object. If that succeeds, no successor has read those
// manifests, and it deletes what only they needed. Snapshots and collections do not overlap.
//
// Segments that a restore of an earlier time has abandoned stay until their partition's log start offset passes them, or
// their topic is deleted.
//
// A full bucket accepts no log object. So while uploads fail, a reclaimer verifies and collects with reads and deletions
// alone. A successor creates a log object before it reads a manifest, so a listing of the log rules it out too. A snapshot
// may be in progress meanwhile, and keeps its objects.
//
// Snapshots expire oldest first, and only after the newest snapshot is verified. No snapshot expires while an unreadable
// object awaits repair.
//
// # Limits
//
// If the clock was set back, a time such as 09:00 can occur twice. A restore to 09:00 then uses the first 09:00. Restoring
// the newest state never depends on a clock. A restore that follows an interrupted one reuses the downloaded files, unless
// the disk had filled up.
//
// The backup uploads writes over one connection. If the Log keeps writing faster than that, the backup pauses until the
// next snapshot. A time within that pause cannot be restored. On a file system without hard links, a snapshot needs disk
// space for a copy of the Log.
//
// Each month, verification downloads up to 180 MiB for an idle Log, or 3 GiB for a busy Log.
package archive
