package leat

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

var (
	// ErrRemote is matched by the errors of a bucket: it is unavailable, denies a request, belongs to another
	// Log, or has a missing or corrupt object. The error names the object and wraps the cause. A consumer that
	// gets it keeps its position, and can poll again.
	ErrRemote = storetype.ErrRemote
	// ErrFenced means that another Log has written to the bucket. Open returns it instead of taking the bucket
	// over; see RemoteConfig.TakeOver. A Log that has lost its bucket rejects all writes with an error that
	// matches both ErrFenced and [ErrStorageFailed].
	ErrFenced = archive.ErrFenced
	// ErrNoBackup means that a bucket is empty, or cannot restore the requested time. The error then names the
	// nearest times that it can restore.
	ErrNoBackup = archive.ErrNoBackup
)

// Bucket is object storage for [RemoteConfig]. [DirBucket] and package leats3 implement it.
//
// Objects are immutable, and their names are relative paths with slashes. All methods may be called concurrently, and
// must see the effects of all calls that have returned. They make one attempt, and return once ctx is done. An error
// about the whole bucket must not match [io/fs.ErrNotExist], or the bucket would look empty. If a Bucket has a String
// method, its result appears in logs. A panic fails its request.
type Bucket interface {
	// Create stores the first size bytes of r durably, or nothing. If the name is taken, it returns an error that
	// matches [io/fs.ErrExist]. Of concurrent calls with one name, only one succeeds.
	Create(ctx context.Context, name string, r io.ReaderAt, size int64) error
	// Read returns up to length bytes from an offset, or all if length is negative. For a missing object, the error
	// matches [io/fs.ErrNotExist].
	Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	// List yields the names with a prefix in bytewise order. The prefix is empty or ends with a slash. Callers often
	// stop after the first name.
	List(ctx context.Context, prefix string) iter.Seq2[string, error]
	// Delete deletes an object, if it exists.
	Delete(ctx context.Context, name string) error
}

// DirBucket returns a Bucket in a directory, usually on another disk or a network file system. The directory must
// exist, so that a volume that is not mounted is not mistaken for an empty bucket.
//
// A hung mount blocks [Log.Close].
func DirBucket(path string) Bucket { return bucket.Dir(path) }

// EncryptedBucket returns a Bucket that encrypts the contents of b's objects with AES-256-GCM. Their names and sizes stay
// visible. Each key has 32 random bytes. The first key encrypts and all decrypt, so a rotation puts the new key first.
// Without the keys, nothing can be restored.
//
// If an old key is removed, the Log uploads the affected files again, but loses the earlier times and tiered records of that
// key. [Open] fails without the bucket's first key, or the key of its last upload.
func EncryptedBucket(b Bucket, keys ...[]byte) (Bucket, error) { return bucket.Encrypted(b, keys...) }

// RemoteConfig connects a Log to a bucket, which must have no other use.
//
// A standalone Log is backed up to it continuously. Writes never wait for the bucket; see [Log.WaitBackup]. [Open]
// restores the newest state into an empty directory. Topics with TopicConfig.RemoteStorage also move their old
// records there.
//
// A cluster uses the bucket only for those records, and all nodes need the same one. [Log.UploadBackup] backs up a cluster.
// [Open] refuses to convert a standalone Log to a cluster with a bucket that holds only a backup.
type RemoteConfig struct {
	// Bucket is required.
	Bucket Bucket
	// Interval is how long a write waits at most for its upload to begin, up to an hour. Continuous writes cost one
	// request per Interval, so a longer one is much cheaper. Default 1 s.
	Interval time.Duration
	// Retention is how far back [Restore] can go. The bucket stores it, and zero keeps the stored value. A new bucket gets
	// that of the Log's previous bucket, or else 24 hours.
	Retention time.Duration
	// Name identifies this deployment, so that a replacement with an empty directory can take over after a crash. Never give
	// two deployments the same Name. The default, the host name and the directory, only labels the writer.
	//
	// If the bucket's writer has closed, an empty directory takes over whatever its Name. Otherwise both must set the same
	// Name, and the writer must have uploaded nothing for three of its Intervals (at least 3 s, at most one Interval and a
	// minute). An outage of the bucket extends that wait by up to 48 s. If Open sees an upload, it waits up to 45 s for the
	// writer to close.
	Name string
	// ReadOnly opens a copy: the Log restores an empty directory and reads tiered records, but never writes to the
	// bucket. Its own writes are not backed up.
	ReadOnly bool
	// TakeOver makes this Log the bucket's writer even if another one may be running, or has written what this directory
	// lacks. That writer is fenced: it rejects writes from its next upload on. The writes that this directory lacks
	// are discarded, and stay restorable only for Retention; to keep them, start with an empty directory.
	// TakeOver also takes a bucket from a cluster that has no tiered records in it.
	// Set TakeOver for one start, and never in a permanent configuration.
	TakeOver bool
	// AllowUnencrypted lets a Log with Config.Encryption upload to a Bucket that is not the direct result of [EncryptedBucket].
	// Set it if the object store encrypts, or if your own Bucket wraps an encrypted one.
	AllowUnencrypted bool
}

