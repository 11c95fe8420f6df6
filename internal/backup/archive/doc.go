// Package archive keeps the backups of a Log in a bucket, and restores them. docs/internals/bucket-format.md has the
// layout of the objects.
//
// # Snapshots and the log
//
// A snapshot is the files of a checkpoint, and a manifest that lists them. The log is the store's commits, in
// numbered objects. A restore downloads a snapshot and replays the log from before its checkpoint; see store.Tap.
// A gap in the commit numbers ends the replay. A snapshot without a log restores the moment of its checkpoint.
//
// The header of each log object describes the whole bucket as its writer knows it, and the newest log object, the
// head, is the first in a listing. A snapshot counts only once a header names it, and each manifest names its
// predecessor. A lost manifest is therefore noticed, and one from a fenced writer is ignored. Within an epoch, the log
// continues across snapshots, so a restore can start from an older one instead.
//
// Headers and a cluster's claim repeat the bucket's identity. If that object is lost, readers use the copy, and the next
// writer creates it again.
//
// # Fencing
//
// A writer owns an epoch of the log, and has one conditional create in flight. A successor creates a seal under the
// epoch's next name, and then the first object of a new epoch. Each counts only if it is the head afterwards, since a
// stalled successor could reuse a name that was collected. The seal of a writer that may still run is never
// deleted, so that writer's next create fails, however late. No clock is involved. In case a seal is gone nevertheless, a
// writer also looks for a later epoch after a pause, and before it deletes or tiers.
//
// # Verification
//
// After each snapshot, and hourly, the writer checks that the objects of the newest state can be read; see package audit.
// A new snapshot replaces any of them but a segment. Until then, no write counts as restorable.
//
// # Collection
//
// A collection follows a successful verification. It uses the retention and the confirmed time that the bucket stores.
// The writer deletes expired manifests, and then appends a log object. If that succeeds, no successor has read those
// manifests, and it deletes what only they needed. Snapshots and collections do not overlap.
//
// A full bucket accepts no log object. So while uploads fail, a reclaimer verifies and collects with reads and deletions
// alone. A successor creates a log object before it reads a manifest, so a listing of the log rules it out too. A snapshot
// may be in progress meanwhile, and keeps its objects.
package archive