func remoteConfigOf(c *RemoteConfig) *remote.Config {
	if c == nil {
		return nil
	}
	return &remote.Config{Bucket: c.Bucket, Interval: c.Interval, Retention: c.Retention, Name: c.Name, ReadOnly: c.ReadOnly, TakeOver: c.TakeOver}
}

// WaitBackup returns once the bucket can restore every write that was acknowledged before the call. It starts their
// upload at once, and concurrent calls share it. The Log verifies the bucket after Open and hourly. WaitBackup waits for
// the first verification and for any repair, and returns [ErrRemote] while tiered records are unreadable.
//
// While the bucket is unavailable, WaitBackup waits until ctx is done, and the error then also matches [ErrRemote]. It
// also returns [ErrFenced], [ErrStorageFailed], [ErrClosed], [ErrInCallback] in a hook, or [errors.ErrUnsupported] for a Log without a continuous
// backup.
func (l *Log) WaitBackup(ctx context.Context) error {
	in := instanceOf(l)
	if in.dialed() {
		return in.beginLocal(ctx) // always fails
	}
	if err := in.callouts.CheckWait(in.remote); err != nil { // only a hook can hold up the backup
		return err
	}
	return in.mapError(in.remote.WaitBackup(ctx))
}

// UploadConfig configures [Log.UploadBackup].
type UploadConfig struct {
	// Bucket is required. It must have no other use, so it must not be that of Config.Remote.
	Bucket Bucket
	// Dir is the required staging directory on this node. It needs space for the cluster's data, without tiered records. Keep it
	// between calls, which then copy only what is new.
	Dir string
	// Every is the interval at which the program calls UploadBackup. After three intervals without a backup, all nodes raise an
	// alert. Zero means that backups are not scheduled.
	Every time.Duration
	// Retention and AllowUnencrypted are as in [RemoteConfig].
	Retention        time.Duration
	AllowUnencrypted bool
}

// UploadBackup backs up the whole cluster to a bucket, as "leat cluster backup --bucket --users" does. It updates a backup in
// cfg.Dir like [Log.Checkpoint], uploads the new files, verifies the upload, and deletes expired backups. [Restore] restores
// it, and [ClusterInfo] reports its time.
//
// Any node can make the call, for example in the job of a [Schedule]. Calls must not overlap: the second call on one node
// returns [ErrLocked], and a call on another node makes the first return [ErrFenced]. After an error, the bucket keeps its
// earlier backups, and the next call resumes.
//
// UploadBackup also returns a [*ConfigError], [ErrRemote] or an error of Checkpoint. A standalone Log, which Config.Remote
// backs up continuously, returns [errors.ErrUnsupported].
func (l *Log) UploadBackup(ctx context.Context, cfg UploadConfig) error {
	in := instanceOf(l)
	if err := in.beginLocal(ctx); err != nil {
		return err
	}
	defer in.end()
	c := remote.UploadConfig{Bucket: cfg.Bucket, Dir: cfg.Dir, Every: cfg.Every, Retention: cfg.Retention, AllowUnencrypted: cfg.AllowUnencrypted}
	return in.calls.Offload.Do(ctx, cfg.Dir, func() error { return in.mapError(in.remote.UploadBackup(ctx, c, in.cfg.Logger)) })
}

// Restore writes the state of a Log at a time to dir, which must be empty or not exist. The zero time, like any after the
// last upload, means the newest state. A time at which the Log was closed means the state in which it closed. For the backups
// of a cluster, it is the last one up to that time. Restore never writes to the bucket, and does not download tiered records.
// Other users lose their permissions for an existing dir.
//
// The directory opens like a [Log.Checkpoint]. It needs the bucket for its tiered records: with RemoteConfig.ReadOnly as
// a copy, or with TakeOver to replace a later state.
//
// Once Restore has found the backup, it outlasts an outage of the bucket until ctx is done. After an error or a crash,
// dir has no Log, and another call reuses the downloaded files. Restore returns [ErrNoBackup], [ErrRemote],
// [ErrDiskFull], [ErrNewerFormat], [ErrLocked], [ErrEncryptionKey], a [*DirectoryError] or the context's error. If an object is
// missing or corrupt, the error names it and the last good time.
func Restore(ctx context.Context, b Bucket, dir string, at time.Time, opts ...RestoreOption) error {
	if err := checkBucket(ctx, b); err != nil {
		return err
	}
	if dir == "" {
		return &ConfigError{Property: "dir", Rule: "must name a directory"}
	}
	o := restoreOptions{progress: func(RestoreProgress) {}}
	for _, opt := range opts {
		if opt != nil {
			opt(&o)
		}
	}
	_, err := detached(ctx, func() (any, error) { return nil, restore(ctx, b, dir, at, o) }, nil)
	return err
}

func restore(ctx context.Context, b Bucket, dir string, at time.Time, o restoreOptions) error {
	dir, err := db.ResolvePath(db.Disk(), dir)
	if err != nil {
		return err
	}
	keys, err := cryptfs.LoadKeys(ctx, o.keys)
	if err != nil {
		return err
	}
	target := archive.Target{FS: db.Disk(), Dir: dir, Keys: keys, Retrying: o.retrying, Progress: func(p archive.Progress) { o.progress(RestoreProgress(p)) }}
	return public(archive.Restore(ctx, remote.Guard(b), target, at))
}

func checkBucket(ctx context.Context, b Bucket) error {
	if b == nil {
		return &ConfigError{Property: "Bucket", Value: "nil", Rule: "must not be nil"}
	}
	return contextError(ctx)
}

// RestoreOption configures [Restore].
type RestoreOption func(*restoreOptions)

type restoreOptions struct {
	progress func(RestoreProgress)
	retrying func(error)
	keys     KeySource
}

// WithRestoreEncryption has Restore encrypt the directory, like Config.Encryption. The keys need not be those of the Log that was
// backed up. If that Log was encrypted, Restore returns [ErrEncryptionKey] without this option.
func WithRestoreEncryption(keys KeySource) RestoreOption {
	return func(o *restoreOptions) { o.keys = keys }
}

// WithRestoreRetrying has Restore call fn with the error of a request that it keeps repeating, at most every 30 s. To give
// up, cancel the context.
func WithRestoreRetrying(fn func(error)) RestoreOption {
	return func(o *restoreOptions) { o.retrying = fn }
}

// WithRestoreProgress has Restore call fn often, never concurrently. fn must return quickly.
func WithRestoreProgress(fn func(RestoreProgress)) RestoreOption {
	return func(o *restoreOptions) {
		if fn != nil {
			o.progress = fn
		}
	}
}

// RestoreProgress describes a restore, which downloads a snapshot and then replays the log that follows it.
type RestoreProgress struct {
	// Bytes of the snapshot's TotalBytes are downloaded.
	Bytes, TotalBytes int64
	// LogObjects of at most TotalLogObjects are replayed.
	LogObjects, TotalLogObjects int64
	// Time is that of the last write that is restored. It is zero until the snapshot is complete.
	Time time.Time
}

// BackupInfo describes the backups in a bucket.
type BackupInfo struct {
	// Ranges are the times that can be restored, oldest first. Between them, the Log was starting, had crashed, or was not backed up.
	Ranges []BackupRange `json:"ranges"`
	// Writer is the RemoteConfig.Name of the last writer, and Written the time of its last upload. Closed reports that it
	// has closed or was fenced.
	Writer  string    `json:"writer"`
	Written time.Time `json:"written"`
	Closed  bool      `json:"closed"`
	// Cluster is the id of the cluster that was backed up, or "" for a standalone Log.
	Cluster string `json:"cluster,omitempty"`
	// Retention is the stored RemoteConfig.Retention, or 0 if the bucket has none.
	Retention time.Duration `json:"retention_ns,omitempty"`
}

// BackupRange is a period in which any time can be restored.
type BackupRange struct {
	// From and To are inclusive.
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	// Snapshots is the number of snapshots in the period, and Bytes the size of the newest, without tiered records.
	Snapshots int   `json:"snapshots"`
	Bytes     int64 `json:"bytes"`
}

// DescribeBackup returns what a bucket can restore, without verifying it. It returns [ErrNoBackup] for an empty bucket.
// If a snapshot's manifest is missing or corrupt, it returns the other ranges along with [ErrRemote].
func DescribeBackup(ctx context.Context, b Bucket) (BackupInfo, error) {
	if err := checkBucket(ctx, b); err != nil {
		return BackupInfo{}, err
	}
	return detached(ctx, func() (BackupInfo, error) { return describeBackup(ctx, b) }, nil)
}

func describeBackup(ctx context.Context, b Bucket) (BackupInfo, error) {
	d, err := archive.Describe(ctx, remote.Guard(b))
	info := BackupInfo{Writer: d.Writer, Written: d.Written, Closed: d.Closed, Cluster: d.Cluster, Retention: d.Retention}
	for _, r := range d.Ranges {
		info.Ranges = append(info.Ranges, BackupRange(r))
	}
	return info, err
}

// RemoteMetrics describes the continuous backup and tiered storage. Without Config.Remote, only BackupInterrupted can be set.
type RemoteMetrics struct {
	// Backup is true if the Log has a continuous backup.
	Backup bool
	// BackupLag is the age of the oldest write that cannot be restored yet, or 0 if there is none. Until the first
	// snapshot after Open is uploaded, it is the time since Open.
	BackupLag time.Duration
	// Restorable is the newest time that can be restored. It is zero if there is none, or the bucket has not responded yet.
	Restorable time.Time
	// Fenced is true once another Log has taken over the bucket.
	Fenced bool
	// BackupBytes counts the uploaded bytes of the log and of snapshots, and Snapshots the completed snapshots.
	BackupBytes int64
	Snapshots   int64
	// Gaps counts the periods that cannot be restored, because the bucket was down or too slow.
	Gaps int64
	// BackupErrors counts the backup's failed attempts, all of which are repeated.
	BackupErrors int64
	// TieredBytes is the part of the size of this node's partitions that is in the bucket, as of the last check.
	TieredBytes int64
	// MovedBytes counts the bytes that have moved there, and TierErrors the failed attempts to move or delete some.
	MovedBytes int64
	TierErrors int64
	// DownloadedBytes and DownloadErrors count the downloads of tiered records. QueuedDownloads is the number that wait for
	// memory.
	DownloadedBytes int64
	DownloadErrors  int64
	QueuedDownloads int
	// Verified is when the backup last checked that the bucket can restore the newest state, and found that it can. That
	// happens at least hourly. It is zero until the first such check after Open.
	Verified time.Time
	// VerifyErrors counts the checks that found an unreadable object or could not finish. BackupErrors includes them.
	VerifyErrors int64
	// BackupInterrupted is true if the directory has had a continuous backup, and runs without it; see Config.EndBackup.
	BackupInterrupted bool
}
